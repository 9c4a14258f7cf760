"""Compares two revisions as one device runs them. The hub and the devices both apply these rules.

- A replica is *unaffected* if an update leaves it as it runs. It takes no turn, needs no window and
  has no bake time.
- A replica is *unchanged* if the rollback target has the same settings for it. Its pass says
  nothing about the new revision (`edge.trust.evidence`).
"""

from collections.abc import Collection

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.rollout.shapes import Rollout
from edge.runs import dependencies
from edge.substitution import LabelledDevice, workload_on_device

FEATURE = "unchanged-replicas"
"""The feature flag of devices that apply these rules."""


def is_unchanged(old: Deployment, new: Deployment, name: str, device: LabelledDevice) -> bool:
    """Return whether two revisions give a workload's replicas on a device the same settings."""
    before = old.workloads_by_name.get(name)
    after = new.workloads_by_name.get(name)
    if before is None or after is None or (old.together, old.scope) != (new.together, new.scope):
        return False
    if before.image != after.image and not (before.held or after.held):
        return False  # the usual case, which the hub checks for thousands of replicas
    return before == after or _replica_settings(before, device) == _replica_settings(after, device)


def _replica_settings(workload: Workload, device: LabelledDevice) -> Workload:
    """Return a workload without the settings that only count, place or release its replicas."""
    return replace(
        workload_on_device(workload, device),
        replicas=0,
        scale=None,
        require={},
        prefer={},
        sites=(),
        deploy_keys=(),
        deploy_key_uploads=False,
    )


def is_unaffected(
    old: Deployment, new: Deployment, name: str, device: LabelledDevice, local: Collection[str]
) -> bool:
    """Return whether an update changes neither a replica, its group, nor what it needs locally.

    ``local`` has the workloads that run on the device. A run-once job runs again in each revision.
    """
    workloads = new.workloads_by_name
    if name not in workloads or dependencies.is_run_once_job(name, workloads):
        return False
    names = {name} | dependencies.all_dependencies(workloads, name).intersection(local)
    if new.together:
        names = workloads.keys() | old.workloads_by_name.keys()
        if any(dependencies.is_run_once_job(each, workloads) for each in workloads):
            return False
    return all(is_unchanged(old, new, each, device) for each in names)


def has_same_checks(old: Deployment, new: Deployment) -> bool:
    """Return whether a pass of one revision's bake time is also a pass of the other's."""
    if old.rollout is None or new.rollout is None:
        return False
    return _without_schedule(old.rollout) == _without_schedule(new.rollout)


def _without_schedule(rollout: Rollout) -> Rollout:
    return replace(rollout, waves=(), written_waves=(), window=None)
