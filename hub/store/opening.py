"""Opens the database that a hub's settings name, and knows whose it is.

A file in the hub's folder is its own. A database on a server may be anybody's: it has
the key of its hub, and no hub with another key reads along or leads there.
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
"""Keys of the database's own values: the public key of its hub, and a word below."""
LIVE, COPY, LEFT = "", "copy", "left"
"""It is in use; no hub has used it since it was copied; its fleet has moved away."""


def store(settings: Settings, *, writes: bool = True) -> Store:
    """Return the hub's database, whoever's it is; raise `StoreError`."""
    if settings.database:
        return Store(server(settings, writes=writes))
    return Store(settings.state / DATABASE)


def server(settings: Settings, *, writes: bool = True) -> "Postgres":
    """Return a new connection to PostgreSQL; most hubs do without its 10 MiB."""
    try:
        from hub.store.engines.postgres import Postgres  # noqa: PLC0415
    except ImportError as error:
        advice = f"{sys.executable} -m pip install 'tutti-edge[hub,postgres]'"
        raise ConfigError(f"cannot use PostgreSQL without psycopg: {advice}") from error
    return Postgres(settings.database, settings.state / PASSWORDS, writes=writes)


def check_own(name: str, meta: Mapping[str, str], key: str) -> None:
    """Raise `StoreError` unless a shared database is that of the hub with a key."""
    if not meta.get(OWNER):
        problem = "it is empty"
        advice = f"take `database` out of {FILE} and run `edge-hub move-database`, or"
        advice += " fill it with `edge-hub restore`"
    elif meta[OWNER] != key:
        problem = "it belongs to a hub with other keys"
        advice = "name another database, or `edge-hub restore` that hub's backup here"
    elif meta.get(STANDING) == LEFT:
        problem = "its fleet was moved to another database"
        advice = f"name that one in {FILE}, or remove this hub"
    else:
        return
    raise StoreError(f"cannot use {name}: {problem}; {advice}")


def check_free(name: str, meta: Mapping[str, str], key: str) -> None:
    """Raise `StoreError` unless nothing is lost when all of a database is replaced."""
    is_spare = meta.get(OWNER) == key and meta.get(STANDING, LIVE) != LIVE
    if meta.get(OWNER) and not is_spare:
        advice = "name an empty one; a further hub comes by `edge-hub restore`"
        raise StoreError(f"cannot fill {name}: it holds a hub already; {advice}")
