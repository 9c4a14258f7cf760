"""The rules for the success of `edgectl rollout hold`."""

from collections.abc import Container, Sequence

from msgspec import Struct

from edge.api.deployments import RolloutRow, Status
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import SiteStop
from edge.model import conditions
from edge.status.rollout_status import ROLLBACK_PHASES, describe_switches
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.rollout import drain_status
from edge.tools.ctl.rollout.all_at_once import MAX_RESTARTS_BEFORE_FAILURE
from edge.tools.ctl.waiting.operation import Operation, Progress
from edge.util.text_utils import join_truncated


class HoldRows(Struct, frozen=True, kw_only=True):
    """The hub's view of the devices and of one deployment."""

    nodes: Sequence[NodeRow]
    status: Status | None
    rollout: RolloutRow | None = None
    """Needed only after a hold has ended."""


class HoldApplied(Operation[HoldRows], kw_only=True):
    """Waits until a site's devices have an order that begins or ends a hold, and have obeyed it.

    Other sites do not count. After a hold, the wait ends early if the site must wait for its turn,
    its update window or a busy application.
    """

    order: SiteStop
    unchanged: Container[tuple[str, int]]
    """Each replica's ID and revision before the order. One that stays so need not be healthy."""

    def progress(self, rows: HoldRows, _elapsed: float, /) -> Progress:
        order = self.order
        status = rows.status
        if status is None or status.held_sites.get(order.site, 0) != order.held_at:
            return Progress("superseded", f"cannot finish {self.subject}: it was changed meanwhile")
        replicas = sites.replicas_at(status.replicas, order.site)
        behind = self._unconfirmed(rows.nodes, replicas)
        if names := join_truncated(each.name for each in behind if each.reporting):
            return Progress("running", lines=[f"waiting for {names} to confirm {self.subject}"])
        result = self._check_replicas(status, replicas, rows.rollout)
        offline = {each.name for each in behind} | self._lost_while_updating(replicas)
        if result.state == "done" and (names := join_truncated(sorted(offline))):
            effect = f"{self.subject} is accepted, and applies when it reconnects"
            problem = f"{names} is offline, and cannot confirm; {effect}"
            return Progress("failed", problem, exit_code=ExitCode.TIMED_OUT)
        return result

    def _unconfirmed(
        self, nodes: Sequence[NodeRow], replicas: Sequence[ReplicaRow]
    ) -> list[NodeRow]:
        """Return the devices that lack the order, and run a replica or could take one over now."""
        order = self.order
        hosts = {row.node for row in replicas}
        stream = f"deployment/{order.name}"
        return [
            row
            for row in nodes
            if row.name in hosts
            or (row.site == order.site and row.reporting and stream in row.held)
            if row.state != "revoked" and row.held.get(order.stream, 0) < order.version
        ]

    def _lost_while_updating(self, replicas: Sequence[ReplicaRow]) -> set[str]:
        """Return the offline devices of the replicas that the order still had to update."""
        offline = (e for e in replicas if e.state == "unknown" and not conditions.is_stopped(e))
        return {
            row.node
            for row in offline
            if row.revision != row.wanted or (row.slot, row.revision) not in self.unchanged
        }

    def _check_replicas(
        self, status: Status, replicas: Sequence[ReplicaRow], rollout: RolloutRow | None
    ) -> Progress:
        order = self.order
        is_rolled_back = rollout is not None and rollout.phase in ROLLBACK_PHASES
        fleet_revision = rollout.fallback if rollout and is_rolled_back else status.version
        revision = order.held_at or fleet_revision
        unplaced = {each.slot for each in status.unplaced}
        online = [e for e in replicas if e.state != "unknown" and e.slot not in unplaced]
        pending = [row for row in online if not self._is_settled(row, revision)]
        failed = [
            f"{e.replica}: {e.reason or e.state}" for e in pending if _has_failed(e, revision)
        ]
        if pending and rollout and (is_rolled_back or rollout.phase == "done"):
            failed = failed or _switched_back(rollout, order.site, revision)
        if failed:
            advice = f"`edgectl rollout hold {order.name} --site {order.site} --to N` runs another"
            problem = f"revision {revision} failed at site {order.site}: {join_truncated(failed)}"
            return Progress("failed", f"{problem}; {advice}")
        if pending and rollout and self._is_delayed(rollout):
            watch = f"`edgectl rollout status {order.name}`"
            return Progress("done", notices=[f"site {order.site} updates later; see {watch}"])
        if not pending:
            return Progress("done")
        waits = describe_switches(each for each in status.switches if each.site == order.site)
        return Progress("running", lines=[*waits, *drain_status.format_replicas(pending)])

    def _is_settled(self, row: ReplicaRow, revision: int) -> bool:
        if not row.revision == row.wanted == revision:
            return False
        if conditions.is_stopped(row):
            return True
        return not _is_being_replaced(row) and (
            row.healthy or (row.slot, revision) in self.unchanged
        )

    def _is_delayed(self, rollout: RolloutRow) -> bool:
        own = [unit for unit in rollout.units if unit.site == self.order.site]
        is_halted = rollout.phase in {"paused", "promotable"}
        is_early = rollout.phase in {"rolling", "waiting"} and any(
            e.wave > rollout.wave for e in own
        )
        return is_halted or is_early or any(unit.waits_for for unit in own)

    @property
    def subject(self) -> str:
        action = "the hold" if self.order.held_at else "the end of the hold"
        return f"{action} of {self.order.name} at site {self.order.site}"


def is_changing(row: ReplicaRow) -> bool:
    """Return whether a replica is being replaced, or is starting and has yet to become healthy."""
    is_starting = row.state in {"pulling", "starting"} and not row.restarts
    return is_starting or _is_being_replaced(row)


def _is_being_replaced(row: ReplicaRow) -> bool:
    """Return whether a replica's old container still runs, whatever revision it reports."""
    return row.old_running or row.state == "stopping"


def _switched_back(rollout: RolloutRow, site: str, revision: int) -> list[str]:
    """Return the IDs of a site's replicas, if ``revision`` failed there and was rolled back."""
    own = (each for each in rollout.units if each.bad and each.site == site)
    return [each.slot for each in own if rollout.phase == "done" or 0 < each.wanted < revision]


def _has_failed(row: ReplicaRow, revision: int) -> bool:
    if row.wanted != revision:
        return False
    is_failing = row.state == "failed" or row.restarts >= MAX_RESTARTS_BEFORE_FAILURE
    is_rolled_back = conditions.find(row, conditions.ROLLED_BACK) is not None
    return is_rolled_back or (is_failing and row.revision == revision)
