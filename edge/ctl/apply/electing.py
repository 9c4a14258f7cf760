"""Gives sites the voters that a folder names: one change, then the next."""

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
    """How one site gets other voters."""

    site: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    """Names, as `before`."""
    steps: tuple[tuple[str, ...], ...]
    """The ids in each version that has to be signed."""


def needed(
    opened: Fleet,
    wanted: Mapping[str, tuple[str, ...]],
    rows: Sequence[NodeRow],
    words: Sequence[Node],
) -> Iterator[Election]:
    """Yield the sites whose voters differ; ``words`` approve devices along with it."""
    if not wanted:
        return
    opened.fetch(*DEVICES, "voters/")
    opened.warn()
    ledger, new = opened.ledger, {each.device for each in words}
    able = [e for e in approval.devices(ledger) if e.id in new or ledger.may_run(e.id)]
    heard = {each.id for each in rows if each.reporting}
    for site, names in sorted(wanted.items()):
        there = [each for each in able if each.site == site]
        after = voters.chosen(None, Wish(named=names), site, there, {})
        held = ledger.voters.get(site)
        steps = voters.steps(held.voters if held else (), after, heard)
        if not steps:
            continue
        if not authority.covers_device(opened.me.scope, site, {}):
            problem = (
                f"cannot name the voters of site {site!r}: it is beyond your scope"
            )
            raise Ended(Exit.NOT_ALLOWED, problem)
        before = voting.standing(ledger, site).voters
        yield Election(site=site, before=before, after=names, steps=steps)


def wait(opened: Fleet, site: str, within: float) -> None:
    """Return once the next version of a site's voters may be signed."""
    ends_at, said = time.monotonic() + within, ""
    while why := voting.unfinished(
        voting.standing(opened.ledger, site, opened.hub.nodes())
    ):
        if time.monotonic() > ends_at:
            problem = f"cannot change the voters of site {site!r} yet: {why}"
            raise Ended(Exit.TIMED_OUT, f"{problem}; the next apply goes on from here")
        if why != said:
            terminal.tell(f"  voters of {site}: {why}")
            said = why
        time.sleep(LOOK_EVERY)


def finish(opened: Fleet, election: Election, within: float) -> None:
    """Sign the steps after the first, each once the one before is known."""
    for step in election.steps[1:]:
        wait(opened, election.site, within)
        opened.submit(ballot.document(opened, election.site, step))
    terminal.tell(voting.meaning(voting.standing(opened.ledger, election.site)))
