"""What `plan` shows about ``[values]``: the values of a site, and overrides that match nothing."""

from collections.abc import Collection, Iterable, Iterator

from edge.documents import Deployment
from edge.model import substitution
from edge.names import matches_site
from edge.placement import NodeView
from edge.tools.ctl.output import toml
from edge.util.text_utils import join_truncated, names_by_reason


def describe_values(
    deployment: Deployment, replicas: Iterable[tuple[str, NodeView]]
) -> tuple[str, ...]:
    """Return a line for each value that these replicas get, with device names where they differ.

    ``replicas`` has the workload name and the device of each replica, usually of one site.
    """
    workloads = deployment.workloads_by_name
    texts: dict[str, dict[str, str]] = {}
    for name, device in replicas:
        for key, text in substitution.device_values(workloads[name], device).items():
            texts.setdefault(key, {})[device.name] = toml.format_value(text)
    lines = []
    for key in sorted(texts.keys() - {substitution.SITE_LABEL, substitution.NODE_LABEL}):
        groups = names_by_reason(sorted(texts[key].items()))
        for text, devices in groups.items():
            where = f" on {join_truncated(devices)}" if len(groups) > 1 else ""
            lines.append(f"{key} = {text}{where}")
    return tuple(lines)


def unknown_name_warnings(
    deployment: Deployment, nodes: Collection[NodeView], other_sites: Iterable[str] = ()
) -> Iterator[str]:
    """Warn of overrides for sites and devices that the fleet does not have yet."""
    tables = [table for each in deployment.workloads for table in each.value_tables.values()]
    tables += (table for each in deployment.workloads for table in each.site_values.values())
    if deployment.rollout and deployment.rollout.window:
        tables += deployment.rollout.window.values.values()
    known = {each.site for each in nodes}.union(other_sites)
    sites = {name for table in tables for name in table.site_overrides} - known
    sites = {name for name in sites if not any(matches_site((name,), e) for e in known)}
    devices = {name for table in tables for name in table.node} - {each.name for each in nodes}
    for kind, unknown in (("site", sites), ("node", devices)):
        if unknown:
            names = join_truncated(sorted(unknown))
            yield f"[values.{kind}]: the fleet has no {kind} named {names}; check the spelling"
