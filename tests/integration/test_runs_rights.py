"""Access to the outputs of non-root jobs with only the daemon's capabilities. Needs root.

Lab devices have full root and another umask; these tests use the systemd unit's settings.
"""

import os
from pathlib import Path

import pytest

from node.containers.config.run_mounts import MAX_JOB_OUTPUT_BYTES
from tests.support.daemon_rights import as_daemon

USER = 1000


@pytest.fixture
def out(tmp_path) -> Path:
    """A job's output: folders of various modes, and a link to another user's folder."""
    as_daemon(tmp_path, "run_files.prepare_job_folders(root, job)")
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


def test_measures_a_private_output_folder_without_changing_it(tmp_path, out):
    """The job still runs, and goes on writing there."""
    os.truncate(out / "700/file", 5 * 2**30)
    assert int(as_daemon(tmp_path, "print(run_files.folder_size(out))")) > MAX_JOB_OUTPUT_BYTES
    status = (out / "700").stat()
    assert (status.st_uid, status.st_mode & 0o7777) == (USER, 0o700)


@pytest.mark.parametrize(
    "program",
    [
        "from node.runs.outputs import JobOutputs; JobOutputs().discard(out, 1)",
        "run_files.prune_job_outputs(root, 'web', [])",
        "run_files.prepare_job_folders(root, job)",
    ],
)
def test_removes_all_job_output_without_following_links(tmp_path, out, program):
    as_daemon(tmp_path, program)
    assert not list(out.glob("*"))
    assert (tmp_path / "others/file").exists()
    assert (tmp_path / "others").stat().st_uid == USER + 1


def test_non_root_function_reads_its_message_and_returns_an_answer(tmp_path, out):
    assert out.with_name("web.in").stat().st_mode & 0o005 == 0o005
    program = "print(run_files.read_response(root, 'web', 'web/web@r1', 'web'))"
    assert as_daemon(tmp_path, program) == "b'HELLO'"
