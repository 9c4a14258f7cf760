"""Predicts the layout switches of a deploy (`edge.placement.layouts`), and describes them."""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from functools import cache

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.names import NodeName, workload_of
from edge.placement import NodeView, Placement, Unplaced, explain, layouts
from edge.placement.assignment import explain_together
from edge.placement.layouts import LayoutChange
from edge.placement.quorum import quorum_size
from edge.status.rollout_status import describe_recovery, describe_upgrade
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import DeployPlan, ReplicaChange, SiteSwitch
from edge.util.text_utils import join_truncated, names_by_reason


class SwitchInput(Struct, frozen=True, kw_only=True):
    """What the sites run now, and what the new revision would find there."""

    in_use: Sequence[Deployment]
    replicas: Sequence[ReplicaRow]
    """Those of the deployment, outside held sites."""
    voters: Mapping[str, Sequence[str]]
    """The names of each site's voters."""
    unplaced: Sequence[Unplaced]


def add_switches(plan: DeployPlan, inputs: ImpactInput, state: SwitchInput) -> DeployPlan:
    """Return a plan with its switches, in which every replica that they restart is changed."""
    after = inputs.after
    revisions = {each.version: each for each in state.in_use if each.version != after.version}
    assigned: dict[str, set[int]] = {}
    for row in state.replicas:
        if row.site and row.wanted in revisions:
            assigned.setdefault(row.site, set()).add(row.wanted)
    devices: dict[str, list[NodeView]] = {}
    for node in (each for each in inputs.nodes.values() if each.ready and each.schema):
        devices.setdefault(node.site, []).append(node)

    @cache
    def find_change(versions: frozenset[int], *, is_single: bool) -> LayoutChange | None:
        sources = [revisions[each] for each in versions]
        if any(layouts.needs_switch(e, after, is_single_device=is_single) for e in sources):
            return layouts.compare(sources, after)
        return None

    changes = {
        site: change
        for site, versions in sorted(assigned.items())
        if (change := find_change(frozenset(versions), is_single=len(devices.get(site, ())) <= 1))
    }
    if not changes:
        return plan
    sources = {version for site in changes for version in assigned[site]}
    is_joint = any(layouts.spans_sites(revisions[each], after) for each in sources)
    switches = tuple(
        replace(_site_switch(site, change, devices.get(site, ()), inputs, state), is_joint=is_joint)
        for site, change in changes.items()
    )
    marked = tuple(_mark(each, changes, inputs.nodes) for each in plan.changes)
    return replace(plan, switches=switches, changes=marked)


def _site_switch(
    site: str,
    change: LayoutChange,
    devices: Sequence[NodeView],
    inputs: ImpactInput,
    state: SwitchInput,
) -> SiteSwitch:
    offline = [each.name for each in devices if each.name in inputs.unavailable]
    return SiteSwitch(
        site=site,
        stops=tuple(sorted({row.name for row in change.stopping})),
        starts=tuple(sorted({row.name for row in change.starting})),
        offline=() if change.is_one_sided else tuple(sorted(offline)),
        is_closed=bool(offline) and inputs.closed.issuperset(offline),
        blocked=_blocked_workloads(site, change, offline, state) if offline else (),
        outdated=tuple(sorted(e.name for e in devices if e.schema < layouts.SWITCH_SCHEMA)),
    )


def _blocked_workloads(
    site: str, change: LayoutChange, offline: Container[str], state: SwitchInput
) -> tuple[str, ...]:
    """Return the new workloads that cannot start without a site's offline devices."""
    silent = (row.workload for row in state.replicas if row.node in offline)
    voters = state.voters.get(site, ())
    online = sum(each not in offline for each in voters)
    has_quorum = not voters or online >= quorum_size(len(voters))
    without_data = (e.slot for e in state.unplaced if e.data_node in offline)
    blocked = {row.name for row in change.starting}.intersection(map(workload_of, without_data))
    return tuple(sorted(blocked | change.blocked_workloads(silent, has_quorum=has_quorum)))


def without_switch_waits(
    plan: DeployPlan, after: Deployment, placed: Placement
) -> tuple[DeployPlan, Sequence[Unplaced]]:
    """Return the plan and the unschedulable replicas, without those that only await a switch.

    Their site keeps its old replicas until the device with their data is back.
    """
    waiting = (each for each in plan.switches if each.blocked and not each.skips_gate)
    starts = {name: each.starts for each in waiting for name in each.offline}
    awaited = {
        each.slot
        for each in placed.unplaced
        if each.data_node in starts
        if after.together or workload_of(each.slot) in starts[each.data_node]
    }
    if not awaited:
        return plan, placed.unplaced
    unplaced = tuple(each for each in placed.unplaced if each.slot not in awaited)
    failures = unplaced + placed.unmatched
    names = set(map(workload_of, awaited))
    plan = replace(
        plan,
        unplaced=tuple(map(explain, failures)),
        unplaced_summary=tuple(explain_together(failures)),
        hopeless=tuple(each for each in plan.hopeless if each not in names),
    )
    return plan, unplaced


def skip_gates(plan: DeployPlan, sites: Container[str] | None = None) -> DeployPlan:
    """Return a plan in which these sites wait for no offline device.

    Without ``sites``, they are those that ``--now`` frees, as their new replicas can start.
    """
    if sites is None:
        sites = {each.site for each in plan.switches if not each.blocked}
    switches = (replace(e, skips_gate=True) if e.site in sites else e for e in plan.switches)
    return replace(plan, switches=tuple(switches))


def _mark(
    replica: ReplicaChange, changes: Mapping[str, LayoutChange], nodes: Mapping[NodeName, NodeView]
) -> ReplicaChange:
    node = nodes.get(NodeName(replica.before or replica.node))
    change = changes.get(node.site) if node else None
    if change is None or change.is_one_sided or replica.workload not in change.workloads:
        return replica
    kind = "changed" if replica.kind == "unchanged" else replica.kind
    return replace(replica, kind=kind, is_switched=True)


def describe_switches(switches: Sequence[SiteSwitch]) -> Iterator[str]:
    """Yield what stops at which sites, and then which of them will wait."""
    for effect, sites in names_by_reason((e.site, _describe_effect(e)) for e in switches).items():
        yield f"layout switch at {join_truncated(sites)}: {effect}"
    yield from _offline_warnings(switches)
    if outdated := _list_waiting({e.site: e.outdated for e in switches}, describe_upgrade):
        yield f"warning: {outdated}"


def _offline_warnings(switches: Sequence[SiteSwitch]) -> Iterator[str]:
    closed = (e.site for e in switches if e.is_closed and e.offline and not e.skips_gate)
    if sites := join_truncated(closed):
        yield f"site {sites} is closed, and switches when it opens"
    if names := _list_blocked([each for each in switches if each.is_closed and each.skips_gate]):
        yield f"warning: {names} will be down until the site opens"
    switches = [each for each in switches if not each.is_closed]
    waiting = [each for each in switches if not each.skips_gate]
    if offline := _list_waiting({each.site: each.offline for each in waiting}, describe_recovery):
        if blocked := _list_blocked(waiting):
            yield f"warning: {offline}, because {blocked} needs that"
        else:
            yield f"warning: without --now, {offline}"
    stopping = [each for each in switches if each.skips_gate and each.blocked]
    if devices := [name for each in stopping for name in each.offline]:
        yield f"warning: {_list_blocked(stopping)} will be down until {describe_recovery(devices)}"


def _list_blocked(switches: Sequence[SiteSwitch]) -> str:
    names = join_truncated(sorted({name for each in switches for name in each.blocked}))
    return names and f"{names} at site {join_truncated(e.site for e in switches if e.blocked)}"


def _describe_effect(switch: SiteSwitch) -> str:
    steps = [f"stops all replicas of {', '.join(switch.stops)} at once" if switch.stops else ""]
    steps.append(f"starts {', '.join(switch.starts)}" if switch.starts else "")
    effect = ", then ".join(filter(None, steps)) or "restarts nothing"
    return f"{effect}; all sites switch together" if switch.is_joint else effect


def _list_waiting(
    devices_by_site: Mapping[str, Sequence[str]], describe: Callable[[Sequence[str]], str]
) -> str:
    waiting = {site: devices for site, devices in devices_by_site.items() if devices}
    names = [name for devices in waiting.values() for name in devices]
    return (
        f"site {join_truncated(waiting)} will not switch until {describe(names)}" if names else ""
    )
