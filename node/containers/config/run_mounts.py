"""Host paths of the input and output folders that jobs mount.

Each job in a workflow run has one folder, which it writes and later jobs read. The folders survive
power cuts and daemon restarts.
"""

from edge.util.units import MIB
from node.containers.replica import Replica

OUTPUT_PATH, INPUT_PATH = "/run/edge/out", "/run/edge/in"
"""A job's output and input folders in its container. Inputs have a subfolder per earlier step."""
MAX_JOB_OUTPUT_BYTES = 64 * MIB
"""The most output that a workflow step may pass to later steps. Use a volume for more."""


def job_mount_host_paths(root: str, replica: Replica) -> dict[str, tuple[str, bool]]:
    """Map each path in a job's container to (host folder, is writable)."""
    if replica.attempt is None:
        return {}
    run = workflow_run_folder(root, replica.deployment, replica.attempt.run)
    inputs = {f"{INPUT_PATH}/{each}": (f"{run}/{each}", False) for each in replica.inputs}
    if replica.message is not None:
        inputs |= {INPUT_PATH: (trigger_message_folder(run, replica.workload.name), False)}
    return {OUTPUT_PATH: (f"{run}/{replica.workload.name}", True), **inputs}


def trigger_message_folder(run: str, workload: str) -> str:
    """Return the folder that holds the MQTT or HTTP message that triggered a function run."""
    return f"{run}/{workload}.in"


def workflow_run_folder(root: str, deployment: str, run: str) -> str:
    """Return the host folder that all jobs of one workflow run share."""
    return f"{root}/{deployment}/{run.partition('@')[2].replace(':', '-')}"
