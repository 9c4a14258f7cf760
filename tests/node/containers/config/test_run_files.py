"""The output folders of workflow steps."""

import os
import subprocess

from msgspec.structs import replace

from node.containers.config import run_files, run_mounts
from node.containers.replica import JobAttempt
from tests.support.replicas import a_replica

STEP = replace(a_replica(), attempt=JobAttempt(run="web/web@r1", number=1), inputs=("collect",))


def test_new_attempt_clears_the_output_and_keeps_the_inputs(tmp_path):
    root = str(tmp_path)
    run_files.prepare_job_folders(root, STEP)
    paths = run_mounts.job_mount_host_paths(root, STEP)
    for path, _ in paths.values():
        (tmp_path / path / "file").write_text("x")
    run_files.prepare_job_folders(root, STEP)
    (out, _), (inputs, _) = paths.values()
    assert not (tmp_path / out / "file").exists()
    assert (tmp_path / inputs / "file").exists()
    assert (tmp_path / out).stat().st_mode & 0o7777 == run_files.OUTPUT_MODE


def test_folder_size_counts_nested_entries_without_following_links(tmp_path):
    (tmp_path / "a" / "b").mkdir(parents=True)
    (tmp_path / "a" / "b" / "file").write_bytes(b"12345")
    (tmp_path / "a" / "link").symlink_to("/usr")
    assert (
        run_files.folder_size(str(tmp_path)) == 4 * run_files.MIN_COUNTED_FILE_BYTES
    )  # folders count, too
    with (tmp_path / "large").open("wb") as file:
        file.truncate(run_mounts.MAX_JOB_OUTPUT_BYTES + 1)
    assert run_files.folder_size(str(tmp_path)) > run_mounts.MAX_JOB_OUTPUT_BYTES


def test_prune_keeps_only_the_listed_runs_of_the_deployment(tmp_path):
    for name in ("web/r1", "web/r2", "other/r1"):
        (tmp_path / name).mkdir(parents=True)
    run_files.prune_job_outputs(str(tmp_path), "web", ["web/web@r2"])
    run_files.prune_job_outputs(str(tmp_path), "none", [])
    assert sorted(str(e.relative_to(tmp_path)) for e in tmp_path.glob("*/*")) == [
        "other/r1",
        "web/r2",
    ]


def test_deeply_nested_folders_are_measured_and_removed(tmp_path):
    """Deeper than the path length limit and Python's recursion limit."""
    out = tmp_path / "out"
    out.mkdir()
    here = os.open(out, os.O_RDONLY)
    for _ in range(1100):
        os.mkdir("deep", dir_fd=here)
        above, here = here, os.open("deep", os.O_RDONLY, dir_fd=here)
        os.close(above)
    os.close(here)
    try:
        assert run_files.folder_size(str(out)) == 1100 * run_files.MIN_COUNTED_FILE_BYTES
        run_files.remove_job_folder(str(out))
        assert not out.exists()
    finally:  # pytest could not
        subprocess.run(["rm", "-rf", str(out)], check=True)


def test_response_must_be_a_regular_file(tmp_path):
    (tmp_path / "web/m1/web/answer").mkdir(parents=True)
    (tmp_path / "web/m2/web").mkdir(parents=True)
    (tmp_path / "web/m2/web/answer").symlink_to(__file__)
    for run in ("web/web@m1", "web/web@m2"):
        assert not run_files.read_response(str(tmp_path), "web", run, "web")
