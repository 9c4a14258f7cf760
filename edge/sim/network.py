"""A simulated network with loss, delay, jitter, and one-way or two-way partitions.

Its hosts are the devices, `HUB` and `BROKER`. A datagram is lost or delayed, and jitter
reorders datagrams. A TCP stream, which MQTT uses, loses nothing while it is connected:
lost segments are retransmitted and arrive late.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import permutations
from random import Random

HUB, BROKER = "hub", "broker"
Pair = tuple[str, str]

RETRANSMIT = 0.25
"""Seconds before TCP resends a lost segment. It doubles with each attempt."""
TRIES = 6
"""After this many losses of one segment, the stream is effectively cut."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Weather:
    """Packet loss, delay and jitter, which apply to all links alike."""

    loss: float = 0.0
    """The fraction of datagrams that are lost: 0.2 is 20 %."""
    delay: float = 0.0004
    """One-way delay in seconds. The default is that of a LAN."""
    jitter: float = 0.0004
    """Maximum extra delay in seconds, drawn uniformly. Large values reorder."""


CLEAN = Weather()


@dataclass(slots=True)
class Network:
    """Decides whether a packet arrives, and after what delay."""

    rng: Random
    weather: Weather = CLEAN
    cuts: Counter[Pair] = field(default_factory=Counter)
    """The number of faults that cut each link. It works again when all are healed."""
    sent: Counter[str] = field(default_factory=Counter)
    """Datagram bytes sent, by host."""

    def cut(self, pairs: Iterable[Pair]) -> None:
        """Cut these directed links."""
        for pair in pairs:
            self.cuts[pair] += 1

    def heal(self, pairs: Iterable[Pair]) -> None:
        """Undo one earlier `cut` of the same links."""
        for pair in pairs:
            self.cuts[pair] -= 1
            if self.cuts[pair] <= 0:
                del self.cuts[pair]

    def is_open(self, source: str, target: str) -> bool:
        """Return whether packets can get from ``source`` to ``target``."""
        return (source, target) not in self.cuts

    def is_joined(self, one: str, other: str) -> bool:
        """Return whether packets pass in both directions."""
        return self.is_open(one, other) and self.is_open(other, one)

    def datagram(self, source: str, target: str, size: int) -> float | None:
        """Return a datagram's delay in seconds, or None if it is lost."""
        self.sent[source] += size
        if self.cuts and (source, target) in self.cuts:
            return None
        quality = self.weather
        if quality.loss and self.rng.random() < quality.loss:
            return None
        return quality.delay + self.rng.random() * quality.jitter

    def segment(self, source: str, target: str) -> float | None:
        """Return a TCP segment's delay in seconds, or None if the link is cut."""
        if not self.is_joined(source, target):
            return None
        waited = 0.0
        for attempt in range(TRIES):
            if self.rng.random() >= self.weather.loss:
                delay = self.weather.delay + self.rng.random() * self.weather.jitter
                return waited + delay
            waited += RETRANSMIT * 2**attempt
        return waited


def both(pairs: Iterable[Pair]) -> tuple[Pair, ...]:
    return tuple(sorted({p for a, b in pairs for p in ((a, b), (b, a))}))


def around(host: str, others: Iterable[str]) -> tuple[Pair, ...]:
    """Return the links between one host and all others, in both directions."""
    return both((host, each) for each in others if each != host)


def split(*groups: Iterable[str]) -> tuple[Pair, ...]:
    """Return the links between the groups, but not those within a group."""
    sides = [tuple(group) for group in groups]
    return tuple(
        sorted(
            (a, b) for one, other in permutations(sides, 2) for a in one for b in other
        )
    )


def halves(nodes: list[str], rng: Random) -> tuple[Pair, ...]:
    """Return the links to cut to split the devices into two random halves."""
    shuffled = rng.sample(nodes, len(nodes))
    middle = (len(nodes) + rng.randrange(2)) // 2 or 1
    return split(shuffled[:middle], shuffled[middle:])


def ring(nodes: list[str], rng: Random) -> tuple[Pair, ...]:
    """Return the links to cut so that each device reaches only two neighbours."""
    shuffled = rng.sample(nodes, len(nodes))
    following = zip(shuffled, [*shuffled[1:], shuffled[0]], strict=True)
    ring_links = set(both(following))
    return tuple(each for each in _all_links(nodes) if each not in ring_links)


def bridge(nodes: list[str], rng: Random) -> tuple[Pair, ...]:
    """Return the links to cut so that only one device reaches both halves."""
    shuffled = rng.sample(nodes, len(nodes))
    middle = len(nodes) // 2
    return split(shuffled[1 : middle + 1], shuffled[middle + 1 :])


def star(nodes: list[str], rng: Random) -> tuple[Pair, ...]:
    """Return the links to cut so that only those of one central device remain."""
    centre = rng.choice(nodes)
    return tuple(each for each in _all_links(nodes) if centre not in each)


SHAPES = {"halves": halves, "ring": ring, "bridge": bridge, "star": star}


def _all_links(nodes: list[str]) -> Iterator[Pair]:
    return permutations(sorted(nodes), 2)
