"""Messages that wait for a function: on disk, each until its run is over.

Whoever sent one may forget it when `put` returns. What failed for good is kept aside,
the last hundred, for people who look why and run it once more.
"""

from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge import files
from edge.errors import StoreError
from edge.model import MESSAGE_MAX
from node.runs.record import NUMBER_DIGITS

WAITING_MAX, BYTES_MAX = 1_000, 16 * 1024 * 1024
"""Messages, and bytes of all, that wait; then the sender keeps the others."""
FAILED_MAX = 100
FAILED = "failed"
TOPIC_MAX = 65_535
"""Bytes, as MQTT has it."""


class Letter(Struct, frozen=True, kw_only=True):
    """One message."""

    number: int
    topic: str
    """"" for one that came over HTTP, or with a call."""
    payload: bytes
    """Of one that is too large: its beginning, one byte more than is allowed."""

    @property
    def is_too_large(self) -> bool:
        """Return whether no function gets it."""
        return len(self.payload) > MESSAGE_MAX


class Inbox:
    """The messages of one function, oldest first."""

    def __init__(self, folder: Path, *, after: int = 0) -> None:
        """Take up what is there; numbers up to ``after`` had their runs already."""
        self._folder = folder
        self._failed = folder / FAILED
        self.is_new = not folder.exists()
        """Whether nobody has listened for it yet, since its function was deployed."""
        files.sweep(folder)
        names = (each.name for each in folder.glob("[0-9]*"))
        self._waiting = {int(e): (folder / e).stat().st_size for e in sorted(names)}
        failed = (int(each.name) for each in self._failed.glob("[0-9]*"))
        self._last = max((after, *self._waiting, *failed))

    @property
    def first(self) -> int:
        """Return the number of the message that is next, 0 for none."""
        return next(iter(self._waiting), 0)

    @property
    def is_full(self) -> bool:
        """Return whether no more is taken in for now."""
        size = sum(self._waiting.values())
        return len(self._waiting) >= WAITING_MAX or size >= BYTES_MAX

    def open(self) -> None:
        """Remember that somebody listens: what a broker keeps from now on is ours."""
        self.is_new = False
        with suppress(OSError):  # then the first message makes it
            files.make_folder(self._folder)

    def is_too_large(self, number: int) -> bool:
        """Return whether a message that waits is one that no function gets."""
        may_be = self._waiting.get(number, 0) > MESSAGE_MAX
        letter = self.read(number) if may_be else None
        return letter is not None and letter.is_too_large

    def put(self, topic: str, payload: bytes) -> int:
        """Keep a message and return its number; raise `StoreError`."""
        if self.is_full:
            raise StoreError(f"cannot take more messages: {len(self._waiting)} wait")
        number = self._last + 1
        content = topic.encode() + b"\n" + payload[: MESSAGE_MAX + 1]
        files.write(self._path(number), content)
        self._last = number
        self._waiting[number] = len(content)
        return number

    def read(self, number: int) -> Letter | None:
        """Return a message, None for one that is gone."""
        most = TOPIC_MAX + len("\n") + MESSAGE_MAX + 1
        for folder in (self._folder, self._failed):
            content = files.read(folder / _name(number), at_most=most)
            if content is not None:
                topic, _, payload = content.partition(b"\n")
                found = topic.decode(errors="replace")
                return Letter(number=number, topic=found, payload=payload)
        return None

    def close(self, number: int, *, is_done: bool) -> None:
        """Remove a message whose run is over, or keep it aside if that failed."""
        if number not in self._waiting:
            return
        if is_done:
            files.remove(self._path(number))
        else:
            files.make_folder(self._failed)
            self._path(number).replace(self._failed / _name(number))
            old = sorted(self._failed.glob("[0-9]*"))[:-FAILED_MAX]
            for each in old:
                each.unlink(missing_ok=True)
        del self._waiting[number]

    def _path(self, number: int) -> Path:
        return self._folder / _name(number)


def _name(number: int) -> str:
    return f"{number:0{NUMBER_DIGITS}}"
