"""`edgectl site`: creates sites, and changes their settings and values."""

from collections.abc import Iterable, Sequence

import click

from edge.api.nodes import NodeRow
from edge.api.series import DEFAULT_ZONE
from edge.documents import SiteNetwork, SiteSettings, Voters
from edge.documents.operator_signed import FAILURE_TIMEOUT_MAX
from edge.health import addresses
from edge.health.dns import silent_devices
from edge.health.rows import group_by_site
from edge.services import floating_address, site_dns
from edge.tools.ctl.apply import (
    address_changes,
    failure_timeout,
    site_changes,
    site_keys,
    site_plan,
)
from edge.tools.ctl.apply.site_keys import FAILURE_TIMEOUT_MIN
from edge.tools.ctl.commands.site_hours import manage_hours
from edge.tools.ctl.commands.site_import import import_sites
from edge.tools.ctl.commands.site_remove import remove_site
from edge.tools.ctl.fleet import approval, sites
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.options import DURATION_PARAM, NAME_PARAM, GlobalOptions, global_options
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.addresses import site_progress
from edge.tools.ctl.waiting.failure_timeout import FailureTimeoutChange, pending_devices
from edge.tools.ctl.waiting.loop import Poller
from edge.tools.ctl.waiting.operation import BestEffort
from edge.trust import authority
from edge.trust.sites import signed_zone
from edge.util.text_utils import join_truncated
from edge.util.units import format_exact_duration
lazy from edge.tools.ctl.failover import initial_voters, voter_status, voters
lazy from edge.tools.ctl.failover.voter_status import VoterStatus
lazy from edge.tools.ctl.failover.voters import VoterChangeRequest

DNS_CONFIRMATION_TIMEOUT = 10.0
"""Seconds to wait for the devices to report that they answer DNS."""
PORTS_SHOWN = 10


@click.group()
def site() -> None:
    """Create sites, and manage their settings and values."""


site.add_command(import_sites)
site.add_command(manage_hours)
site.add_command(remove_site)


@site.command("set")
@click.argument("site_name", metavar="SITE", type=NAME_PARAM)
@click.argument("pairs", metavar="[KEY=VALUE]...", nargs=-1)
@click.option("--unset", metavar="KEY", multiple=True, help="Remove a setting or a value.")
@click.option("--reset", is_flag=True, help="Replace a record that the hub has lost.")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the devices.")
@global_options
def set_settings(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    site_name: str,
    pairs: Sequence[str],
    unset: Sequence[str],
    reset: bool,
    timeout: float | None,
) -> None:
    """Create SITE, or change its settings and values.

    The settings are timezone, opens, lasts, address, dns and failure_timeout. Any other KEY is a
    value, which manifests use as @{KEY}. Values are not encrypted; use `edgectl secret set` for
    passwords.
    """
    wanted = {site_name: _parse_pairs([*pairs, *(f"{key}=" for key in unset)])}
    with open_fleet(opts.context) as fleet:
        planned = site_changes.plan(fleet, wanted, can_create=True, can_reopen=True, is_reset=reset)
        site_changes.submit(fleet, planned, timeout)
    (change,) = planned.changes
    outcome = {"create": "created", "update": "changed"}.get(change.action, "unchanged")
    details = (
        f"  {key}: {site_plan.format_difference(*e)}" for key, e in change.differences.items()
    )
    result = {"site": site_name, "action": change.action, "settings": change.after}
    opts.print_result(result, "\n".join((f"site {site_name} {outcome}", *details)))


def _parse_pairs(pairs: Iterable[str]) -> dict[str, str]:
    settings = {}
    for pair in pairs:
        name, equals, text = pair.partition("=")
        if not equals:
            raise click.UsageError("write KEY=VALUE, in quotes if it has spaces, or --unset KEY")
        try:
            key = site_keys.canonical_key(name)
        except ValueError as error:
            raise click.UsageError(str(error)) from error
        if key in settings:
            raise click.UsageError(f"cannot set {name} twice")
        settings[key] = text
    return settings


@site.command("voters")
@click.argument("site_name", metavar="SITE")
@click.option("--set", "named", metavar="N1,N2,…", help="Replace the voters with these devices.")
@click.option("--add", metavar="NODE", help="Add a voter.")
@click.option("--remove", metavar="NODE", help="Remove a voter.")
@click.option("--force", is_flag=True, help="Do not wait for the last voter change to finish.")
@global_options
def manage_voters(
    opts: GlobalOptions, /, *, site_name: str, force: bool, **changes: str | None
) -> None:
    """Show or change the voters of SITE: the devices that form its quorum.

    An at-most-once replica (failover = "strict") runs only while a majority of the voters grants it
    a lease. Change one voter at a time.
    """
    change = _parse_change(changes)
    with open_fleet(opts.context) as fleet:
        status = _fetch_status(fleet, site_name)
        if change is not None:
            status = _change(fleet, status, change, is_forced=force)
    opts.print_result(status, _format_voters(status))


@site.command("address")
@click.argument("site_name", metavar="SITE")
@click.argument("address", required=False)
@click.option("--off", is_flag=True, help="Remove the floating address.")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait. Default: 30s.")
@global_options
def manage_address(
    opts: GlobalOptions, site_name: str, address: str | None, *, off: bool, timeout: float | None
) -> None:
    """Show or set the floating IP address of SITE.

    One device holds ADDRESS, and another takes it over if that device fails. Ports that are
    published site-wide answer there, and so does site DNS. Choose a free IPv4 address of the site's
    LAN, outside the DHCP range. If the devices refuse it, the previous setting is restored.
    """
    if address is not None and off:
        raise click.UsageError("ADDRESS and --off are mutually exclusive")
    if address is not None and (why := floating_address.address_problem(address)):
        raise click.UsageError(f"cannot use {address!r} as a floating address: {why}")
    with open_fleet(opts.context) as fleet:
        sites.require_site(fleet.snapshot, site_name)
        if address or off:
            planned = site_changes.change(fleet, site_name, {"address": address or ""}, timeout)
            earlier = [] if planned.documents else [address_changes.unchanged(fleet, site_name)]
            if error := address_changes.confirm_changes(fleet, earlier, timeout):
                raise error
        _print_address(opts, fleet, site_name)
    if address:
        terminal.print_message("note: keep this address out of the DHCP range")


def _print_address(opts: GlobalOptions, fleet: Fleet, site_name: str) -> None:
    network = address_changes.current_network(fleet, site_name)
    devices = _site_devices(fleet.snapshot.nodes(), site_name)
    status = addresses.site_address(site_name, network.address, devices, fleet.snapshot.nodes())
    if status.address and not devices:
        opts.print_result(status, f"site {site_name}: its first device will hold {status.address}")
        return
    text = f"site {site_name}: {status.summary}"
    ports = f"\n  {_format_site_ports(fleet, site_name)}" if status.address else ""
    opts.print_result(status, text + ports)
    if problem := addresses.find_problem(status):
        warning = f"{problem.summary}; {problem.advice}".removeprefix(f"{text}; ")
        terminal.print_message(f"warning: {warning}")
    elif obstacles := site_progress(network, devices).lines:
        terminal.print_message(f"warning: the setting is not confirmed: {obstacles[0]}")


def _format_site_ports(fleet: Fleet, site_name: str) -> str:
    placed = {(e.deployment, e.workload) for e in fleet.snapshot.replicas() if e.site == site_name}
    ports = sorted(
        (port.host, "" if port.protocol == "tcp" else f"/{port.protocol}", name, workload.name)
        for name, deployment in fleet.snapshot.deployments().items()
        for workload in deployment.workloads
        if workload.publish == "site" and (name, workload.name) in placed
        for port in workload.ports
    )
    texts = (f"{port}{protocol} {name}/{workload}" for port, protocol, name, workload in ports)
    return join_truncated(texts, PORTS_SHOWN) or 'no port has publish = "site" yet'


@site.command("failure-timeout")
@click.argument("site_name", metavar="SITE")
@click.argument("duration", type=DURATION_PARAM, required=False)
@click.option("--auto", is_flag=True, help="Let the devices adapt it, which is the default.")
@global_options
def manage_failure_timeout(
    opts: GlobalOptions, site_name: str, duration: float | None, *, auto: bool
) -> None:
    """Show or set how long a device of SITE may be silent before it fails over.

    By default that is about a second, and five seconds for an hour after its link has stalled.
    On Wi-Fi, set a DURATION longer than the longest stall, from 1s to 60s. Real failures then take
    that long to detect, too.
    """
    if duration is not None and auto:
        raise click.UsageError("DURATION and --auto are mutually exclusive")
    if duration is not None and not FAILURE_TIMEOUT_MIN <= duration <= FAILURE_TIMEOUT_MAX:
        limits = f"{FAILURE_TIMEOUT_MIN:g}s to {FAILURE_TIMEOUT_MAX:g}s"
        raise click.UsageError(f"cannot use {duration:g}s as a failure timeout: use {limits}")
    with open_fleet(opts.context) as fleet:
        sites.require_site(fleet.snapshot, site_name)
        if duration or auto:
            text = format_exact_duration(duration) if duration else ""
            site_changes.change(fleet, site_name, {"failure_timeout": text})
        network = address_changes.current_network(fleet, site_name)
        devices = _site_devices(fleet.snapshot.nodes(), site_name)
        if devices and (duration or auto):
            change = FailureTimeoutChange(network=network)
            rows = loop.wait(change, Poller(fleet.hub.list_nodes_if_changed))
            devices = _site_devices(rows, site_name)
        _print_failure_timeout(opts, fleet, network, pending_devices(network, devices))


def _print_failure_timeout(
    opts: GlobalOptions, fleet: Fleet, network: SiteNetwork, pending: Sequence[str]
) -> None:
    seconds = network.failure_timeout
    result = {"site": network.site, "failure_timeout": seconds or None, "pending": pending}
    value = f"{seconds:g}s" if seconds else "automatic"
    opts.print_result(result, f"site {network.site}: the failure timeout is {value}")
    if pending:
        names = join_truncated(pending)
        terminal.print_message(f"warning: not confirmed by {names}; see `edgectl doctor`")
    if workloads := join_truncated(failure_timeout.shorter_leases(fleet, network)):
        lease = failure_timeout.sufficient_lease(seconds)
        terminal.print_message(
            f"warning: a shorter stall can still stop {workloads}, whose lease then expires;"
            f' set lease = "{lease:g}s" to prevent that'
        )


@site.command("timezone")
@click.argument("site_name", metavar="SITE")
@click.argument("zone", required=False)
@global_options
def manage_time_zone(opts: GlobalOptions, site_name: str, zone: str | None) -> None:
    """Show or set the time zone of SITE.

    ZONE is a name such as Europe/Berlin. Opening hours, @{timezone} and the hourly and daily totals
    follow it; without one, totals use UTC. Days whose readings have expired keep their previous
    zone. An operator with a scope can only set the zone of the totals, for a site that has none.
    """
    with open_fleet(opts.context) as fleet:
        sites.require_site(fleet.snapshot, site_name)
        if zone is not None and authority.is_fleet_wide_scope(fleet.local_operator.scope):
            site_changes.change(fleet, site_name, {"timezone": zone})
        elif zone is not None:
            fleet.hub.set_time_zone(site_name, zone)
        zone = fleet.hub.list_time_zones().get(site_name, DEFAULT_ZONE)
        signed = signed_zone(fleet.snapshot.documents(f"record/{site_name}"), site_name)
    zone = signed or zone
    if not signed:
        terminal.print_message("note: no zone is signed for this site, so only totals use this one")
    opts.print_result(
        {"site": site_name, "zone": zone}, f"site {site_name}: the time zone is {zone}"
    )


@site.command()
@click.argument("site_name", metavar="SITE")
@click.option("--on/--off", "is_on", default=None, help="Turn DNS on or off.")
@global_options
def dns(opts: GlobalOptions, site_name: str, *, is_on: bool | None) -> None:
    """Show or set whether the devices of SITE serve DNS on their LAN.

    They resolve names such as web.shop.internal for ports that are published site-wide.
    Each device that does not answer is named, with the reason.
    """
    with open_fleet(opts.context) as fleet:
        sites.require_site(fleet.snapshot, site_name)
        if is_on is not None:
            site_changes.change(fleet, site_name, {"dns": str(is_on)})
        ledger = fleet.snapshot.documents("site/")
        settings = ledger.newest(SiteSettings).get(site_name)
        is_enabled = settings is not None and settings.dns
        timeout = DNS_CONFIRMATION_TIMEOUT if is_on else 0.0
        devices = _wait_for_dns_status(fleet, site_name, timeout) if is_enabled else []
        address = address_changes.current_network(fleet, site_name).address
    silent = silent_devices(devices)
    for name, (reason, remedy) in silent.items():
        terminal.print_message(f"warning: {name} does not answer DNS: {reason}; {remedy}")
    text = f"site {site_name}: DNS is off"
    if is_enabled:
        answering = f"{len(devices) - len(silent)} of {len(devices)} devices answer"
        text = f"site {site_name}: DNS is on, {answering}"
        if address:
            text += f"; point clients at the floating address {address}"
    reasons = {name: reason for name, (reason, _) in silent.items()}
    result = {"site": site_name, "dns": is_enabled, "not_answering": reasons, "address": address}
    opts.print_result(result, text)


def _wait_for_dns_status(fleet: Fleet, site_name: str, timeout: float) -> Sequence[NodeRow]:
    """Return a site's devices once the online ones report a DNS status, or after the timeout."""

    def has_all_reports(rows: tuple[NodeRow, ...]) -> bool:
        return not any(map(_is_awaited, _site_devices(rows, site_name)))

    reports = BestEffort(name="the start of DNS", is_reached=has_all_reports, limit=timeout)
    rows = loop.wait(reports, Poller(fleet.hub.list_nodes_if_changed, can_retry=False))
    return _site_devices(rows, site_name)


def _site_devices(nodes: Iterable[NodeRow], site: str) -> Sequence[NodeRow]:
    return group_by_site(nodes).get(site, ())


def _is_awaited(row: NodeRow) -> bool:
    """Return whether an online device has yet to report its DNS status."""
    return row.reporting and not site_dns.reported_status(row.features)


def _parse_change(changes: dict[str, str | None]) -> VoterChangeRequest | None:
    """Parse ``--set``, ``--add`` and ``--remove``; return None if none of them is given."""
    given = {key: value for key, value in changes.items() if value is not None}
    if not given:
        return None
    if len(given) > 1:
        raise click.UsageError("--set, --add and --remove are mutually exclusive")
    named = tuple(each for each in given.get("named", "").split(",") if each)
    added = given.get("add", "")
    removed = given.get("remove", "")
    if not (named or added or removed):
        raise click.UsageError("name at least one device as a voter; see `edgectl get nodes`")
    return VoterChangeRequest(named=named, added=added, removed=removed)


def _fetch_status(fleet: Fleet, site_name: str) -> VoterStatus:
    ledger = fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES, "voters/")
    status = voter_status.site_voter_status(ledger, site_name, fleet.snapshot.nodes())
    if not status.version and not voters.approved_site_devices(ledger, site_name):
        raise not_found(f"site {site_name!r} has no approved device; see `edgectl get nodes`")
    return status


def _change(
    fleet: Fleet, status: VoterStatus, change: VoterChangeRequest, *, is_forced: bool
) -> VoterStatus:
    """Sign and submit a site's new list of quorum voters, and return the new status.

    Raises if the previous change is still in progress, unless ``is_forced``.
    """
    document = _document(fleet, status, change)
    before = fleet.ledger.voters.get(status.site)
    if before is not None and set(before.voters) == set(document.voters):
        terminal.print_message(f"site {status.site} has these voters already")
        return status
    why = voter_status.voter_change_wait_reason(status)
    if why and not is_forced:
        problem = f"cannot change the voters of site {status.site!r} yet: {why}"
        advice = "wait, or use --force once all leases granted by the previous voters have expired"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    fleet.submit(document)
    after = voter_status.site_voter_status(fleet.ledger, status.site)
    summary = voter_status.describe_voter_change(status, after)
    terminal.print_message(f"{summary} (version {document.version})")
    return after


def _document(fleet: Fleet, status: VoterStatus, change: VoterChangeRequest) -> Voters:
    ledger = fleet.ledger
    names = voter_status.former_voter_ids(status, fleet.snapshot.nodes()) if status.gone else {}
    names |= {each.name: each.id for each in approval.list_enrolled_devices(ledger)}
    members = voters.approved_site_devices(ledger, status.site)
    before = ledger.voters.get(status.site)
    selected = voters.resolve_voters(before, change, status.site, members, names)
    return initial_voters.next_voter_list_document(fleet, status.site, selected)


def _format_voters(status: VoterStatus) -> str:
    """Format a table of a site's quorum voters, showing which have the newest voter list."""
    if not status.version:
        return voter_status.describe_quorum(status)
    rows = [(name, _state(name, status)) for name in status.voters]
    listed = tables.format_table(("VOTER", f"VERSION {status.version}"), rows)
    count = len(status.voters)
    # Warn about an even number of voters; two voters already have their own warning.
    notes = voters.voter_quorum_messages(count, count)[1:] if count > 2 else ()  # noqa: PLR2004
    notes = voter_status.replacement_advice(status) or notes
    return "\n".join((listed, voter_status.describe_quorum(status), *notes))


def _state(name: str, status: VoterStatus) -> str:
    if name in status.gone:
        return "cannot vote: revoked, or not an approved device of the site"
    return "received" if name in status.held_by else "pending"
