"""The input and output mounts of workflow steps."""

from msgspec.structs import replace

from node.containers.config import run_mounts
from node.containers.replica import JobAttempt
from tests.support.replicas import a_replica

RUN = "web/web@2026-12-18T02:00Z"
STEP = replace(a_replica(), attempt=JobAttempt(run=RUN, number=1), inputs=("collect",))


def test_step_mounts_its_output_and_its_inputs_and_a_service_mounts_neither(tmp_path):
    result = run_mounts.job_mount_host_paths(str(tmp_path), STEP)
    folder = f"{tmp_path}/web/2026-12-18T02-00Z"
    assert result == {
        "/run/edge/out": (f"{folder}/web", True),
        "/run/edge/in/collect": (f"{folder}/collect", False),
    }
    assert not run_mounts.job_mount_host_paths(str(tmp_path), a_replica())
