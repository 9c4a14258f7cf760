"""`edgectl site`: manages a site's voters and DNS."""

import click

from edge.ctl.failover import ballot, voters, voting
from edge.ctl.failover.voters import Wish
from edge.ctl.failover.voting import Standing
from edge.ctl.fleet import approval
from edge.ctl.fleet.fleet import DEVICES, Fleet, open_fleet
from edge.ctl.options import Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.documents import SiteSettings, Voters

TOO_EARLY = "wait, or use --force once no lease of the previous version can be held"


@click.group()
def site() -> None:
    """Manage a site's voters and DNS."""


@site.command("voters")
@click.argument("site_name", metavar="SITE")
@click.option("--set", "named", metavar="N1,N2,…", help="Use exactly these devices.")
@click.option("--add", metavar="NODE", help="Add a voter.")
@click.option("--remove", metavar="NODE", help="Remove a voter.")
@click.option("--force", is_flag=True, help="Do not wait for the previous change.")
@shared
def voters_of(
    opts: Chosen, /, *, site_name: str, force: bool, **changes: str | None
) -> None:
    """Show or change the voters of SITE, one device at a time.

    Voters grant the leases that strict replicas need in order to run.
    """
    change = _parse_change(changes)
    with open_fleet(opts.context) as fleet:
        status = _fetch_status(fleet, site_name)
        if change is not None:
            status = _change(fleet, status, change, is_forced=force)
    output = opts.data(status) if opts.is_json else _format_voters(status)
    terminal.show(output)


@site.command()
@click.argument("site_name", metavar="SITE")
@click.option("--on/--off", "is_on", default=None, help="Turn DNS on or off.")
@shared
def dns(opts: Chosen, site_name: str, *, is_on: bool | None) -> None:
    """Show or set whether the devices of SITE serve DNS on their LAN.

    They resolve names such as web.shop.internal for ports that are published site-wide.
    """
    with open_fleet(opts.context) as fleet:
        fleet.sync_trust()
        fleet.fetch("site/")
        fleet.warn()
        if not any(row.site == site_name for row in fleet.hub.nodes()):
            problem = f"cannot find site {site_name!r}: no device is there"
            raise not_found(f"{problem}; see `edgectl get nodes`")
        before = fleet.ledger.newest(SiteSettings).get(site_name)
        if is_on is not None and is_on != (before is not None and before.dns):
            document = SiteSettings(
                fleet=fleet.context.fleet,
                site=site_name,
                version=fleet.memory.next_version(f"site/{site_name}"),
                issued_at=fleet.now(),
                dns=is_on,
                scope=fleet.me.scope.name,
            )
            fleet.submit(document)
        settings = fleet.ledger.newest(SiteSettings).get(site_name)
    answers = settings is not None and settings.dns
    if opts.is_json:
        terminal.show(opts.data({"site": site_name, "dns": answers}))
    else:
        verb = "answer" if answers else "do not answer"
        terminal.show(f"devices of site {site_name} {verb} DNS on their network")


def _parse_change(changes: dict[str, str | None]) -> Wish | None:
    """Return the requested change, or None to only show the voters."""
    given = {key: value for key, value in changes.items() if value is not None}
    if len(given) > 1:
        raise click.UsageError("--set, --add and --remove are mutually exclusive")
    named = tuple(each for each in given.get("named", "").split(",") if each)
    if given and not any((named, given.get("add"), given.get("remove"))):
        raise click.UsageError("no device is named; see `edgectl get nodes`")
    return (
        Wish(named=named, added=given.get("add", ""), removed=given.get("remove", ""))
        if given
        else None
    )


def _fetch_status(fleet: Fleet, site_name: str) -> Standing:
    fleet.sync_trust()
    rows = fleet.hub.nodes()
    fleet.fetch(*DEVICES, "voters/")
    fleet.warn()
    status = voting.standing(fleet.ledger, site_name, rows)
    if not status.version and not voters.members(fleet.ledger, site_name):
        problem = f"cannot find site {site_name!r}: no approved device is there"
        raise not_found(f"{problem}; see `edgectl get nodes`")
    return status


def _change(
    fleet: Fleet, status: Standing, change: Wish, *, is_forced: bool
) -> Standing:
    """Sign the new voter set, unless it is unchanged or the last change is pending."""
    document = _document(fleet, status, change)
    before = fleet.ledger.voters.get(status.site)
    if before is not None and set(before.voters) == set(document.voters):
        terminal.tell(f"site {status.site} has these voters already")
        return status
    why = voting.unfinished(status)
    if why and not is_forced:
        problem = f"cannot change the voters of site {status.site!r} yet: {why}"
        raise Ended(Exit.FAILURE, f"{problem}; {TOO_EARLY}")
    fleet.submit(document)
    after = voting.standing(fleet.ledger, status.site)
    terminal.tell(f"{voting.difference(status, after)} (version {document.version})")
    return after


def _document(fleet: Fleet, status: Standing, change: Wish) -> Voters:
    ledger = fleet.ledger
    names = {each.name: each.id for each in approval.devices(ledger)}
    members = voters.members(ledger, status.site)
    before = ledger.voters.get(status.site)
    selected = voters.chosen(before, change, status.site, members, names)
    return ballot.document(fleet, status.site, selected)


def _format_voters(status: Standing) -> str:
    """Format the voters, which of them have this version, and what that means."""
    if not status.version:
        return voting.meaning(status)
    rows = [(name, _state(name, status)) for name in status.voters]
    listed = tables.table(("VOTER", f"VERSION {status.version}"), rows)
    return "\n".join((listed, voting.meaning(status), *_even_count_warning(status)))


def _even_count_warning(status: Standing) -> tuple[str, ...]:
    """Return the warning for an even number of voters; two has its own already."""
    count = len(status.voters)
    return voters.remarks(count, count)[1:] if count > 2 else ()  # noqa: PLR2004


def _state(name: str, status: Standing) -> str:
    if name in status.gone:
        return "not an approved device of the site: replace it"
    return "received" if name in status.held_by else "pending"
