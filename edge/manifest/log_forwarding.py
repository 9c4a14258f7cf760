"""Parses and validates a workload's ``logs_from`` and ``logs_to``."""

from edge.manifest import converters
from edge.manifest.drafts import Draft
from edge.manifest.fields import TomlTable
from edge.names import deployment_of
from edge.services.log_policy import MOUNT_PATH


def read_producers(table: TomlTable, deployment: str, name: str) -> tuple[str, ...]:
    """Return ``logs_from`` as full names; ``web`` means a workload of the same deployment."""

    def parse(value: object) -> str:
        if isinstance(value, str) and "/" in value:
            return converters.parse_workload_ref(value)
        return f"{deployment}/{converters.parse_name(value)}"

    producers = table.read_list("logs_from", parse)
    if (own := f"{deployment}/{name}") in producers:
        problem = "cannot collect the workload's own log, as that can loop: remove this entry"
        raise table.place.at("logs_from", producers.index(own)).error(problem)
    return producers


def read_collectors(table: TomlTable, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that may read this workload's logs."""
    collectors = table.read_list("logs_to", converters.parse_workload_ref)
    for index, name in enumerate(collectors):
        if deployment_of(name) == deployment:
            why = "within a deployment, the collector's `logs_from` is enough; remove this entry"
            raise table.place.at("logs_to", index).error(f"cannot list {name} here: {why}")
    return collectors


def check_mount_point(table: TomlTable, draft: Draft) -> None:
    """Raise if a collector mounts something else where it receives the logs."""
    workload = draft.template
    if not workload.logs_from:
        return
    targets = {
        "volumes": [each.target for each in workload.volumes],
        "tmpfs": [each.target for each in workload.tmpfs],
        "files": [each.target for each in draft.files],
        "mounts": [*(each.target for each in draft.mounts), *workload.image_mounts],
        "secrets": list(workload.secrets.values()),
    }
    for key, paths in targets.items():
        for path in paths:
            if f"{path}/".startswith(f"{MOUNT_PATH}/"):
                problem = f"cannot mount {path}: `logs_from` uses {MOUNT_PATH}"
                raise table.error(key, f"{problem}; choose another path")
