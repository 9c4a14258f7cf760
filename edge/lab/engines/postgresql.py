"""Run Debian's PostgreSQL in the foreground, with its own data directory.

Hubs connect as an unprivileged user that owns one database, as in docs/operations.md.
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
MADE_WITHIN = 120.0  # seconds; it takes about one on an idle machine
NOT_ROOT = ("unshare", "--user", "--map-user=65534", "--map-group=65534", "--ipc")
"""PostgreSQL refuses to run as root, but only root can access a lab's folders.

The IPC namespace ensures that a killed server leaves no shared memory behind.
"""
SETTINGS = (
    "unix_socket_directories=",
    "shared_buffers=16MB",
    "dynamic_shared_memory_type=mmap",
)


def program(name: str) -> tuple[str, ...]:
    """Return the command for a PostgreSQL program; raise `LabError` if missing."""
    matches = sorted(INSTALLED.glob(f"*/bin/{name}"))
    if not matches:
        raise LabError("cannot find PostgreSQL: run apt-get install postgresql")
    return (*(NOT_ROOT if os.geteuid() == 0 else ()), str(matches[-1]))


def command(folder: Path, address: str, port: int = PORT) -> tuple[str, ...]:
    """Return the server's command line, after creating the database if needed."""
    if not (folder / DATA).exists():
        _create_database(folder)
    files.remove(folder / DATA / "postmaster.pid")  # stale after a power loss
    args = ("-D", str(folder / DATA), "-h", address, "-p", str(port))
    return (*program("postgres"), *args, *(f"--{each}" for each in SETTINGS))


def url(
    folder: Path, address: str, port: int = PORT, name: str = USER, user: str = USER
) -> str:
    """Return the URL for a hub's ``database`` setting. Both users share a password."""
    password = (folder / PASSWORD).read_text()
    return f"postgresql://{user}:{password}@{address}:{port}/{name}"


def _create_database(folder: Path) -> None:
    staging = folder / f"{DATA}.new"
    shutil.rmtree(staging, ignore_errors=True)
    password = secrets.token_hex()
    files.write(folder / PASSWORD, password.encode())
    programs.call(
        *(*program("initdb"), str(staging), "--no-sync", "--no-locale", "-E", "UTF8"),
        *("-U", ADMINISTRATOR, f"--pwfile={folder / PASSWORD}"),
        within=MADE_WITHIN,
    )
    programs.call(
        *(*program("postgres"), "--single", "-F", "-D", str(staging)),
        *("--exit_on_error=on", *(f"--{each}" for each in SETTINGS), "postgres"),
        text=f"CREATE USER {USER} PASSWORD '{password}'\n"
        f"CREATE DATABASE {USER} OWNER {USER}\n",
        within=MADE_WITHIN,
    )
    files.write(staging / "pg_hba.conf", b"host all all all scram-sha-256\n")
    staging.rename(folder / DATA)
