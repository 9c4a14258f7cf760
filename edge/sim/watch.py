"""Check device state during a simulation: versions never go back, memory is bounded.

`edge.sim.results.invariants` checks the containers that ran, after the simulation.
"""

from dataclasses import dataclass, field

from edge.documents import Deployment
from edge.errors import WireError
from edge.sim.device.node import Node
from node.device.journal import KEPT
from node.failover import owners
from node.failover.saved import MEMORY

STREAMS_MAX = 200
"""Limit on the documents on one disk, for a fleet this small."""
QUESTIONS_MAX = 400
"""Limit on the pings that await a reply: a few seconds' worth."""
RUMOURS_MAX = 64
"""Limit per device, which gossips its slots, its heartbeat and its departure."""


@dataclass(slots=True)
class Watch:
    """Remembers the highest versions and terms seen, and collects violations."""

    signed: dict[tuple[str, int], Deployment] = field(default_factory=dict)
    """Every deployment that was ever signed."""
    broken: list[str] = field(default_factory=list)
    _counters: dict[str, dict[str, tuple[int, ...]]] = field(default_factory=dict)
    _terms: dict[str, dict[str, int]] = field(default_factory=dict)

    def restored(self, node: Node) -> None:
        """Reset a device's history: with an old disk, its versions may go back."""
        self._counters.pop(node.name, None)
        self._terms.pop(node.name, None)

    def started(self, node: Node) -> None:
        """Check a daemon that has just loaded its disk."""
        self.look(node)

    def look(self, node: Node) -> None:
        """Compare a device's state with its earlier state."""
        if node.daemon is None:
            return
        self._check_versions(node)
        self._check_terms(node)
        self._check_sizes(node)

    def _check_versions(self, node: Node) -> None:
        assert node.daemon is not None  # noqa: S101 - checked by the caller
        seen = self._counters.setdefault(node.name, {})
        for stream, head in node.daemon.agent.ledger.heads.items():
            before = seen.get(stream)
            if before is not None and head.counter < before:
                self._report(
                    node, f"{stream} went back from {before} to {head.counter}"
                )
            seen[stream] = head.counter

    def _check_terms(self, node: Node) -> None:
        """Check the terms on the disk, where they are before anything acts on them."""
        content = node.disk.file(MEMORY)
        saved = _read(content)
        seen = self._terms.setdefault(node.name, {})
        for slot, owner in saved.owners.items():
            if owner.term < seen.get(slot, 0):
                self._report(node, f"the term of {slot} went back to {owner.term}")
            seen[slot] = owner.term

    def _check_sizes(self, node: Node) -> None:
        assert node.daemon is not None  # noqa: S101 - checked by the caller
        membership = node.daemon.mesh.machine
        entries = max(
            (len(tuple(membership.rumours.of(d))) for d in membership.neighbours),
            default=0,
        )
        sizes = {
            "streams": (len(node.disk.content.envelopes), STREAMS_MAX),
            "pending pings": (len(membership.probing.questions), QUESTIONS_MAX),
            "gossip entries": (entries, RUMOURS_MAX),
            "events": (len(node.daemon.agent.journal.events), KEPT),
        }
        for name, (size, limit) in sizes.items():
            if size > limit:
                self._report(node, f"{size} {name}, but the limit is {limit}")

    def _report(self, node: Node, text: str) -> None:
        now = node.around.kernel.now
        self.broken.append(f"{node.name} at {now:.3f} s: {text}")


def _read(content: bytes) -> owners.Saved:
    try:
        return owners.decode(content) if content else owners.Saved()
    except WireError:
        return owners.Saved()
