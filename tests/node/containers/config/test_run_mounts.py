"""What steps of a workflow hand on."""

from msgspec.structs import replace

from node.containers.config import run_mounts
from node.containers.replica import JobAttempt
from tests.support.replicas import a_replica

RUN = "web/web@2026-12-18T02:00Z"
STEP = replace(a_replica(), attempt=JobAttempt(run=RUN, number=1), inputs=("collect",))


def test_a_step_reads_what_others_of_its_run_made(tmp_path):
    """And writes for those that follow; what runs for ever has neither."""
    found = run_mounts.host_paths(str(tmp_path), STEP)
    folder = f"{tmp_path}/web/2026-12-18T02-00Z"
    assert found == {
        "/run/edge/out": (f"{folder}/web", True),
        "/run/edge/in/collect": (f"{folder}/collect", False),
    }
    assert not run_mounts.host_paths(str(tmp_path), a_replica())
