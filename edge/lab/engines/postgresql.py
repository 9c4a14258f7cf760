"""Debian's PostgreSQL in a folder of its own, as one process in the foreground.

Hubs come as a plain user who owns one database, as docs/operations.md has it.
"""

import os
import secrets
import shutil
from pathlib import Path

from edge import files
from edge.errors import LabError
from edge.lab import programs

PORT, USER, ADMINISTRATOR = 5432, "tutti", "postgres"
INSTALLED = Path("/usr/lib/postgresql")
DATA, PASSWORD = "data", "password"
MADE_WITHIN = 120.0  # seconds; one on an idle machine
NOT_ROOT = ("unshare", "--user", "--map-user=65534", "--map-group=65534", "--ipc")
"""It refuses to be root, and nobody else reaches a lab's folders. With a namespace for
its shared memory, a kill leaves none behind."""
SETTINGS = (
    "unix_socket_directories=",
    "shared_buffers=16MB",
    "dynamic_shared_memory_type=mmap",
)


def program(name: str) -> tuple[str, ...]:
    """Return how one of its programs is started; raise `LabError` without it."""
    found = sorted(INSTALLED.glob(f"*/bin/{name}"))
    if not found:
        raise LabError("cannot find PostgreSQL: run apt-get install postgresql")
    return (*(NOT_ROOT if os.geteuid() == 0 else ()), str(found[-1]))


def command(folder: Path, address: str, port: int = PORT) -> tuple[str, ...]:
    """Return what runs the server of a folder, which is made first if it is new."""
    if not (folder / DATA).exists():
        _make(folder)
    files.remove(folder / DATA / "postmaster.pid")  # of one that lost its power
    where = ("-D", str(folder / DATA), "-h", address, "-p", str(port))
    return (*program("postgres"), *where, *(f"--{each}" for each in SETTINGS))


def url(
    folder: Path, address: str, port: int = PORT, name: str = USER, user: str = USER
) -> str:
    """Return what a hub's ``database`` says; both users have the same password."""
    password = (folder / PASSWORD).read_text()
    return f"postgresql://{user}:{password}@{address}:{port}/{name}"


def _make(folder: Path) -> None:
    begun = folder / f"{DATA}.new"
    shutil.rmtree(begun, ignore_errors=True)
    password = secrets.token_hex()
    files.write(folder / PASSWORD, password.encode())
    programs.call(
        *(*program("initdb"), str(begun), "--no-sync", "--no-locale", "-E", "UTF8"),
        *("-U", ADMINISTRATOR, f"--pwfile={folder / PASSWORD}"),
        within=MADE_WITHIN,
    )
    programs.call(
        *(*program("postgres"), "--single", "-F", "-D", str(begun)),
        *("--exit_on_error=on", *(f"--{each}" for each in SETTINGS), "postgres"),
        text=f"CREATE USER {USER} PASSWORD '{password}'\n"
        f"CREATE DATABASE {USER} OWNER {USER}\n",
        within=MADE_WITHIN,
    )
    files.write(begun / "pg_hba.conf", b"host all all all scram-sha-256\n")
    begun.rename(folder / DATA)
