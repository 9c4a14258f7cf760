"""Who may read and write what, in no product's words.

The topics are those that the hub's own Mosquitto is told.
"""

from msgspec import Struct

from edge import topics
from edge.names import HUB_IDENTITY, FleetName
from edge.trust.devices import VIEWER_PREFIX
from hub.broker.mosquitto_config import DEVICE_READS, DEVICE_WRITES, VIEWER_READS

OWN = "%u"
"""Stands in a topic for the name of whoever asks."""


class Installation(Struct, frozen=True, kw_only=True):
    """A broker for a fleet: where it finds its files, and where it listens."""

    fleet: FleetName
    folder: str
    """Absolute, and without characters that would need quoting."""
    port: int
    viewers: tuple[str, ...] = ()
    """Dashboards, without ``view.``."""


class Grant(Struct, frozen=True, kw_only=True):
    """What one user may do; everybody, where ``user`` is empty."""

    user: str
    reads: tuple[str, ...]
    writes: tuple[str, ...] = ()


def of(at: Installation, own: str = OWN) -> tuple[Grant, ...]:
    """Return all that is allowed; ``own`` is a product's word for who asks."""

    def under(*leaves: str) -> tuple[str, ...]:
        return tuple(f"{topics.root(at.fleet)}/{e.replace(OWN, own)}" for e in leaves)

    found = f"{topics.HOME_ASSISTANT}/#"
    shown = (*under(*VIEWER_READS), found)
    return (
        Grant(user=HUB_IDENTITY, reads=under("#"), writes=(*under("#"), found)),
        *(Grant(user=VIEWER_PREFIX + each, reads=shown) for each in at.viewers),
        Grant(user="", reads=under(*DEVICE_READS), writes=under(*DEVICE_WRITES)),
    )
