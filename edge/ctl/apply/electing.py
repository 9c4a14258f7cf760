"""Changes each site's lease voters to those in ``fleet.toml``, one voter at a time."""

import time
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import NodeRow
from edge.ctl.failover import ballot, voters, voting
from edge.ctl.failover.voters import Wish
from edge.ctl.fleet import approval
from edge.ctl.fleet.fleet import DEVICES, Fleet
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.documents import Node
from edge.trust import authority

LOOK_EVERY = 0.5  # seconds; a device reports within about one


class Election(Struct, frozen=True, kw_only=True):
    """The steps that change the voters of one site."""

    site: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    """Device names, as in `before`."""
    steps: tuple[tuple[str, ...], ...]
    """The voters' device ids in each version that has to be signed."""


def needed(
    opened: Fleet,
    wanted: Mapping[str, tuple[str, ...]],
    rows: Sequence[NodeRow],
    approvals: Sequence[Node],
) -> Iterator[Election]:
    """Yield a change for each site whose voters differ from ``wanted``.

    ``approvals`` are node documents that are submitted together with the change.
    """
    if not wanted:
        return
    opened.fetch(*DEVICES, "voters/")
    opened.warn()
    ledger, new = opened.ledger, {each.device for each in approvals}
    approved = [
        e for e in approval.devices(ledger) if e.id in new or ledger.may_run(e.id)
    ]
    reporting = {each.id for each in rows if each.reporting}
    for site, names in sorted(wanted.items()):
        at_site = [each for each in approved if each.site == site]
        after = voters.chosen(None, Wish(named=names), site, at_site, {})
        current = ledger.voters.get(site)
        steps = voters.steps(current.voters if current else (), after, reporting)
        if not steps:
            continue
        if not authority.covers_device(opened.me.scope, site, {}):
            problem = (
                f"cannot set the voters of site {site!r}: it is outside your scope"
            )
            raise Ended(Exit.NOT_ALLOWED, problem)
        before = voting.standing(ledger, site).voters
        yield Election(site=site, before=before, after=names, steps=steps)


def wait(opened: Fleet, site: str, within: float) -> None:
    """Wait until a majority holds the current voter list, so the next may be signed."""
    deadline, last_reason = time.monotonic() + within, ""
    while why := voting.unfinished(
        voting.standing(opened.ledger, site, opened.hub.nodes())
    ):
        if time.monotonic() > deadline:
            problem = f"cannot change the voters of site {site!r} yet: {why}"
            raise Ended(Exit.TIMED_OUT, f"{problem}; run apply again to continue")
        if why != last_reason:
            terminal.tell(f"  voters of {site}: {why}")
            last_reason = why
        time.sleep(LOOK_EVERY)


def finish(opened: Fleet, election: Election, timeout: float) -> None:
    """Submit the steps after the first, each once a majority holds the previous one."""
    for step in election.steps[1:]:
        wait(opened, election.site, timeout)
        opened.submit(ballot.document(opened, election.site, step))
    terminal.tell(voting.meaning(voting.standing(opened.ledger, election.site)))
