"""Waits for changed floating addresses, and restores those that the devices refuse."""

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import SiteNetwork
from edge.health import addresses
from edge.health.rows import group_by_site
from edge.tools.ctl.apply.site_plan import SitePlan
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.addresses import AddressChanges, site_progress
from edge.util.text_utils import join_truncated


class AddressChange(Struct, frozen=True):
    """The settings that a site should have. They need a signature only if they are new."""

    network: SiteNetwork
    previous_address: str | None
    """None if the hub lacks the newest setting, which then cannot be restored."""
    is_new: bool


def in_plan(plan: SitePlan) -> Iterator[AddressChange]:
    """Yield the addresses that a plan sets or removes."""
    for change in plan.changes:
        for network in (each for each in change.documents if isinstance(each, SiteNetwork)):
            previous = None if change.has_lost_network else change.before.get("address", "")
            if network.address != previous:
                yield AddressChange(network, previous, is_new=True)


def unchanged(fleet: Fleet, site: str) -> AddressChange:
    network = current_network(fleet, site)
    return AddressChange(network, network.address, is_new=False)


def not_in_effect(fleet: Fleet, sites: Iterable[str]) -> Iterator[AddressChange]:
    """Yield the earlier settings of these sites that the devices have not applied.

    A site whose holder may be offline gets a warning instead, so that it fails no later run.
    """
    devices = group_by_site(fleet.snapshot.nodes())
    unknown = []
    for site in sites:
        change = unchanged(fleet, site)
        rows = devices.get(site, ())
        state = site_progress(change.network, rows).state
        is_offline = any(addresses.unavailable_state(row) == "offline" for row in rows)
        if state == "running" and is_offline:
            unknown.append(site)
        elif state != "done":
            yield change
    if unknown:
        problem = f"cannot confirm the floating address of {join_truncated(unknown)}"
        fleet.ui.print_message(f"warning: {problem}: devices are offline")


def current_network(fleet: Fleet, site: str) -> SiteNetwork:
    """Return a site's verified settings, or the defaults as version 0."""
    default = SiteNetwork(fleet=fleet.context.fleet, site=site, version=0, issued_at=0.0)
    return fleet.snapshot.documents("network/").newest(SiteNetwork).get(site, default)


def _next_version(fleet: Fleet, network: SiteNetwork, address: str) -> SiteNetwork:
    return replace(
        network,
        address=address,
        version=fleet.store.next_document_version(network.stream),
        issued_at=fleet.now(),
        scope=fleet.local_operator.scope.name,
    )


def confirm_changes(
    fleet: Fleet, changes: Iterable[AddressChange], timeout: float | None
) -> CommandExit | None:
    """Wait for submitted changes, undo the refused ones, and return the error if there is one."""
    pending = list(changes)
    errors: list[CommandExit] = []
    while pending:
        operation = AddressChanges(networks=[each.network for each in pending])
        poller = loop.Poller(fleet.hub.list_nodes_if_changed)
        try:
            loop.wait(operation, poller, timeout, show=lambda _rows, _progress: None)
        except CommandExit as error:
            errors.append(error)
            break
        restored = []
        for change in pending:
            progress = operation.by_site[change.network.site]
            summary = progress.summary
            if change.previous_address is None:
                summary += "; the hub has lost the previous setting, so set that again if needed"
            elif progress.state == "failed" and change.is_new:
                restored.append(_next_version(fleet, change.network, change.previous_address))
                summary += f"; restored the previous setting ({change.previous_address or 'off'})"
            if progress.exit_code:
                errors.append(CommandExit(progress.exit_code, summary))
        if restored:
            fleet.submit(*restored)
        pending = [e for e in pending if operation.by_site[e.network.site].state == "running"]
        pending += (AddressChange(each, each.address, is_new=False) for each in restored)
        fleet.snapshot.refresh_rows()
    if not errors:
        return None
    return CommandExit(errors[0].code, join_truncated(map(str, errors), separator="\n"))


def summarise_sites(fleet: Fleet, changes: Iterable[AddressChange]) -> str:
    """Return the states of a few of the changed sites, those with a warning first."""
    nodes = fleet.snapshot.nodes()
    devices = group_by_site(nodes)
    lines = []
    warnings = []
    for network in (each.network for each in changes):
        site = network.site
        status = addresses.site_address(site, network.address, devices.get(site, ()), nodes)
        if site not in devices:
            continue
        if problem := addresses.find_problem(status):
            warnings.append(f"warning: {problem.summary}; {problem.advice}")
        else:
            lines.append(f"site {site}: {status.summary}")
    return join_truncated((*warnings, *lines), separator="\n")
