"""A hub that was restored from an old backup: what it lost, and who hands it in again.

Whatever a device lists and the hub does not have, or has older, the hub lost: it
commits before it publishes. Until it is back, deciding would build on what is out of
date, and number anew what was numbered already. So the hub asks, and signs nothing.

- At most `ASKED_MAX` devices are asked for a stream: ten thousand hold the trust.
- What comes is judged like everything else. What is refused is not asked for again.
- The pause ends a moment after all of it came, or when its time is over. A device that
  was there and did not hand in what it listed is not believed in this for a while:
  nobody pauses a hub by inventing documents.

A machine: times are seconds since the epoch, given by the caller.
"""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Assignment, Report, kinds
from edge.legible import few
from edge.model import Held
from edge.mqtt.messages import Question
from edge.names import NodeName, Slot
from hub.fleet.envelopes import Shelf
from hub.placement.assignments import Holding
from hub.store.strangers import Strangers

ASK_FOR = 60.0
"""Seconds a device has to hand in what it listed; a slow uplink takes half of it."""
CALM_FOR = 10.0
"""Seconds after the last that came or was missed: the devices come back one by one,
and each may hold what the one before did not."""
DOUBT_FOR = 3600.0
"""Seconds in which a device that handed in nothing cannot pause the hub again."""
ASKED_MAX = 3
"""Devices asked for one stream; a second one covers for the first."""
STREAMS_MAX = 256
"""Streams named in one message; the next ones follow when these came."""
WISHES_MAX = 20_000


class Wish(Struct, frozen=True, kw_only=True):
    """A document the hub lost, and who is asked for it."""

    held: Held
    devices: tuple[str, ...]
    until: float


class Given(Struct, frozen=True, kw_only=True):
    """What became of wishes whose time is over."""

    streams: tuple[str, ...] = ()
    """Never handed in."""
    doubted: tuple[str, ...] = ()
    """Devices that were there and handed in nothing."""


class Recovery(Struct, kw_only=True):
    """What is asked for; the hub signs nothing while `is_asking`."""

    wishes: dict[str, Wish] = field(default_factory=dict)
    """By stream."""
    refused: dict[str, Held] = field(default_factory=dict)
    """Stream → what was handed in and does not count."""
    doubted: dict[str, float] = field(default_factory=dict)
    """Device id → until when it is not believed to hold what we lost."""

    calm_at: float = 0.0
    """When enough devices were heard to go on, 0.0 while nothing is lost."""
    strangers: Strangers = field(default_factory=Strangers)
    """Devices that were forgotten themselves."""
    starts: dict[str, int] = field(default_factory=dict)
    """Device with a restored disk → the start of its daemon that it has forgotten."""

    @property
    def is_asking(self) -> bool:
        """Return whether something is asked for, or was a moment ago."""
        return bool(self.wishes or self.strangers.waiting or self.calm_at)

    @property
    def devices(self) -> tuple[str, ...]:
        """Return who is asked for something."""
        named = {device for each in self.wishes.values() for device in each.devices}
        return tuple(sorted(named))

    @property
    def said(self) -> str:
        """Return what is waited for, in words; "" for nothing."""
        streams = kinds.in_order(self.wishes)
        streams += [f"who {node} is" for node in sorted(self.strangers.waiting)]
        if not streams:
            return "what more devices may hold" if self.is_asking else ""
        return few(streams)

    def asked(self, device: str) -> tuple[str, ...]:
        """Return the streams a device is asked for now, in the order of judging."""
        found = (s for s, each in self.wishes.items() if device in each.devices)
        return tuple(kinds.in_order(found)[:STREAMS_MAX])

    def hear(self, shelf: Shelf, report: Report, now: float) -> bool:
        """Ask for what a report lists and we do not have; return whether we do."""
        if now < self.doubted.get(report.device, 0.0):
            return False
        lost = [each for each in report.held if self._is_lost(shelf, each)]
        for each in lost:
            self._ask(each, report.device, now)
            self.calm_at = now + CALM_FOR
        return bool(lost)

    def take(self, shelf: Shelf, device: str, numbers: Mapping[str, int]) -> None:
        """Note the newest handed in of each stream: what is lost still counts not."""
        for stream, number in numbers.items():
            wish = self.wishes.get(stream)
            kept = shelf.get(stream)
            # Ours of a higher term has taken its place there, with a lower number.
            is_replaced = kept and len(kept.counter) > 1 and number == kept.counter[-1]
            is_it = wish and (is_replaced or number >= wish.held.version)
            if (
                wish
                and is_it
                and device in wish.devices
                and self._is_lost(shelf, wish.held)
            ):
                self.refused[stream] = wish.held
        self._forget_found(shelf)

    def extend(self, device: str, now: float) -> None:
        """Give a device that hands in what counts time for the rest."""
        for stream, wish in self.wishes.items():
            if device in wish.devices:
                self.wishes[stream] = replace(wish, until=now + ASK_FOR)

    def settle(self, shelf: Shelf, present: Iterable[str], now: float) -> Given:
        """Drop what came, and what nobody handed in; ``present`` devices are doubted.

        A device that is away could not; when it is back, its report asks anew.
        """
        self._forget_found(shelf)
        if now >= self.calm_at:
            self.calm_at = 0.0
        over = {s: each for s, each in self.wishes.items() if now >= each.until}
        asked = {device for each in over.values() for device in each.devices}
        doubted = sorted(asked & set(present))
        self.doubted.update(dict.fromkeys(doubted, now + DOUBT_FOR))
        for stream in over:
            del self.wishes[stream]
        return Given(streams=tuple(kinds.in_order(over)), doubted=tuple(doubted))

    def _ask(self, held: Held, device: str, now: float) -> None:
        wish = self.wishes.get(held.stream)
        if wish is None or held.version > wish.held.version:
            if wish is None and len(self.wishes) >= WISHES_MAX:
                return
            fresh = Wish(held=held, devices=(device,), until=now + ASK_FOR)
            self.wishes[held.stream] = fresh
        elif held == wish.held and len(wish.devices) < ASKED_MAX:
            devices = tuple(sorted({*wish.devices, device}))
            self.wishes[held.stream] = replace(wish, devices=devices)

    def _forget_found(self, shelf: Shelf) -> None:
        for stream, wish in list(self.wishes.items()):
            if not self._is_lost(shelf, wish.held):
                del self.wishes[stream]

    def _is_lost(self, shelf: Shelf, held: Held) -> bool:
        if held.stream.partition("/")[0] not in kinds.KINDS:
            return False
        refused = self.refused.get(held.stream)
        if refused is not None and held.version <= refused.version:
            return False
        kept = shelf.get(held.stream)
        return kept is None or held.version > kept.counter[-1]


def question(streams: tuple[str, ...], behind: int = 0) -> bytes:
    """Return what is published at a device's ``wanted``; b"" when nothing is asked.

    ``behind`` is the start that a device with a restored disk has to go on behind.
    """
    if not streams and not behind:
        return b""
    return msgspec.json.encode(Question(streams=streams, behind=behind))


def holdings(
    assignments: Iterable[Assignment], known: Mapping[Slot, Holding]
) -> dict[Slot, Holding]:
    """Return who has slots by assignments that came back, where that is news."""
    found: dict[Slot, Holding] = {}
    for each in assignments:
        for place in each.replicas:
            slot = Slot(place.slot)
            before = found.get(slot) or known.get(slot)
            if "@" in slot or (before and before.term >= place.term):
                continue
            found[slot] = Holding(node=NodeName(each.node), term=place.term)
    return found


def behind(shelf: Shelf, report: Report) -> tuple[str, ...]:
    """Return streams of which the device holds something newer than the hub, or else.

    It means that the hub lost documents; devices hold theirs.
    """
    return tuple(sorted(each.stream for each in report.held if _is_beyond(shelf, each)))


def _is_beyond(shelf: Shelf, held: Held) -> bool:
    kept = shelf.get(held.stream)
    if kept is None or len(kept.counter) > 1:
        return kept is None  # the hub's own documents are compared by whole counters
    if held.version == kept.counter[0]:
        return held.digest != kept.digest
    return held.version > kept.counter[0]
