"""The events that the MQTT client emits, and the outcome of a publish.

They are separate from `edge.mqtt.client`, so that pure code and fakes can use them
without loading paho (4.6 MiB).
"""

from enum import Enum

from msgspec import Struct

from edge.errors import ProxyError

MQTT5_REQUIRED_MESSAGE = (
    "the broker speaks MQTT 3.1.1 only, and Tutti needs MQTT 5: "
    "use Mosquitto 2, ejabberd, EMQX, VerneMQ or HiveMQ"
)


class Connected(Struct, frozen=True, kw_only=True):
    """The broker accepted the connection; subscriptions are being sent."""

    session_present: bool


class Disconnected(Struct, frozen=True, kw_only=True):
    """The MQTT connection ended, or a connection attempt failed for a new reason."""

    reason: str
    is_refusal: bool = False
    """Whether a certificate or the broker's access rules caused the failure.

    A retry alone will then not help. False if the broker did not respond.
    """
    lacks_mqtt5: bool = False
    """Whether the broker rejected the protocol version."""
    is_unanswered: bool = False
    """Whether the connection ended without an answer to CONNECT."""
    is_client_id_refused: bool = False
    is_unreachable: bool = False
    """Whether the attempt failed before a connection was open."""
    proxy_error: ProxyError | None = None
    """The error, if the HTTP proxy caused the failure."""
    idle_for: float = 0.0
    """Seconds of silence before a connection through an HTTP proxy was lost, up to the keepalive.

    It is 0 if the connection had survived such a silence before.
    """


class MqttMessage(Struct, frozen=True, kw_only=True):
    """A received MQTT message; ``retain`` is set if it was a retained one."""

    topic: str
    payload: bytes
    retain: bool


MqttEvent = Connected | Disconnected | MqttMessage


class PublishResult(Enum):
    """The outcome of a publish or a subscription; only `ACCEPTED` is truthy."""

    ACCEPTED = "accepted"
    """The broker acknowledged the message (QoS 1), or it was written to the socket (QoS 0)."""
    OFFLINE = "offline"
    """Delivery is unconfirmed: keep the message and publish it again."""
    REFUSED = "refused"
    """The broker will never accept the message: it is too large, or not permitted."""

    def __bool__(self) -> bool:
        return self is PublishResult.ACCEPTED
