"""Check device state during a simulation: versions never go back, memory is bounded.

`edge.tools.sim.results.invariants` checks the containers that ran, after the simulation.
"""

from dataclasses import dataclass, field
from itertools import pairwise

from edge.documents import Deployment, SiteStop
from edge.names import deployment_of, workload_of
from edge.placement import slot_kinds
from edge.tools.sim.device.daemon import SimDaemon
from edge.tools.sim.device.node import SimDevice
from edge.util import decoding
from node.device.journal import MAX_EVENTS
from node.failover import owners
from node.failover.state_store import STATE_FILE

MAX_STORED_DOCUMENTS = 200
"""The most signed documents that a simulated device may store before it counts as a leak."""
MAX_PENDING_GOSSIP_PINGS = 400
"""The most unanswered gossip pings that a device may track before it counts as a leak."""
GOSSIP_ENTRIES_MAX = 64
"""The most gossip entries that may be stored about one device before it counts as a leak."""


@dataclass(slots=True)
class InvariantMonitor:
    """Checks that devices' document versions and takeover counters never decrease.

    It remembers the highest values seen, and collects the violations.
    """

    signed: dict[tuple[str, int], Deployment] = field(default_factory=dict)
    """Every deployment that was ever signed."""
    counts: dict[tuple[str, str], int] = field(default_factory=dict)
    """(Deployment, workload) → the highest count that `edgectl scale` has ever signed."""
    violations: list[str] = field(default_factory=list)
    _counters: dict[str, dict[str, tuple[int, ...]]] = field(default_factory=dict)
    _terms: dict[str, dict[str, int]] = field(default_factory=dict)

    def record_counts(self, order: SiteStop) -> None:
        for workload, count in order.counts.items():
            key = (order.name, workload)
            self.counts[key] = max(count, self.counts.get(key, 0))

    def on_disk_restored(self, node: SimDevice) -> None:
        """Forget a device's highest versions, as a restored backup may have older ones."""
        self._counters.pop(node.name, None)
        self._terms.pop(node.name, None)

    def check_device_invariants(self, node: SimDevice) -> None:
        """Record a violation if a device's versions fell or its state grew too large."""
        if node.daemon is None:
            return
        self._check_versions(node, node.daemon)
        self._check_terms(node)
        self._check_sizes(node, node.daemon)

    def _check_versions(self, node: SimDevice, daemon: SimDaemon) -> None:
        seen = self._counters.setdefault(node.name, {})
        for stream, head in daemon.agent.ledger.heads.items():
            before = seen.get(stream)
            if before is not None and head.counter < before:
                self._report(node, f"the version of {stream} fell from {before} to {head.counter}")
            seen[stream] = head.counter

    def _check_terms(self, node: SimDevice) -> None:
        """Check that the takeover counters (terms) stored on a device never decrease.

        They are read from the disk, because they are written there before anything acts on them.
        """
        saved = _decode_state(node.disk.read_file(STATE_FILE.name))
        seen = self._terms.setdefault(node.name, {})
        for slot, owner in saved.owners.items():
            dropped = range(owner.term + 1, seen.get(slot, 0) + 1)
            if dropped and not (self._was_removed(slot) or self._is_unleased(node, slot, dropped)):
                self._report(node, f"the failover count of replica {slot} fell to {owner.term}")
            seen[slot] = owner.term

    def _is_unleased(self, node: SimDevice, slot: str, terms: range) -> bool:
        """Return whether a ``strict`` replica never ran with a lease in any of these terms.

        A device may then lower its stored term below them, without violating an invariant.
        """
        runs = [each for each in node.environment.container_runs if each.slot == slot]
        revisions = (v for k, v in self.signed.items() if k[0] == deployment_of(slot))
        workloads = (w for each in revisions for w in each.workloads if w.name == workload_of(slot))
        is_strict = any(each.failover == "strict" for each in workloads)
        return is_strict and not any(each.is_strict and each.term in terms for each in runs)

    def _was_removed(self, slot: str) -> bool:
        """Return whether a revision has dropped a replica, which makes devices forget its term."""
        own = {k[1]: v.workloads for k, v in self.signed.items() if k[0] == deployment_of(slot)}
        present = [
            any(slot_kinds.workload_has_replica(each, slot) for each in own.get(number, ()))
            for number in range(max(own, default=0) + 1)  # a deletion has a number, too
        ]
        return (True, False) in pairwise(present)

    def _check_sizes(self, node: SimDevice, daemon: SimDaemon) -> None:
        membership = daemon.mesh.membership
        entries = map(membership.gossip.entries_of_device, membership.neighbours)
        counts = (len(tuple(each)) for each in entries)
        sizes = {
            "streams": (len(node.disk.content.envelopes), MAX_STORED_DOCUMENTS),
            "pending pings": (len(membership.prober.pending), MAX_PENDING_GOSSIP_PINGS),
            "gossip entries": (max(counts, default=0), GOSSIP_ENTRIES_MAX),
            "events": (len(daemon.agent.journal.events), MAX_EVENTS),
        }
        for name, (size, limit) in sizes.items():
            if size > limit:
                self._report(node, f"the device has {size} {name}, but the limit is {limit}")

    def _report(self, node: SimDevice, text: str) -> None:
        now = node.environment.kernel.now
        self.violations.append(f"{node.name} at {now:.3f} s: {text}")


def _decode_state(content: bytes) -> owners.SavedFailoverState:
    return decoding.try_decode(content, STATE_FILE.shape) or owners.SavedFailoverState()
