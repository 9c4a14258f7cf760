"""Reads the stops and replica counts that are recorded in a revision, as up to release 0.6.0.

The revision has the settings that such an override replaced (`edge.model.control_labels`). Today,
`edgectl stop` and `scale` sign an order instead (`edge.documents.SiteStop`).
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.model import Workload, control_labels
from edge.model.control_labels import SCALED_LABEL, STOPPED_LABEL, ReplicaSettings
from edge.placement import slot_kinds
from edge.placement.slot_kinds import is_active
from edge.runs import dependencies
from edge.util.text_utils import pluralise


def is_stopped(workload: Workload) -> bool:
    """Return whether a workload was stopped by a command, rather than by its manifest."""
    return (
        not is_active(workload)
        and control_labels.read_settings(workload, STOPPED_LABEL) is not None
    )


def stopped_workloads(deployment: Deployment, order: SiteStop | None = None) -> list[str]:
    """Return the workloads that are stopped in a revision, or by the order for all sites."""
    ordered = order if order and order.applies_to(deployment.version) else None
    return [
        each.name
        for each in deployment.workloads
        if is_stopped(each) or (ordered and ordered.includes(each.name))
    ]


def stop_workload(workload: Workload) -> Workload:
    """Return the workload without replicas; an inactive workload is returned unchanged.

    UNTIL 0.8.0: `edgectl stop` signs this for release 0.6.0. Later, only an undo copies a stop.
    """
    if not is_active(workload):
        return workload
    # The label in `every` also limits the operator's scope and the recipients of secrets.
    key, has_label, value = workload.every.partition("=")
    added = {key: value} if has_label and key not in workload.require else {}
    saved = ReplicaSettings(
        replicas=workload.replicas,
        every=workload.every,
        scale=workload.scale,
        added_require=key if added else "",
    )
    stopped = replace(workload, replicas=0, every="", scale=None, require=workload.require | added)
    return control_labels.write_settings(stopped, STOPPED_LABEL, saved)


def start_workload(workload: Workload) -> Workload:
    """Return the workload as it was before `stop_workload`."""
    return workload if is_active(workload) else _restore_settings(workload, STOPPED_LABEL)


def as_started(revision: Deployment) -> Deployment:
    """Undo `edgectl stop`, which clears ``every`` and would thus look like a rename."""
    return replace(revision, workloads=tuple(map(start_workload, revision.workloads)))


def scale_workload(workload: Workload, count: int) -> Workload:
    """Return the workload with a fixed number of replicas, in all or per site."""
    original = without_overrides(workload)
    if original.every:
        count = slot_kinds.encode_count_per_site(count)
    if count == original.replicas:
        return original
    saved = ReplicaSettings(replicas=original.replicas, every=original.every)
    return control_labels.write_settings(replace(original, replicas=count), SCALED_LABEL, saved)


def without_overrides(workload: Workload) -> Workload:
    """Return the workload as its manifest defined it."""
    original = _restore_settings(start_workload(workload), SCALED_LABEL)
    return control_labels.without_counted_runs(original)


def copy_overrides(current: Deployment, workloads: Sequence[Workload]) -> tuple[Workload, ...]:
    """Return the workloads with the overrides of the current revision instead of their own."""
    by_name = current.workloads_by_name
    is_all_stopped = not has_replicas(current) and any(map(is_stopped, current.workloads))
    result = []
    for workload in workloads:
        copy = without_overrides(workload)
        source = by_name.get(workload.name)
        saved = control_labels.read_settings(source, SCALED_LABEL) if source else None
        if source and saved and saved.every == copy.every and not (copy.scale or copy.replication):
            copy = scale_workload(copy, start_workload(source).replicas or 1)
        should_stop = is_stopped(source) if source else is_all_stopped
        result.append(stop_workload(copy) if should_stop else copy)
    return tuple(result)


def has_replicas(deployment: Deployment) -> bool:
    """Return whether any workload of a revision asks for replicas."""
    return any(map(is_active, deployment.workloads))


def summarise_overrides(deployment: Deployment) -> str:
    """List a revision's overrides, such as ``db stopped, web scaled to 3``; "" if it has none."""
    return ", ".join(
        f"{each.name} stopped" if is_stopped(each) else f"{each.name} scaled to {_count(each)}"
        for each in deployment.workloads
        if describe_override(each)
    )


def without_records(deployment: Deployment) -> Deployment:
    """Return a revision without the labels that record its overrides and runs, for display."""
    plain = map(control_labels.without_counted_runs, deployment.workloads)
    workloads = (control_labels.without_labels(e, STOPPED_LABEL, SCALED_LABEL) for e in plain)
    return replace(deployment, workloads=tuple(workloads))


def describe_replicas(workload: Workload) -> str:
    """Describe a workload's replica settings, such as ``3 replicas`` or ``stopped``."""
    if is_stopped(workload):
        return "stopped"
    if workload.every == slot_kinds.ONE_REPLICA_PER_SITE:
        return f"{pluralise(slot_kinds.count_per_site(workload), 'replica')} at each site"
    if workload.every:
        return f'every = "{workload.every}"'
    if workload.scale:
        return slot_kinds.describe_replicas(workload)
    return pluralise(workload.replicas, "replica")


def describe_override(workload: Workload) -> str:
    """Describe the override of a workload; "" if it has none."""
    if is_stopped(workload):
        return "was stopped with `edgectl stop`"
    if control_labels.read_settings(workload, SCALED_LABEL) is not None:
        return f"was scaled to {_count(workload)} with `edgectl scale`"
    return ""


def replaced_override_warnings(before: Deployment | None, after: Deployment) -> Iterator[str]:
    """Yield a warning for each override that deploying a file ends."""
    if before is None:
        return
    new = after.workloads_by_name
    for old in before.workloads:
        if (override := describe_override(old)) and old.name in new:
            restored = describe_replicas(new[old.name])
            yield f"{old.name} {override}; deploying restores the file's value ({restored})"


def unmet_dependencies(workloads: Sequence[Workload]) -> set[tuple[str, str]]:
    """Return (workload, dependency) for each active workload that needs an inactive one."""
    inactive = {each.name for each in workloads if not is_active(each)}
    return {
        (workload.name, need.workload)
        for workload in filter(is_active, workloads)
        for need in dependencies.direct_dependencies(workload)
        if need.workload in inactive
    }


def _count(workload: Workload) -> str:
    if workload.every:
        return f"{slot_kinds.count_per_site(workload)} at each site"
    return str(workload.replicas)


def _restore_settings(workload: Workload, label: str) -> Workload:
    saved = control_labels.read_settings(workload, label)
    if saved is None:
        return workload
    return replace(
        control_labels.without_labels(workload, label),
        replicas=saved.replicas,
        every=saved.every,
        scale=saved.scale,
        require={key: v for key, v in workload.require.items() if key != saved.added_require},
    )
