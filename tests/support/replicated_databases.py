"""Replicated PostgreSQL databases in a lab of two devices."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.failover.boot_wait import BOOT_WAIT
from node.failover.power_cuts import BOOT_RECORD_FILE
from node.replication.engine.jobs import DATA_FOLDER, STORE_FOLDER
from tests.support import postgres_image
from tests.support.labs import Lab, wait
from tests.support.loaded_database import PASSWORD, LoadedDatabase

NODES = ("n1", "n2")
FAILOVER_AFTER = 15
TIMEOUT = 120
TCP_CHECK = 'tcp = ":5432"'


@dataclass
class Database(LoadedDatabase):
    """A deployment with one workload and one volume."""

    failover: str = "available"
    failover_after: int = FAILOVER_AFTER
    health_check: str = TCP_CHECK

    def manifest(self, workload: str = "db", release: int = 1) -> str:
        """Write a manifest, and return its path."""
        text = f"""name = "{self.name}"
[workload.{workload}]
image = "REGISTRY/{postgres_image.NAME}"
entrypoint = ["sh", "-c", "POSTGRES_PASSWORD=$0 exec /entrypoint", "{PASSWORD}"]
env = {{ RELEASE = "{release}" }}
ports = ["{self.port}:5432"]
volumes = ["data:{postgres_image.DATA}"]
health = {{ {self.health_check}, every = "2s", start_period = "10m" }}
failover = "{self.failover}"
replicate = {{ every = "10s", failover_after = "{self.failover_after}s", max_lag = "10m" }}
"""
        return self.lab.manifest(self.name, text)

    def write(self) -> None:
        """Commit some more rows."""
        with self.under_load():
            self.wait_for_commit()

    def original(self, node: str) -> Path:
        return volumes_folder(self.lab, node) / f"tutti-{self.name}_data" / "_data"

    def copies(self, node: str) -> list[Path]:
        """Return the folders with a copy of the volume on a device's disk."""
        store = volumes_folder(self.lab, node) / STORE_FOLDER
        return [each.parent for each in store.glob(f"*/{DATA_FOLDER}/data/{self.name}.0")]

    def stamp(self) -> str:
        """Have the server create a file that shows which copies have all rows; return its name."""
        name = f"{self.name}.{len(self.committed)}"
        self.query(f"COPY (SELECT 1) TO '{postgres_image.DATA}/{name}'")
        return name

    def has_copied(self, node: str, stamp: str) -> bool:
        """Return whether a device has a complete copy with the file from `stamp`."""
        copies = (each for each in self.copies(node) if (each / stamp).exists())
        return any((each.parents[1] / "snapshot.json").exists() for each in copies)

    def points(self) -> list[dict[str, Any]]:
        rows = self.lab.rows("volumes")["restore_points"]
        return [each for each in rows if each["deployment"] == self.name]

    def wait_for_ps(self, pattern: str) -> str:
        """Wait until `edgectl ps` prints something; return the matching text."""

        def search() -> re.Match[str] | None:
            return re.search(pattern, self.lab.edgectl("ps", self.name, code=None).stdout)

        return wait(search, f"{pattern!r} for {self.name}", within=TIMEOUT, every=1)[0]

    def wait_for_versions(self, *expected: tuple[str, str]) -> None:
        """Wait until `edgectl volumes` lists exactly these devices and states."""
        what = f"{expected} for {self.name}"
        wait(lambda: set(self.volumes()) == set(expected), what, within=TIMEOUT, every=1)


def volumes_folder(lab: Lab, node: str) -> Path:
    return lab.machine(node) / "containers" / "volumes"


def end_boot_wait(lab: Lab, node: str) -> None:
    """Restart a device's daemon as if it had booted five minutes earlier."""
    folder = lab.layout.machine(node).run
    path = wait(lambda: next(folder.rglob(BOOT_RECORD_FILE.name), None), "the record of the boot")
    record = json.loads(path.read_text())
    path.write_text(json.dumps(record | {"started_at": record["started_at"] - BOOT_WAIT}))
    lab.lab("restart", node)


def write_and_sync(standby: str, *databases: Database) -> None:
    """Commit rows, and wait until a device has all of them."""
    for database in databases:
        database.write()
    stamps = [(each, each.stamp()) for each in databases]

    def is_synced() -> bool:
        return all(each.has_copied(standby, stamp) for each, stamp in stamps)

    wait(is_synced, f"a sync to {standby}", within=TIMEOUT, every=0.5)


def events(lab: Lab) -> list[dict[str, Any]]:
    return [json.loads(each) for each in lab.edgectl("events", "-o", "json").stdout.splitlines()]


@contextmanager
def deployed(lab: Lab, *databases: Database) -> Iterator[None]:
    """Run databases on n1, with rows and a copy on n2. Print the fleet's state at the end."""
    try:
        lab.edgectl("node", "cordon", "n2")
        for database in databases:
            lab.edgectl("deploy", "--yes", "--timeout", "3m", database.manifest())
            database.query("CREATE TABLE rows (id int PRIMARY KEY, padding text)", "n1")
            database.stamp()
        lab.edgectl("node", "uncordon", "n2")
        write_and_sync("n2", *databases)
        yield
    finally:
        for command in ("ps", "volumes", "alerts", "events"):
            print(lab.edgectl(command, code=None).stdout)
        for database in databases:
            lab.edgectl("delete", database.name, code=None)
