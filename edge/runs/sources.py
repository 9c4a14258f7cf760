"""Where a function's messages come from: ``mqtt://broker/press/+/done``.

The host is a workload that the function may call by name, or an address with a port.
"""

from typing import NamedTuple
from urllib.parse import unquote, urlsplit

PORT = 1883
SCHEME = "mqtt"
TOPIC_MAX = 1024
EXAMPLE = 'write "mqtt://broker/press/+/done"'


class MessageSource(NamedTuple):
    """A broker, and what is subscribed to there."""

    host: str
    port: int
    topic: str

    @property
    def is_address(self) -> bool:
        """Return whether the host may be an address, or a name of the network's."""
        return "." in self.host or ":" in self.host


def read(text: str) -> MessageSource:
    """Return what a source means; raise ValueError with a sentence."""
    try:
        parts = urlsplit(text)
        host, port = parts.hostname or "", parts.port or PORT
    except ValueError as error:
        raise ValueError(f"cannot read {text!r}: {error}; {EXAMPLE}") from None
    if parts.scheme != SCHEME or not host:
        raise ValueError(f"cannot listen to {text!r}: {EXAMPLE}")
    if parts.username or parts.password or parts.query:
        problem = "cannot log in there: who runs here needs no password"
        raise ValueError(f"{problem}; {EXAMPLE}")
    topic = unquote(parts.path.removeprefix("/"))
    if parts.fragment or text.endswith("#"):  # no URL knows MQTT's wildcard
        topic += f"#{unquote(parts.fragment)}"
    if problem := _problem(topic):
        raise ValueError(f"cannot subscribe to {topic!r}: {problem}; {EXAMPLE}")
    return MessageSource(host, port, topic)


def _problem(topic: str) -> str:
    """Return what MQTT forbids in a filter, "" for nothing."""
    if not topic or len(topic.encode()) > TOPIC_MAX or "\0" in topic:
        return f"it has to have 1 to {TOPIC_MAX} bytes"
    levels = topic.split("/")
    if any("#" in each for each in levels[:-1]) or levels[-1] not in {
        "#",
        levels[-1].replace("#", ""),
    }:
        return "# stands alone, at the end"
    if any("+" in each and each != "+" for each in levels):
        return "+ stands for a whole level"
    return ""
