"""Exports the files that an external MQTT broker needs (``edge-hub broker``).

These are a key and a certificate from the fleet's CA, the CA certificate, the
revocation list, and access rules and settings in the broker's own format.

The exported revocation list goes out of date; ``GET /v1/crl`` serves the current one.
"""

import re
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from edge import files
from edge.errors import ConfigError
from edge.names import FleetName
from edge.tls import Validity
from hub.broker import access, mosquitto_config
from hub.broker.mosquitto_config import (
    ACL,
    CA,
    CERTIFICATE,
    CONFIG,
    CRL,
    KEY,
    BrokerSettings,
)
from hub.broker.products import ejabberd, emqx, hivemq, vernemq
from hub.broker.products.grants import Installation
from hub.keys import authority
from hub.keys.identity import SERVER_FOR, Identity
from hub.store import state, thread
from hub.store.database import Store

LEFT_TO_ADMIN = ("#", "log_", "persistence", "autosave")
"""Lines omitted for an external Mosquitto: logging and persistence are its
administrator's choice, and may be set only once."""


def _mosquitto_files(broker: Installation) -> Mapping[str, str]:
    builtin = mosquitto_config.config(
        BrokerSettings(folder=broker.folder, port=broker.port)
    )
    lines = (
        e for e in builtin.splitlines(keepends=True) if not e.startswith(LEFT_TO_ADMIN)
    )
    return {
        CONFIG: "".join(lines),
        ACL: mosquitto_config.acl(broker.fleet, broker.viewers),
    }


PRODUCTS = {
    "mosquitto": _mosquitto_files,
    "emqx": emqx.texts,
    "vernemq": vernemq.texts,
    "hivemq": hivemq.texts,
    "ejabberd": ejabberd.texts,
}
UNTESTED = {"emqx": "EMQX", "vernemq": "VerneMQ", "hivemq": "HiveMQ"}
"""Brokers that have never been run with the generated configuration."""
EDITED = {CONFIG, emqx.CONFIG, vernemq.CONFIG, hivemq.CONFIG, ejabberd.CONFIG}
"""Configuration files that an administrator may have edited; never overwritten."""
PLAIN = re.compile(r"[A-Za-z0-9/._+-]+")
"""A path that needs no quoting in any broker's configuration format."""


class Export(Struct, frozen=True, kw_only=True):
    """The output folder, and the broker to export for."""

    folder: Path
    hosts: tuple[str, ...]
    port: int
    product: str = ""
    """If empty, only Mosquitto's access rules are written, without settings."""


def broker(
    hub_keys: Identity, store: Store, request: Export, now: float
) -> Mapping[str, bytes]:
    """Return the file contents by name; raise `ConfigError` if the hub has no fleet."""
    hub_state = state.restore(hub_keys.key.public, thread.read(store))
    if not hub_state.is_adopted:
        problem = "cannot write rules for a broker: the hub belongs to no fleet yet"
        raise ConfigError(f"{problem}; adopt it first")
    key = authority.generate_key()
    validity = Validity(not_before=authority.EPOCH, not_after=now + SERVER_FOR)
    serials = hub_state.revoked_serials(now)
    target = Installation(
        fleet=FleetName(hub_state.ledger.fleet),
        folder=str(request.folder.absolute()),
        port=request.port,
        viewers=access.viewers(hub_state, now),
    )
    return {
        CA: hub_keys.ca_pem,
        KEY: key,
        CERTIFICATE: authority.issue_server(hub_keys.ca, request.hosts, key, validity),
        CRL: authority.crl(hub_keys.ca, serials, now, number=int(now)),
        **{
            name: text.encode() for name, text in texts(request.product, target).items()
        },
    }


def texts(product: str, broker: Installation) -> Mapping[str, str]:
    """Render the rules and settings; raise `ConfigError` if the path needs quoting."""
    if not product:
        return {ACL: mosquitto_config.acl(broker.fleet, broker.viewers)}
    if not PLAIN.fullmatch(broker.folder):
        problem = f"cannot use the folder {broker.folder!r} in a broker's settings"
        raise ConfigError(f"{problem}: choose one of letters, digits and . _ + -")
    return PRODUCTS[product](broker)


def write(folder: Path, contents: Mapping[str, bytes]) -> str:
    """Write the files and return a summary for the user."""
    existing = [
        name for name in contents if name in EDITED and (folder / name).exists()
    ]
    to_write = sorted(contents.keys() - existing)
    for name in to_write:
        files.write(folder / name, contents[name])
    skipped = "".join(f"; left {name} unchanged" for name in existing)
    return f"wrote {', '.join(to_write)} to {folder}{skipped}"
