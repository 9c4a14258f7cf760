"""Decides when a replacement device has received its documents, and when it can vote."""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from edge.api.nodes import NeighbourRow, NodeRow
from edge.documents import Voters
from edge.health.encryption import describe_lock, unlock_command
from edge.tools.ctl.failover import vote_transfer
from edge.tools.ctl.waiting.operation import DEFAULT_TIMEOUT, Operation, Progress
from edge.util.text_utils import join_truncated

NEW_VOTER_WAIT = 62.0
"""Seconds that outlast `node.lease.protocol.EXTENDED_LEASE_MAX`."""
LEASES_UNTIL_FIRST_VOTE = 2
"""A new voter abstains for one lease. Holders ask the voters in turn, and reach it within the next.

Only that vote gives it the note on current copies, which a failover after a power cut needs.
"""


class SiteRows(Struct, frozen=True):
    """A site's verified list of voters, and what the devices report."""

    voters: Voters
    nodes: tuple[NodeRow, ...]
    neighbours: tuple[NeighbourRow, ...]


def device_wait_reason(device: str, versions: Mapping[str, int], rows: Iterable[NodeRow]) -> str:
    """Return why to keep waiting for the device with the ID ``device``, or "" if it is ready.

    ``versions`` maps document names to the minimum version that the device must have received.
    """
    row = next((each for each in rows if each.id == device), None)
    if row is None:
        return "the hub does not list it"
    if row.reporting and row.encryption and row.encryption.is_locked:
        return f"it is {describe_lock(row)}; if it is in place, run `{unlock_command([row.name])}`"
    if row.state not in {"ready", "cordoned", "drained"}:
        return f"it is {row.state}" + (f" ({row.trouble})" if row.trouble else "")
    missing = sorted(name for name, version in versions.items() if row.held.get(name, 0) < version)
    titles = (
        "its settings" if e.startswith("node/") else e.removesuffix(f"/{device}") for e in missing
    )
    return f"it has not received {join_truncated(titles)}" if missing else ""


class FirstVote(Operation[SiteRows], kw_only=True):
    """Waits until a replacement device can be relied on as a voter.

    It must have the new voter list and be in contact with the other online voters. After that, the
    wait lasts long enough for the site's leases to be renewed.
    """

    name: str
    device: str
    lease: float
    """The site's longest lease, in seconds."""
    _ready_since: float | None = None

    def progress(self, rows: SiteRows, elapsed: float, /) -> Progress:
        if self.device not in rows.voters.voters:
            return Progress("superseded", f"{self.name} was removed from the voters meanwhile")
        held = vote_transfer.held_versions(rows.voters, rows.nodes)
        if why := self._obstacle(rows, held):
            self._ready_since = None
            return Progress("running", lines=[f"{self.name}: {why}"], recheck_in=1.0)
        if self._ready_since is None:
            self._ready_since = elapsed
        wait = LEASES_UNTIL_FIRST_VOTE * self.lease
        if not vote_transfer.is_majority(rows.voters, held.keys() - {self.device}):
            wait = max(wait, NEW_VOTER_WAIT)
        if elapsed >= self._ready_since + wait:
            return Progress("done")
        line = f"{self.name}: waiting {wait:g} s, until the leases have been renewed"
        return Progress("running", lines=[line], recheck_in=1.0)

    def _obstacle(self, rows: SiteRows, held: Mapping[str, int]) -> str:
        voters = rows.voters
        if why := device_wait_reason(self.device, {voters.stream: voters.version}, rows.nodes):
            return why
        others = [e for e in rows.nodes if e.id in held and e.id in voters.voters]
        others = [each for each in others if each.id != self.device]
        if behind := [each.name for each in others if held[each.id] < voters.version]:
            return f"the list of voters has not reached {join_truncated(behind)}"
        alive = {e.peer for e in rows.neighbours if e.node == self.name and e.state == "alive"}
        unreachable = [each.name for each in others if each.name not in alive]
        return f"it has no contact with {join_truncated(unreachable)}" if unreachable else ""

    @property
    def subject(self) -> str:
        return f"the vote of {self.name}"

    @property
    def advice(self) -> str:
        return "run the command again to resume"

    @property
    def default_timeout(self) -> float:
        return DEFAULT_TIMEOUT + max(LEASES_UNTIL_FIRST_VOTE * self.lease, NEW_VOTER_WAIT)
