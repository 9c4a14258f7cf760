"""What a Mosquitto is told that somebody else runs: the same as the hub's own."""

from collections.abc import Mapping

from hub.broker import mosquitto_config
from hub.broker.mosquitto_config import ACL, CONFIG, BrokerSettings
from hub.broker.products.grants import Installation

LEFT_OUT = ("#", "log_", "persistence", "autosave")
"""Where it logs and stores is its keeper's choice, and may be said only once."""


def texts(at: Installation) -> Mapping[str, str]:
    """Return its files by name."""
    own = mosquitto_config.config(BrokerSettings(folder=at.folder, port=at.port))
    lines = (e for e in own.splitlines(keepends=True) if not e.startswith(LEFT_OUT))
    return {CONFIG: "".join(lines), ACL: mosquitto_config.acl(at.fleet, at.viewers)}
