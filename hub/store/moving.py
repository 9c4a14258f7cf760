"""Takes a fleet from one database to another, whole, while no hub runs.

First the copy, in one transaction; then a mark in the old one, so that a forgotten hub
does not go on there; last ``hub.toml``. Wherever a power cut ends that, the same
command does all of it again. Nothing of the old database is removed.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

from edge import files
from edge.errors import ConfigError, StoreAway, StoreError
from edge.settings import FILE_MAX
from hub import settings
from hub.settings import FILE, Settings
from hub.store import opening
from hub.store.database import Store
from hub.store.opening import COPY, DATABASE, LEFT, LIVE, OWNER, STANDING
from hub.store.records import Batch


def move(chosen: Settings, target: str, key: str) -> str:
    """Move to a server's address, or "" for SQLite; return what the old one is called.

    ``key`` is the hub's. Raises `StoreError` where that would lose something.
    """
    path = chosen.state / FILE
    text = _naming(chosen, target)
    if not chosen.database and not (chosen.state / DATABASE).exists():
        raise StoreError(f"cannot find {chosen.state / DATABASE}: restore a backup")
    with (
        closing(opening.store(chosen)) as old,
        old.engine.alone(),
        closing(opening.store(replace(chosen, database=target))) as new,
        _alone(new, old, path),
    ):
        if chosen.database:
            opening.check_own(old.engine.name, old.meta() | {STANDING: LIVE}, key)
        opening.check_free(new.engine.name, new.meta(), key)
        new.become(old, {OWNER: key, STANDING: COPY})
        old.commit(Batch(meta={OWNER: key, STANDING: LEFT}))
        files.write(path, text)
        new.commit(Batch(meta={STANDING: LIVE}))
        return old.engine.name


@contextmanager
def _alone(new: Store, old: Store, path: Path) -> Iterator[None]:
    """Keep hubs from the new database; whoever has its lock may be ourselves."""
    with ExitStack() as held:
        try:
            held.enter_context(new.engine.alone())
        except StoreAway as error:
            if new.engine.name != old.engine.name:
                raise
            problem = f"cannot move the fleet to {new.engine.name}: it is there already"
            advice = f"for another password or options, edit {path}"
            raise ConfigError(f"{problem}; {advice}") from error
        yield


def _naming(chosen: Settings, target: str) -> bytes:
    """Return the hub's settings with another database, and all else as it was typed."""
    path, state = chosen.state / FILE, {"state": chosen.state}
    written = files.read(path, at_most=FILE_MAX) or b""
    if settings.load({}, state, written).database != chosen.database:
        problem = "cannot move a database that a flag or a variable names"
        raise ConfigError(f"{problem}: write it into {path} first")
    kept = (
        line + b"\n"
        for line in written.removeprefix(b"\xef\xbb\xbf").splitlines()
        if line.partition(b"=")[0].strip(b" \t\"'") != b"database"
    )
    text = b"".join(kept) + settings.render(Settings(database=target)).encode()
    settings.load({}, state, text)
    return text
