"""What steps of a workflow hand on, on the disk."""

import os
import subprocess

from msgspec.structs import replace

from node.containers.config import run_files, run_mounts
from node.containers.replica import JobAttempt
from tests.support.replicas import a_replica

STEP = replace(a_replica(), attempt=JobAttempt(run="web/web@r1", number=1), inputs=("collect",))


def test_an_attempt_begins_with_an_empty_output(tmp_path):
    """What comes in stays as it is; any user may write."""
    root = str(tmp_path)
    run_files.prepare(root, STEP)
    places = run_mounts.host_paths(root, STEP)
    for place, _ in places.values():
        (tmp_path / place / "file").write_text("x")
    run_files.prepare(root, STEP)
    (out, _), (came, _) = places.values()
    assert not (tmp_path / out / "file").exists()
    assert (tmp_path / came / "file").exists()
    assert (tmp_path / out).stat().st_mode & 0o7777 == run_files.OUTPUT_MODE


def test_what_is_handed_on_is_counted_to_its_limit(tmp_path):
    """In all folders of it; nobody follows a link out of them."""
    (tmp_path / "a" / "b").mkdir(parents=True)
    (tmp_path / "a" / "b" / "file").write_bytes(b"12345")
    (tmp_path / "a" / "link").symlink_to("/usr")
    assert (
        run_files.folder_size(str(tmp_path)) == 4 * run_files.MIN_FILE_BYTES
    )  # folders count, too
    with (tmp_path / "large").open("wb") as file:
        file.truncate(run_mounts.MAX_OUTPUT_BYTES + 1)
    assert run_files.folder_size(str(tmp_path)) > run_mounts.MAX_OUTPUT_BYTES


def test_only_the_last_runs_keep_theirs(tmp_path):
    """Of this deployment."""
    for name in ("web/r1", "web/r2", "other/r1"):
        (tmp_path / name).mkdir(parents=True)
    run_files.prune(str(tmp_path), "web", ["web/web@r2"])
    run_files.prune(str(tmp_path), "none", [])
    assert sorted(str(e.relative_to(tmp_path)) for e in tmp_path.glob("*/*")) == [
        "other/r1",
        "web/r2",
    ]


def test_no_folder_is_too_deep_to_be_counted_and_removed(tmp_path):
    """Deeper than a path may be long, and than Python's stack."""
    out = tmp_path / "out"
    out.mkdir()
    here = os.open(out, os.O_RDONLY)
    for _ in range(1100):
        os.mkdir("deep", dir_fd=here)
        above, here = here, os.open("deep", os.O_RDONLY, dir_fd=here)
        os.close(above)
    os.close(here)
    try:
        assert run_files.folder_size(str(out)) == 1100 * run_files.MIN_FILE_BYTES
        run_files.remove(str(out))
        assert not out.exists()
    finally:  # pytest could not
        subprocess.run(["rm", "-rf", str(out)], check=True)


def test_only_a_file_is_an_answer(tmp_path):
    """No folder, and no link."""
    (tmp_path / "web/m1/web/answer").mkdir(parents=True)
    (tmp_path / "web/m2/web").mkdir(parents=True)
    (tmp_path / "web/m2/web/answer").symlink_to(__file__)
    for run in ("web/web@m1", "web/web@m2"):
        assert not run_files.read_response(str(tmp_path), "web", run, "web")
