"""Refuses a manifest that takes a value away from a running replica, which would then stop."""

from collections.abc import Iterable, Iterator, Mapping

from edge import placement
from edge.errors import ConfigError
from edge.model import substitution
from edge.names import NodeName, Slot, workload_of
from edge.placement import NodeView, slot_kinds
from edge.util.text_utils import join_truncated


def check_running_values(
    request: placement.Request, nodes: Iterable[NodeView], running: Mapping[Slot, NodeName]
) -> None:
    """Raise if a replica in ``running`` is to stay on its device, and lacks a value there."""
    missing = sorted(set(_missing_values(request, nodes, running)))
    if not missing:
        return
    key, site = missing[0]
    sites = join_truncated(name for each, name in missing if each == key)
    problem = f"@{{{key}}} has no value for replicas that run at {sites}, so they would stop"
    advice = f"add {key} to [values.site.{site}], or a default to [values]"
    if any(key in substitution.site_keys(each) for each in request.workloads):
        advice = f"first run `{substitution.set_command(site, key)}`"
    raise ConfigError(f"cannot deploy {request.name}: {problem}; {advice}")


def _missing_values(
    request: placement.Request, nodes: Iterable[NodeView], running: Mapping[Slot, NodeName]
) -> Iterator[tuple[str, str]]:
    """Yield each missing key with the site of its replica."""
    workloads = {e.name: e for e in request.workloads if e.value_tables or e.site_values}
    devices = {each.name: each for each in nodes}
    for slot, name in running.items():
        workload = workloads.get(workload_of(slot))
        device = devices.get(name)
        if not (workload and device and slot_kinds.workload_has_replica(workload, slot)):
            continue
        key = substitution.missing_value(workload, device)
        group = request.workloads if request.together else (workload,)
        reasons = (placement.eligible(e, site=device.site, labels=device.labels) for e in group)
        if key and not any(reasons):
            yield key, device.site
