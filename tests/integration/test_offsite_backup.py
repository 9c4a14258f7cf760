"""The manual's off-site backup example, unchanged, with real PostgreSQL and restic."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from edge.lab.registry import images
from edge.lab.servers.postgresql import INSTALL_DIR
from tests.soak.images import copy_with_libraries, find_program
from tests.support import labs, postgres_image
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

EXAMPLE = Path(__file__).parents[2] / "docs/examples/offsite-backup.toml"
POSTGRES, RESTIC = "docker.io/library/postgres:17", "docker.io/restic/restic:0.18.0"
NODES = ("n1", "n2")
SERVER_PORT, SERVER_USER, SERVER_PASSWORD = 8000, "shop", "for-the-server"
DB_PASSWORD, RESTIC_PASSWORD = "for-the-database", "for-the-repository"
PSQL = ("psql", "-h", "localhost", "-U", "postgres", "-1", "-v", "ON_ERROR_STOP=1")


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with labs.lab(tmp_path, "--nodes", str(len(NODES))) as lab:
        push_postgres(lab, tmp_path / "postgres")
        push_restic(lab, tmp_path / "restic")
        yield lab


@pytest.fixture
def repository(lab: Lab) -> Iterator[str]:
    """The URL of a repository on a REST server, which runs on none of the devices."""
    address = f"{lab.layout.host_address}:{SERVER_PORT}"
    login = (f"--user={SERVER_USER}", f"--pass={SERVER_PASSWORD}")
    command = ("rclone", "serve", "restic", f"--addr={address}", "--config=", *login)
    (lab.folder / "offsite").mkdir()
    with subprocess.Popen((*command, lab.folder / "offsite")) as server:
        try:
            wait(lambda: is_listening(address), "the backup server")
            yield f"rest:http://{SERVER_USER}:{SERVER_PASSWORD}@{address}/orders"
        finally:
            server.terminate()


def is_listening(address: str) -> bool:
    return bool(subprocess.check_output(("ss", "-Hltn", "src", address)))


def push_postgres(lab: Lab, root: Path) -> None:
    """Like the official image, it starts as root by default, and trusts local connections."""
    copy_with_libraries(root, [max(INSTALL_DIR.glob("*/bin/pg_dump"))])
    config = postgres_image.write_root(root)
    trust = "sed -i '1i host all all 127.0.0.1/32 trust' \"$PGDATA/pg_hba.conf\"\nexec postgres"
    script = postgres_image.ENTRYPOINT.replace("exec postgres", f"busybox {trust}")
    (root / "entrypoint").write_text(script)
    (root / "tmp").mkdir()
    images.build_and_push(lab.layout, root, POSTGRES, replace(config, user=""))


def push_restic(lab: Lab, root: Path) -> None:
    copy_with_libraries(root, [find_program("restic")])
    (root / "tmp").mkdir()
    shutil.copy(find_program("busybox"), root / "usr/bin/sh")
    config = images.LabImageConfig(command=(), environment={"PATH": "/usr/bin"})
    images.build_and_push(lab.layout, root, RESTIC, config)


def restic(repository: str, *arguments: str) -> str:
    settings = {"RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": RESTIC_PASSWORD}
    environment = {"PATH": os.environ["PATH"], **settings}
    return subprocess.check_output(("restic", "--no-cache", *arguments), env=environment, text=True)


def sql(lab: Lab, script: str, *options: str) -> list[str]:
    return lab.edgectl(
        "exec", "-i", "orders/db", "--", *PSQL, *options, given=script
    ).stdout.split()


def back_up(lab: Lab, node: str) -> None:
    """Start the workflow, and wait until the upload on a device is done."""
    lab.edgectl("run", "orders/dump")

    def outcomes() -> set[str]:
        runs = lab.rows("runs", "orders/upload")
        return {each["outcome"] for each in runs if each["node"] == node} - {"", "running"}

    logs = ("logs", "orders/upload")
    assert wait(outcomes, "the upload", within=120) == {"done"}, lab.edgectl(*logs).stdout


def test_backups_follow_the_database_and_restore_its_rows(
    lab: Lab, repository: str, tmp_path: Path
) -> None:
    restic(repository, "init")
    values = {"repository": repository, "restic-password": RESTIC_PASSWORD}
    for name, value in (values | {"db-password": DB_PASSWORD}).items():
        lab.edgectl("secret", "set", f"orders/{name}", "--from-file", "-", "--yes", given=value)
    lab.edgectl("node", "approve", *NODES)
    lab.edgectl("deploy", "--yes", "--timeout", "3m", str(EXAMPLE))
    (first,) = {row["node"] for row in lab.rows("ps", "orders")}
    (standby,) = set(NODES) - {first}
    sql(lab, "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
    back_up(lab, first)

    def copies() -> set[str]:
        return {e["node"] for e in lab.rows("volumes")["volumes"] if e["state"] == "copy"}

    assert wait(copies, "a copy", within=120) == {standby}
    lab.edgectl("move", "orders", "--to", standby)
    sql(lab, "INSERT INTO orders VALUES (1001)")
    back_up(lab, standby)
    assert {e["hostname"] for e in json.loads(restic(repository, "snapshots", "--json"))} == {
        "orders"
    }

    sql(lab, "DELETE FROM orders WHERE id > 10")
    dump = tmp_path / "orders.sql"
    dump.write_text(restic(repository, "dump", "latest", "/dump/orders.sql"))
    in_container = "/tmp/orders.sql"
    lab.edgectl("cp", str(dump), f"orders/db:{in_container}")
    lab.edgectl("exec", "orders/db", "--", *PSQL, "-f", in_container)
    rows = sql(lab, "SELECT id FROM orders ORDER BY id", "-At")
    assert rows == [str(each) for each in range(1, 1002)]
