"""What a broker that is not the hub's needs to serve the fleet.

A certificate of the fleet's CA for its own key, the CA that devices' certificates come
from, the revocation list, and rules and settings in the words of its product.

The list ages: ``GET /v1/crl`` has the one to use from then on.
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


def _mosquitto_files(at: Installation) -> Mapping[str, str]:
    own = mosquitto_config.config(BrokerSettings(folder=at.folder, port=at.port))
    lines = (
        e for e in own.splitlines(keepends=True) if not e.startswith(LEFT_TO_ADMIN)
    )
    return {CONFIG: "".join(lines), ACL: mosquitto_config.acl(at.fleet, at.viewers)}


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
"""Files of settings: one that is there is somebody's work, and stays."""
PLAIN = re.compile(r"[A-Za-z0-9/._+-]+")
"""A path that reads the same in the languages of all products."""


class Export(Struct, frozen=True, kw_only=True):
    """Where to write, and for which broker."""

    folder: Path
    hosts: tuple[str, ...]
    port: int
    product: str = ""
    """Empty: Mosquitto's rules, without settings."""


def broker(me: Identity, store: Store, wish: Export, now: float) -> Mapping[str, bytes]:
    """Return the files by name; raise `ConfigError` for a hub nobody adopted."""
    known = state.restore(me.key.public, thread.read(store))
    if not known.is_adopted:
        problem = "cannot write rules for a broker: the hub belongs to no fleet yet"
        raise ConfigError(f"{problem}; adopt it first")
    key = authority.generate_key()
    window = Validity(not_before=authority.EPOCH, not_after=now + SERVER_FOR)
    serials = known.revoked_serials(now)
    at = Installation(
        fleet=FleetName(known.ledger.fleet),
        folder=str(wish.folder.absolute()),
        port=wish.port,
        viewers=access.viewers(known, now),
    )
    return {
        CA: me.ca_pem,
        KEY: key,
        CERTIFICATE: authority.issue_server(me.ca, wish.hosts, key, window),
        CRL: authority.crl(me.ca, serials, now, number=int(now)),
        **{name: text.encode() for name, text in texts(wish.product, at).items()},
    }


def texts(product: str, at: Installation) -> Mapping[str, str]:
    """Return rules and settings; raise `ConfigError` for a folder they cannot name."""
    if not product:
        return {ACL: mosquitto_config.acl(at.fleet, at.viewers)}
    if not PLAIN.fullmatch(at.folder):
        problem = f"cannot name the folder {at.folder!r} in a broker's settings"
        raise ConfigError(f"{problem}: choose one of letters, digits and . _ + -")
    return PRODUCTS[product](at)


def write(folder: Path, made: Mapping[str, bytes]) -> str:
    """Write the files, and return a sentence that says which."""
    kept = [name for name in made if name in EDITED and (folder / name).exists()]
    fresh = sorted(made.keys() - kept)
    for name in fresh:
        files.write(folder / name, made[name])
    left = "".join(f"; left {name} as it is" for name in kept)
    return f"wrote {', '.join(fresh)} to {folder}{left}"
