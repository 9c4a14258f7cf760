"""Parses a function's MQTT trigger, such as ``mqtt://broker/press/+/done``.

The host is a service name that the function may call, or an address with a port.
"""

import re
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

DEFAULT_PORT = 1883
DEFAULT_TLS_PORT = 8883
SCHEME = "mqtt"
TLS_PREFIX = "mqtts://"
TOPIC_BYTES_MAX = 1024
_CREDENTIALS = re.compile(r"[^/]*//[^/]+@")
TRIGGER_URL_HINT = 'write "mqtt://broker/press/+/done"'


class MqttTriggerSource(NamedTuple):
    """An MQTT broker and the topic filter to subscribe to."""

    host: str
    port: int
    topic: str
    has_tls: bool = False

    @property
    def has_non_service_host(self) -> bool:
        """Return whether the host is an IP address or DNS name, not a service."""
        return "." in self.host or ":" in self.host


def parse_trigger_url(text: str) -> MqttTriggerSource:
    """Parse an ``mqtt://`` or ``mqtts://`` URL; raise ValueError with a message for users."""
    if _CREDENTIALS.match(text):  # checked first, because other errors quote the URL
        problem = "cannot use credentials in the URL, because the manifest is not secret"
        raise ValueError(f"{problem}; set `username` and `password_secret`, and {TRIGGER_URL_HINT}")
    has_tls = text.startswith(TLS_PREFIX)  # exactly the text that requires a newer schema
    try:
        parts = urlsplit(text)
        host = parts.hostname or ""
        port = parts.port or (DEFAULT_TLS_PORT if has_tls else DEFAULT_PORT)
    except ValueError as error:
        raise ValueError(f"cannot read {text!r}: {error}; {TRIGGER_URL_HINT}") from None
    if not (host and (has_tls or parts.scheme == SCHEME)):
        raise ValueError(f"cannot subscribe to {text!r}: {TRIGGER_URL_HINT}")
    if parts.query:
        raise ValueError(f"cannot use a query in the URL: {TRIGGER_URL_HINT}")
    topic = unquote(parts.path.removeprefix("/"))
    if parts.fragment or text.endswith("#"):  # a URL parser takes MQTT's wildcard for a fragment
        topic += f"#{unquote(parts.fragment)}"
    if problem := _filter_problem(topic):
        raise ValueError(f"cannot subscribe to {topic!r}: {problem}; {TRIGGER_URL_HINT}")
    return MqttTriggerSource(host, port, topic, has_tls)


def _filter_problem(topic: str) -> str:
    """Return why an MQTT topic filter is invalid, or ""."""
    if not topic or len(topic.encode()) > TOPIC_BYTES_MAX or "\0" in topic:
        return f"the topic must have 1 to {TOPIC_BYTES_MAX} bytes"
    levels = topic.split("/")
    if "#" in topic.removesuffix("#") or ("#" in topic and levels[-1] != "#"):
        return "the wildcard # must be the whole last level of the topic"
    if any("+" in each and each != "+" for each in levels):
        return "the wildcard + must be a whole level of the topic"
    return ""
