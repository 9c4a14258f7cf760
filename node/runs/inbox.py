"""The on-disk message queue of a function (a job that runs once per incoming message).

A message is durable once `put` returns, and stays until its run has finished. The last hundred
messages whose runs failed every retry are kept, so that operators can inspect and rerun them.
"""

from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge import files
from edge.errors import StoreError
from edge.model import MESSAGE_MAX
from edge.units import MIB
from node.runs.record import MAX_MESSAGE_NUMBER_DIGITS

MAX_QUEUED_MESSAGES, MAX_QUEUED_BYTES = 1_000, 16 * MIB
"""The limits on queued messages and bytes; beyond them, the sender must wait."""
MAX_FAILED_MESSAGES_KEPT = 100
FAILED_MESSAGES_FOLDER = "failed"
MAX_TOPIC_BYTES = 65_535
"""The longest topic that MQTT allows."""


class QueuedMessage(Struct, frozen=True, kw_only=True):
    """One queued message that will trigger a run of a job."""

    number: int
    topic: str
    """The MQTT topic; "" for an HTTP request or a remote call."""
    payload: bytes
    """The message body. An oversized one is cut to one byte over the limit, to mark it."""

    @property
    def is_too_large(self) -> bool:
        """Return whether the message exceeds the size limit for messages that trigger a job."""
        return len(self.payload) > MESSAGE_MAX


class FunctionInbox:
    """The queue of messages that trigger one job (a function), oldest first."""

    def __init__(self, folder: Path, *, after: int = 0) -> None:
        """Load the queue; message numbers up to ``after`` were already used."""
        self._folder = folder
        self._failed = folder / FAILED_MESSAGES_FOLDER
        self.is_new = not folder.exists()
        """True until the function first subscribes to its MQTT topic after being deployed."""
        files.remove_temporary_files(folder)
        names = (each.name for each in folder.glob("[0-9]*"))
        self._waiting = {int(e): (folder / e).stat().st_size for e in sorted(names)}
        failed = (int(each.name) for each in self._failed.glob("[0-9]*"))
        self._last = max((after, *self._waiting, *failed))

    @property
    def first(self) -> int:
        """Return the sequence number of the oldest queued message, or 0 if the queue is empty."""
        return next(iter(self._waiting), 0)

    @property
    def is_full(self) -> bool:
        """Return whether the queue accepts no more messages for now."""
        size = sum(self._waiting.values())
        return len(self._waiting) >= MAX_QUEUED_MESSAGES or size >= MAX_QUEUED_BYTES

    def mark_topic_subscribed(self) -> None:
        """Record that the MQTT topic was subscribed, so reconnects resume the broker's session."""
        self.is_new = False
        with suppress(OSError):  # otherwise the first message creates it
            files.make_folder(self._folder)

    def is_message_too_large(self, number: int) -> bool:
        """Return whether a queued message exceeds the size limit."""
        may_be = self._waiting.get(number, 0) > MESSAGE_MAX
        message = self.read(number) if may_be else None
        return message is not None and message.is_too_large

    def put(self, topic: str, payload: bytes) -> int:
        """Queue a message on disk and return its number; raise `StoreError` on failure."""
        if self.is_full:
            raise StoreError(f"cannot accept more messages: {len(self._waiting)} queued")
        number = self._last + 1
        content = topic.encode() + b"\n" + payload[: MESSAGE_MAX + 1]
        files.write(self._path(number), content)
        self._last = number
        self._waiting[number] = len(content)
        return number

    def read(self, number: int) -> QueuedMessage | None:
        """Return the message with this sequence number, or None if it was deleted."""
        limit = MAX_TOPIC_BYTES + len("\n") + MESSAGE_MAX + 1
        for folder in (self._folder, self._failed):
            content = files.read(folder / _name(number), at_most=limit)
            if content is not None:
                topic, _, payload = content.partition(b"\n")
                text = topic.decode(errors="replace")
                return QueuedMessage(number=number, topic=text, payload=payload)
        return None

    def finish(self, number: int, *, is_done: bool) -> None:
        """Delete a finished message, or move it to ``failed/`` if its run failed."""
        if number not in self._waiting:
            return
        if is_done:
            files.remove(self._path(number))
        else:
            files.make_folder(self._failed)
            self._path(number).replace(self._failed / _name(number))
            old = sorted(self._failed.glob("[0-9]*"))[:-MAX_FAILED_MESSAGES_KEPT]
            for each in old:
                each.unlink(missing_ok=True)
        del self._waiting[number]

    def _path(self, number: int) -> Path:
        return self._folder / _name(number)


def _name(number: int) -> str:
    return f"{number:0{MAX_MESSAGE_NUMBER_DIGITS}}"
