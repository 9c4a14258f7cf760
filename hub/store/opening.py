"""Opens the configured database and checks that it belongs to this hub.

An SQLite file in the state folder always does. A PostgreSQL database stores its hub's
key, and a hub with another key may neither follow nor lead there.
"""

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING

from edge.errors import ConfigError, StoreError
from hub.settings import FILE, Settings
from hub.store.database import Store

if TYPE_CHECKING:
    from hub.store.engines.postgres import Postgres

DATABASE, PASSWORDS = "hub.db", "pgpass"
OWNER, STANDING = "hub", "standing"
"""Keys in the meta table: the owning hub's public key, and one of the values below."""
LIVE, COPY, LEFT = "", "copy", "left"
"""In use; copied but not yet used by a hub; its fleet moved to another database."""


def store(settings: Settings, *, writes: bool = True) -> Store:
    """Open the configured database without checking its owner; raise `StoreError`."""
    if settings.database:
        return Store(server(settings, writes=writes))
    return Store(settings.state / DATABASE)


def server(settings: Settings, *, writes: bool = True) -> "Postgres":
    """Connect to PostgreSQL; psycopg is imported only here, as it costs 10 MiB."""
    try:
        from hub.store.engines.postgres import Postgres  # noqa: PLC0415
    except ImportError as error:
        advice = f"{sys.executable} -m pip install 'tutti-edge[hub,postgres]'"
        raise ConfigError(f"cannot use PostgreSQL without psycopg: {advice}") from error
    return Postgres(settings.database, settings.state / PASSWORDS, writes=writes)


def check_own(name: str, meta: Mapping[str, str], key: str) -> None:
    """Raise `StoreError` unless a shared database belongs to the hub with this key."""
    if not meta.get(OWNER):
        problem = "it is empty"
        advice = f"remove `database` from {FILE} and run `edge-hub move-database`, or"
        advice += " fill it with `edge-hub restore`"
    elif meta[OWNER] != key:
        problem = "it belongs to a hub with other keys"
        advice = "use another database, or `edge-hub restore` that hub's backup here"
    elif meta.get(STANDING) == LEFT:
        problem = "its fleet was moved to another database"
        advice = f"set that one in {FILE}, or remove this hub"
    else:
        return
    raise StoreError(f"cannot use {name}: {problem}; {advice}")


def check_free(name: str, meta: Mapping[str, str], key: str) -> None:
    """Raise `StoreError` if overwriting this database would lose data."""
    is_spare = meta.get(OWNER) == key and meta.get(STANDING, LIVE) != LIVE
    if meta.get(OWNER) and not is_spare:
        advice = "use an empty one; to add another hub, run `edge-hub restore`"
        raise StoreError(f"cannot fill {name}: it holds a hub already; {advice}")
