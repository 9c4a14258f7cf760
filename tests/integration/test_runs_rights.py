"""What jobs of any user hand on, with no more than the daemon's rights; needs root.

A lab's devices have all of root's, and another umask: here they are the unit's own.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from node.containers.config.run_mounts import MAX_OUTPUT_BYTES

ROOT = Path(__file__).parents[2]
USER = 1000
KNOWN = """
from node.containers.config import run_files
from node.containers.replica import Attempt, Message
from tests.support.replicas import a_replica
job = a_replica(attempt=Attempt(run="web/web@r1", number=1), message=Message(
    topic="", payload=b"hello"))
out = root + "/web/r1/web"
"""


def as_daemon(root: Path, program: str) -> str:
    """Run Python as edge-node.service would; return what it prints."""
    unit = (ROOT / "node/systemd/edge-node.service").read_text()
    said = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))
    kept = said["CapabilityBoundingSet"].lower().replace("cap_", ",+").replace(" ", "")
    words = ("setpriv", f"--bounding-set=-all{kept}", "--inh-caps=-all", sys.executable)
    return subprocess.run(
        (*words, "-c", f"root = {str(root)!r}{KNOWN}{program}"),
        cwd=ROOT,
        umask=int(said["UMask"], 8),
        check=True,
        stdout=subprocess.PIPE,
        text=True,
    ).stdout.strip()


@pytest.fixture
def out(tmp_path) -> Path:
    """What a job left: folders of all modes, and a link to what is not its own."""
    as_daemon(tmp_path, "run_files.prepare(root, job)")
    out = tmp_path / "web/r1/web"
    (tmp_path / "others").mkdir()
    (tmp_path / "others/file").touch()
    os.chown(tmp_path / "others", USER + 1, USER + 1)
    (out / "link").symlink_to(tmp_path / "others")
    (out / "answer").write_text("HELLO")
    (out / "answer").chmod(0o600)
    for mode in (0o700, 0o755, 0o1777, 0):
        (out / f"{mode:o}").mkdir()
        (out / f"{mode:o}/file").touch(0o600)
        (out / f"{mode:o}").chmod(mode)
    for each in (out, *out.iterdir(), *out.glob("[0-9]*/file")):
        os.lchown(each, USER, USER)
    return out


def test_a_private_folder_is_counted_and_stays_the_jobs(tmp_path, out):
    """The job still runs, and goes on writing there."""
    os.truncate(out / "700/file", 5 * 2**30)
    assert int(as_daemon(tmp_path, "print(run_files.size(out))")) > MAX_OUTPUT_BYTES
    found = (out / "700").stat()
    assert (found.st_uid, found.st_mode & 0o7777) == (USER, 0o700)


@pytest.mark.parametrize(
    "program",
    [
        "from node.runs.outputs import Outputs; Outputs().discard(out, 1)",
        "run_files.keep_only(root, 'web', [])",
        "run_files.prepare(root, job)",
    ],
)
def test_all_that_a_job_left_is_removed(tmp_path, out, program):
    """And nothing is touched where its links lead."""
    as_daemon(tmp_path, program)
    assert not list(out.glob("*"))
    assert (tmp_path / "others/file").exists()
    assert (tmp_path / "others").stat().st_uid == USER + 1


def test_a_function_of_any_user_reads_its_message_and_is_heard(tmp_path, out):
    """Whatever the umask of either side."""
    assert out.with_name("web.in").stat().st_mode & 0o005 == 0o005
    program = "print(run_files.answer(root, 'web', 'web/web@r1', 'web'))"
    assert as_daemon(tmp_path, program) == "b'HELLO'"
