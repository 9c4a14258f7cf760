"""A real PostgreSQL on loopback, with a database for each who asks."""

import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from edge.lab.servers import postgresql
from edge.lab.servers.postgresql import ADMINISTRATOR, USER
from tests.support.hubs import free_port
from tests.support.labs import wait

HERE = "127.0.0.1"


@dataclass(frozen=True)
class Server:
    """One that runs."""

    folder: Path
    port: int

    def url(self, name: str = "postgres") -> str:
        """Where an administrator finds a database."""
        return postgresql.url(self.folder, HERE, self.port, name, ADMINISTRATOR)

    def fresh(self, more: str = "") -> str:
        """Make an empty database, and return where its plain owner finds it."""
        name = f"d{secrets.token_hex(6)}"
        ask(self.url(), f"CREATE DATABASE {name} OWNER {USER} {more}")
        return postgresql.url(self.folder, HERE, self.port, name)


def ask(url: str, *statements: str) -> list[tuple[Any, ...]]:
    """Do what an administrator would; return the last answer."""
    with psycopg.connect(url, autocommit=True, connect_timeout=10) as connection:
        *_, last = (connection.execute(each) for each in statements)
        return last.fetchall() if last.description else []


def answers(url: str) -> bool:
    """Whether it is up."""
    try:
        return bool(ask(url, "SELECT 1"))
    except psycopg.OperationalError:
        return False


@contextmanager
def running(words: tuple[str, ...], log: Path, url: str) -> Iterator[None]:
    """Run a server until the end, or that of this process."""
    tied = ("setpriv", "--pdeathsig", "QUIT", *words)
    with log.open("ab") as to, subprocess.Popen(tied, stdout=to, stderr=to) as process:
        try:
            wait(lambda: process.poll() is not None or answers(url), "an answer")
            assert process.poll() is None, log.read_text()
            yield
        finally:
            process.send_signal(signal.SIGQUIT)


@contextmanager
def server(folder: Path) -> Iterator[Server]:
    """Give a new one, and remove it."""
    made = Server(folder, free_port())
    words = postgresql.server_command(folder, HERE, made.port)
    try:
        with running(words, folder / "log", made.url()):
            yield made
    finally:
        shutil.rmtree(folder / postgresql.DATA_DIR, ignore_errors=True)
