"""Topic permissions for external brokers, independent of any product's format.

They match the ACL of the built-in Mosquitto, except for Home Assistant's status topic.
"""

from msgspec import Struct

from edge import topics
from edge.names import HUB_IDENTITY, FleetName
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from hub.broker.mosquitto_config import (
    DASHBOARD_READ_TOPICS,
    DEVICE_READ_TOPICS,
    DEVICE_WRITE_TOPICS,
)

USERNAME_PLACEHOLDER = "%u"
"""Stands for the client's user name in a topic."""
HOME_ASSISTANT_STATUS = f"{topics.HOME_ASSISTANT}/status"
"""Home Assistant's last will. Some brokers refuse the login of a client that may not send it."""


class ExternalBroker(Struct, frozen=True, kw_only=True):
    """An external broker: its fleet, the folder with its files, and its port."""

    fleet: FleetName
    folder: str
    """Absolute path of the broker's files. It has no characters that need quoting."""
    port: int
    viewers: tuple[str, ...] = ()
    """Names of the read-only MQTT clients, without the ``view.`` prefix."""


class TopicGrant(Struct, frozen=True, kw_only=True):
    """The topics a user may read and write; an empty ``user`` means every user."""

    user: str
    reads: tuple[str, ...]
    writes: tuple[str, ...] = ()


def list_topic_permissions(
    broker: ExternalBroker, placeholder: str = USERNAME_PLACEHOLDER
) -> tuple[TopicGrant, ...]:
    """Return all MQTT topic permissions; ``placeholder`` is the broker's user name variable."""

    def under(*leaves: str) -> tuple[str, ...]:
        root = topics.root(broker.fleet)
        return tuple(f"{root}/{e.replace(USERNAME_PLACEHOLDER, placeholder)}" for e in leaves)

    discovery = f"{topics.HOME_ASSISTANT}/#"
    viewer_topics = (*under(*DASHBOARD_READ_TOPICS), discovery)
    viewers = (READ_ONLY_CLIENT_PREFIX + each for each in broker.viewers)
    return (
        TopicGrant(user=HUB_IDENTITY, reads=under("#"), writes=(*under("#"), discovery)),
        *(
            TopicGrant(user=each, reads=viewer_topics, writes=(HOME_ASSISTANT_STATUS,))
            for each in viewers
        ),
        TopicGrant(user="", reads=under(*DEVICE_READ_TOPICS), writes=under(*DEVICE_WRITE_TOPICS)),
    )
