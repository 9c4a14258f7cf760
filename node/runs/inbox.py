"""The on-disk message queue of a function (a job that runs once per incoming message).

A message is durable once `put` returns, and stays until its run has finished. The last hundred
messages whose runs failed every retry are kept, so that operators can inspect and rerun them.
"""

from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.errors import StoreError
from edge.model import MESSAGE_MAX
from edge.util import files
from edge.util.units import KIB, MIB
from node.containers.replica import TriggerMessage
from node.runs.record import MAX_MESSAGE_NUMBER_DIGITS

MAX_QUEUED_MESSAGES, MAX_QUEUED_BYTES = 1_000, 16 * MIB
"""The limits on queued messages and bytes; beyond them, the sender must wait."""
MAX_FAILED_MESSAGES_KEPT = 100
FAILED_MESSAGES_FOLDER = "failed"
MAX_TOPIC_BYTES = 65_535
"""The longest topic that MQTT allows."""
MAX_REQUEST_HEAD_BYTES = 32 * KIB
"""The limit on the method, URL and headers of an HTTP request; nginx has the same default."""
REQUEST_PREFIX = "request-"
"""Marks the file with a message's HTTP request. Older releases ignore these files."""
SUBSCRIPTION_FILE = "subscription"


class QueuedMessage(Struct, frozen=True, kw_only=True):
    """One queued message that will trigger a run of a job."""

    number: int
    topic: str
    """The MQTT topic; "" for an HTTP request or a remote call."""
    payload: bytes
    """The message body. An oversized one is cut to one byte over the limit, to mark it."""
    request: bytes = b""
    """See `TriggerMessage.request`."""

    def to_trigger_message(self) -> TriggerMessage:
        return TriggerMessage(topic=self.topic, payload=self.payload, request=self.request)

    @property
    def is_too_large(self) -> bool:
        """Return whether the message exceeds the size limit for messages that trigger a job."""
        return len(self.payload) > MESSAGE_MAX


def queued_numbers(folder: Path) -> set[int]:
    """Return the sequence numbers of the messages in a queue's folder."""
    return {int(each.name) for each in folder.glob("[0-9]*") if each.name.isdecimal()}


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
        failed = {int(each.name) for each in self._failed.glob("[0-9]*")}
        self._last = max((after, *self._waiting, *failed))
        for path in folder.glob(f"{REQUEST_PREFIX}[0-9]*"):
            number = int(path.name.removeprefix(REQUEST_PREFIX))
            if number in self._waiting:
                self._waiting[number] += path.stat().st_size
            elif number not in failed:  # left by a power cut or an older release
                self._remove_request(number)

    @property
    def first(self) -> int:
        """Return the sequence number of the oldest queued message, or 0 if the queue is empty."""
        return next(iter(self._waiting), 0)

    @property
    def is_full(self) -> bool:
        """Return whether the queue accepts no more messages for now."""
        size = sum(self._waiting.values())
        return len(self._waiting) >= MAX_QUEUED_MESSAGES or size >= MAX_QUEUED_BYTES

    def subscribed_topic(self) -> str:
        """Return the MQTT topic filter that the broker's session has, or "" if unknown."""
        with suppress(StoreError):
            content = files.read(self._folder / SUBSCRIPTION_FILE, at_most=MAX_TOPIC_BYTES)
            return (content or b"").decode(errors="replace")
        return ""

    def mark_topic_subscribed(self, topic: str) -> None:
        """Record that the MQTT topic was subscribed, so reconnects resume the broker's session."""
        self.is_new = False
        if topic != self.subscribed_topic():
            with suppress(StoreError):  # the next connection tries again
                files.write(self._folder / SUBSCRIPTION_FILE, topic.encode())

    def is_message_too_large(self, number: int) -> bool:
        """Return whether a queued message exceeds the size limit."""
        may_be = self._waiting.get(number, 0) > MESSAGE_MAX
        message = self.read(number) if may_be else None
        return message is not None and message.is_too_large

    def put(self, topic: str, payload: bytes, request: bytes = b"") -> int:
        """Queue a message on disk and return its number; raise `StoreError` on failure."""
        if self.is_full:
            raise StoreError(f"cannot accept more messages: {len(self._waiting)} queued")
        number = self._last + 1
        content = topic.encode() + b"\n" + payload[: MESSAGE_MAX + 1]
        if request:  # first, so that no message is ever stored without its request
            files.write(self._request_path(number), request)
        else:
            self._remove_request(number)  # a failed write may have left one
        files.write(self._path(number), content)
        self._last = number
        self._waiting[number] = len(content) + len(request)
        return number

    def read(self, number: int) -> QueuedMessage | None:
        """Return the message with this sequence number, or None if it was deleted."""
        limit = MAX_TOPIC_BYTES + len("\n") + MESSAGE_MAX + 1
        for folder in (self._folder, self._failed):
            content = files.read(folder / _name(number), at_most=limit)
            if content is not None:
                topic, _, payload = content.partition(b"\n")
                text = topic.decode(errors="replace")
                head = files.read(self._request_path(number), at_most=MAX_REQUEST_HEAD_BYTES)
                return QueuedMessage(
                    number=number, topic=text, payload=payload, request=head or b""
                )
        return None

    def finish(self, number: int, *, is_done: bool) -> None:
        """Delete a finished message, or move it to ``failed/`` if its run failed."""
        if number not in self._waiting:
            return
        if is_done:
            files.remove(self._path(number))
            self._remove_request(number)
        else:
            files.make_folder(self._failed)
            self._path(number).replace(self._failed / _name(number))
            old = sorted(self._failed.glob("[0-9]*"))[:-MAX_FAILED_MESSAGES_KEPT]
            for each in old:
                each.unlink(missing_ok=True)
                self._remove_request(int(each.name))
        del self._waiting[number]

    def _path(self, number: int) -> Path:
        return self._folder / _name(number)

    def _request_path(self, number: int) -> Path:
        return self._folder / f"{REQUEST_PREFIX}{_name(number)}"

    def _remove_request(self, number: int) -> None:
        with suppress(OSError):
            self._request_path(number).unlink()


def _name(number: int) -> str:
    return f"{number:0{MAX_MESSAGE_NUMBER_DIGITS}}"
