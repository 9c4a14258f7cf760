"""A real PostgreSQL in a lab, and a client that keeps committing rows wherever it runs."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import psycopg

from tests.support import postgres_image
from tests.support.labs import Lab, wait

PASSWORD = "for-tests"
WRITE_INTERVAL = 0.02
MANIFEST = """name = "{name}"

[workload.postgres]
image = "REGISTRY/{image}"
secrets = {{ password = "$POSTGRES_PASSWORD" }}
ports = ["{port}:5432"]
health = {{ tcp = ":5432", every = "1s", start_period = "2m" }}
"""
NAMED_VOLUME = f'volumes = ["data:{postgres_image.DATA}"]\n'


@dataclass
class LoadedDatabase:
    """One deployment, and the rows that its client has been told are committed."""

    lab: Lab
    name: str
    port: int
    committed: dict[int, float] = field(default_factory=dict)
    """Row → when its commit was acknowledged, by the monotonic clock."""
    write_interval: float = WRITE_INTERVAL
    address: str = ""
    """The site's floating address, if the client uses that instead of the devices' own."""
    _next_row: int = 0

    def create(self, settings: str) -> LoadedDatabase:
        """Deploy the database with more lines in its manifest, and create its table."""
        words = ("secret", "set", f"{self.name}/password", "--from-file", "-", "--yes")
        self.lab.edgectl(*words, given=PASSWORD)
        self.deploy(settings)
        self.query("CREATE TABLE rows (id int PRIMARY KEY, padding text)")
        return self

    def deploy(self, settings: str) -> None:
        text = MANIFEST.format(name=self.name, image=postgres_image.NAME, port=self.port)
        manifest = self.lab.manifest(self.name, text + settings)
        self.lab.edgectl("deploy", "--yes", "--timeout", "180s", manifest)

    def connect(self, nodes: tuple[str, ...] = ()) -> tuple[str, psycopg.Connection] | None:
        """Return a device on which the database answers, and a connection."""
        for node in nodes or [each.name for each in self.lab.layout.nodes]:
            with suppress(psycopg.OperationalError):
                return node, psycopg.connect(
                    host=self.address or self.lab.address(node),
                    port=self.port,
                    user="postgres",
                    password=PASSWORD,
                    autocommit=True,
                    connect_timeout=2,
                    tcp_user_timeout=2000,
                    keepalives_idle=1,
                    keepalives_interval=1,
                )
        return None

    def node(self, *among: str) -> str:
        """Wait until the database answers on one of some devices, or any; return that device."""
        node, connection = wait(lambda: self.connect(among), "the database", within=180)
        connection.close()
        return node

    def query(self, statement: str, *among: str) -> list[tuple[Any, ...]]:
        with wait(lambda: self.connect(among), "the database", within=180)[1] as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def missing_rows(self, *among: str) -> set[int]:
        """Return the committed rows that the database does not have."""
        committed = set(self.committed)
        return committed - {row for (row,) in self.query("SELECT id FROM rows", *among)}

    def volumes(self) -> dict[tuple[str, str], dict[str, Any]]:
        """Return its rows of `edgectl volumes` by device and state."""
        listed = self.lab.rows("volumes")["volumes"]
        return {(e["node"], e["state"]): e for e in listed if e["deployment"] == self.name}

    def standby(self) -> str:
        """Wait until a device has a copy that is newer than this call; return that device."""
        since = time.monotonic()

        def find() -> str:
            elapsed = time.monotonic() - since
            copies = (e for (_, state), e in self.volumes().items() if state == "copy")
            return next((e["node"] for e in copies if e["age"] and e["age"] < elapsed), "")

        return wait(find, "a new copy", within=120)

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Commit rows in a thread."""
        done = threading.Event()
        thread = threading.Thread(target=self._write, args=(done,))
        thread.start()
        try:
            self.wait_for_commit()
            yield
        finally:
            done.set()
            thread.join()

    def wait_for_commit(self) -> None:
        count = len(self.committed)
        wait(lambda: len(self.committed) > count, "a commit", within=180)

    def _write(self, done: threading.Event) -> None:
        while not done.wait(self.write_interval):
            if (connected := self.connect()) is None:
                continue
            with suppress(psycopg.Error), connected[1] as connection:
                while not done.wait(self.write_interval):
                    self._next_row += 1
                    connection.execute(
                        "INSERT INTO rows VALUES (%s, repeat('x', 500))", (self._next_row,)
                    )
                    self.committed[self._next_row] = time.monotonic()
