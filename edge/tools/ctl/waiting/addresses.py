"""When a change of floating addresses has taken effect, and when the devices have refused it."""

from collections.abc import Collection, Mapping, Sequence

from edge.api.nodes import NodeRow
from edge.documents import SiteNetwork
from edge.health import addresses
from edge.health.rows import group_by_site
from edge.services.floating_address import State, reported_status
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.waiting.operation import Operation, Progress
from edge.util.text_utils import join_truncated

TIMEOUT = 30.0  # seconds; connected devices need about six


class AddressChanges(Operation[tuple[NodeRow, ...]], kw_only=True):
    """Ends when all sites are done or one has failed, so that its address is restored at once."""

    networks: Sequence[SiteNetwork]
    by_site: Mapping[str, Progress] = {}

    def progress(self, rows: tuple[NodeRow, ...], _elapsed: float, /) -> Progress:
        devices = group_by_site(rows)
        self.by_site = {
            each.site: site_progress(each, devices.get(each.site, ()), rows)
            for each in self.networks
        }
        sites_by_obstacle: dict[str, list[str]] = {}
        for site, progress in self.by_site.items():
            for obstacle in progress.lines:
                sites_by_obstacle.setdefault(obstacle, []).append(site)
        lines = [f"site {join_truncated(sites)}: {why}" for why, sites in sites_by_obstacle.items()]
        if not lines or any(each.exit_code for each in self.by_site.values()):
            return Progress("done")
        return Progress("running", lines=lines, recheck_in=1.0)

    @property
    def subject(self) -> str:
        return "the floating address"

    @property
    def advice(self) -> str:
        return "the change is signed, and devices apply it when they receive it"

    @property
    def default_timeout(self) -> float:
        return TIMEOUT


def site_progress(
    network: SiteNetwork, devices: Sequence[NodeRow], fleet: Sequence[NodeRow] = ()
) -> Progress:
    """Return how far a site's devices have applied a version of its settings."""
    if not devices:
        return Progress("done")
    online = [row for row in devices if not addresses.unavailable_state(row)]
    versions = {row.name: row.held.get(network.stream, 0) for row in online}
    if any(version > network.version for version in versions.values()):
        summary = f"site {network.site}: its devices have a newer address setting"
        return Progress("superseded", summary, exit_code=ExitCode.OVERTAKEN)
    status = addresses.site_address(network.site, network.address, devices, fleet)
    behind = {name for name, version in versions.items() if version < network.version}
    problem = addresses.find_problem(status)
    if problem and _is_refused(status, behind):
        summary = f"{problem.summary}; {problem.advice}"
        return Progress("failed", summary, exit_code=ExitCode.FAILURE)
    awaited = {*behind, *status.names_in("unconfirmed", State.STARTING)}
    if network.version and not online:
        obstacle = "no device that could hold it is connected"
    elif old := [row.name for row in devices if _may_hold_other_address(row, network.address)]:
        obstacle = f"{join_truncated(old)} may still hold the previous address"
    elif awaited:
        obstacle = f"waiting for {join_truncated(sorted(awaited))}"
    elif network.address and not status.holder:
        obstacle = status.summary
    else:
        return Progress("done")
    return Progress("running", lines=[obstacle])


def _is_refused(status: addresses.SiteAddress, behind: set[str]) -> bool:
    """The devices that are ``behind`` may still report on an earlier attempt with this address."""
    if any(each.name not in behind for each in status.conflicts):
        return True
    if status.names_in(State.HOLDING):
        return False
    if set(status.names_in(State.RESERVED)) - behind:
        return True
    states = {each.state for each in status.devices} - {"offline", "down"}
    has_prospect = behind or states & {"unconfirmed", *addresses.CANDIDATE_STATES}
    return bool(states) and not has_prospect


def _may_hold_other_address(row: NodeRow, address: str) -> bool:
    status = reported_status(row.features)
    if status is None or status.address == address:
        return False
    state = addresses.unavailable_state(row)
    return not state or (state == "offline" and status.state == State.HOLDING)


def pending_handovers(nodes: Sequence[NodeRow], drained: Collection[str]) -> list[str]:
    """Return a line for each drained holder whose address a neighbour has yet to take over."""
    lines = []
    for holder in (row for row in nodes if row.name in drained):
        own = addresses.holder_status(holder)
        if own is None:
            continue
        others = (e for e in group_by_site(nodes).get(holder.site, ()) if e.scheduling != "drained")
        status = addresses.site_address(holder.site, own.address, others)
        if status.names_in(*addresses.CANDIDATE_STATES):
            line = f"{holder.name} is handing over the floating address {own.address}"
            conflict = f", but the machine with MAC address {own.detail} uses it too"
            lines.append(line + conflict if own.detail else line)
    return lines
