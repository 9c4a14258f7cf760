"""docs/guides/compose.md: volumes are filled from folders of their own device."""

import json
import os
import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.support import manual, postgres_image
from tests.support.file_metadata import add_metadata, metadata
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import volumes_folder

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
GUIDE = manual.section("guides/compose.md#move-a-running-project-with-its-data")
PASSWORD = "from-the-docker-days"
PGDATA = "var/lib/docker/volumes/clinic_pgdata/_data"
XRAYS = "opt/clinic/xrays"


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=1) as lab:
        yield lab


@pytest.fixture(scope="module")
def host(lab: Lab) -> Path:
    """The root of the Docker host's files, after an unmanaged PostgreSQL has run and stopped."""
    root = lab.folder / "docker-host"
    for folder in (PGDATA, XRAYS):
        (root / folder).mkdir(parents=True)
    add_metadata(root / XRAYS)
    (root / XRAYS / "keys").symlink_to(lab.machine("n1"))
    (root / XRAYS / "dev").write_text("a name that Podman's archives omit")
    os.chown(root / XRAYS / "plain", 1234, 4321)
    os.chown(root / PGDATA, postgres_image.USER_ID, postgres_image.USER_ID)
    postgres_image.push(lab)
    options = f"--network none --tls-verify=false -e POSTGRES_PASSWORD={PASSWORD}"
    mount = f"-v {root / PGDATA}:{postgres_image.DATA}"
    lab.run("n1", f"podman run -d --name old {options} {mount} {lab.registry}/postgres:1")
    psql = f"podman exec old psql postgresql://postgres:{PASSWORD}@127.0.0.1/postgres -c"
    create = f"""{psql} "CREATE TABLE patients AS SELECT 'Rex' AS name" || true"""
    wait(lambda: "SELECT 1" in lab.run("n1", create), "the table", within=180)
    lab.run("n1", "podman stop old && podman rm old")
    return root


def volume(lab: Lab, name: str) -> Path:
    return volumes_folder(lab, "n1") / f"tutti-clinic_{name}" / "_data"


def copy(lab: Lab, folder: Path | str, name: str, *words: str, code: int = 0) -> str:
    command = ("volumes", "restore", "--from-device", str(folder), f"clinic/{name}@n1", *words)
    return lab.edgectl(*command, code=code).stderr


def owners(root: Path) -> dict[Path, tuple[int, int]]:
    return {e.relative_to(root): (e.lstat().st_uid, e.lstat().st_gid) for e in root.rglob("*")}


def test_the_guide_moves_a_database_and_a_folder(lab: Lab, host: Path) -> None:
    (compose,) = re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)
    compose = compose.replace("postgres:17", f"{lab.registry}/postgres:1")
    compose = compose.replace("registry.example/clinic:1", f"{lab.registry}/web:1")
    (lab.folder / "compose.yaml").write_text(compose)
    (lab.folder / ".env").write_text(f"DB_PASSWORD={PASSWORD}\n")
    for line in re.findall(r"^edgectl (.*)", GUIDE, re.MULTILINE):
        done = lab.edgectl(*shlex.split(line.replace("--from-device /", f"--from-device {host}/")))
        print(done.stdout, done.stderr)
    ready = ("exec", "clinic/db", "--", "pg_isready", "-h", "127.0.0.1")
    wait(lambda: lab.edgectl(*ready, code=None).returncode == 0, "PostgreSQL")
    assert postgres_image.sql(lab, "clinic/db", PASSWORD, "SELECT name FROM patients") == ["Rex"]
    assert metadata(volume(lab, "xrays")) == metadata(host / XRAYS)
    assert owners(volume(lab, "xrays")) == owners(host / XRAYS)
    assert (volume(lab, "xrays") / "keys").readlink() == lab.machine("n1")
    assert "volume-import" in lab.edgectl("audit").stdout
    wait(lambda: str(host / XRAYS) in lab.edgectl("events").stdout, "the event")


def test_live_data_is_replaced_only_after_confirmation(lab: Lab, host: Path) -> None:
    postgres_image.sql(lab, "clinic/db", PASSWORD, "INSERT INTO patients VALUES ('Tom')")
    count = "SELECT count(*) FROM patients"
    for words in ((), ("--merge",), ("--replace",)):
        copy(lab, host / PGDATA, "pgdata", *words, code=1)
    assert postgres_image.sql(lab, "clinic/db", PASSWORD, count) == ["2"]
    copy(lab, host / PGDATA, "pgdata", "--replace", "--yes")
    ready = ("exec", "clinic/db", "--", "pg_isready", "-h", "127.0.0.1")
    wait(lambda: lab.edgectl(*ready, code=None).returncode == 0, "PostgreSQL")
    assert postgres_image.sql(lab, "clinic/db", PASSWORD, count) == ["1"]


def test_a_refused_folder_leaves_no_volume(lab: Lab, host: Path) -> None:
    (host / "link").symlink_to(volume(lab, "pgdata"))
    private = (volume(lab, "pgdata"), host / "link", lab.machine("n1"), lab.folder)
    for folder in private:
        assert "Podman" in copy(lab, folder, "other", code=1)
    (host / "empty").mkdir()
    for folder in (host / "empty", host / "missing", volume(lab, "xrays") / "plain"):
        copy(lab, folder, "other", code=1)
    assert "changed" in copy(lab, volume_in_use(lab, host), "other", code=1)
    assert not volume(lab, "other").exists()


def volume_in_use(lab: Lab, host: Path) -> Path:
    """Return a folder that a container keeps writing to."""
    folder = host / "busy"
    folder.mkdir()
    (folder / "large").write_bytes(bytes(20_000_000))
    script = "while :; do : > /busy/counter; sleep 0.01; done"
    options = f"--network none --user 0 --timeout 60 --rm -v {folder}:/busy"
    lab.run("n1", f"podman run -d {options} {lab.registry}/postgres:1 sh -c '{script}'")
    wait((folder / "counter").exists, "the writer")
    return folder


def test_an_operator_with_a_scope_needs_host_access(lab: Lab, host: Path) -> None:
    bob = replace(lab, folder=lab.folder / "bob")
    bob.folder.mkdir()
    shown = lab.rows("fleet", "show")
    hub = ("--hub", shown["hub"], "--root", shown["root"])
    bob.edgectl("context", "add", lab.name, "--fleet", shown["fleet"], *hub)
    contexts = bob.folder / "home/contexts.json"
    known = json.loads(contexts.read_text())
    known["contexts"][lab.name]["insecure_registries"] = [lab.registry]
    contexts.write_text(json.dumps(known))
    add = bob.edgectl("key", "make", "--name", "bob", "--no-passphrase").stdout.split()[1:]
    lab.edgectl(*add, "--site", "lab", "--scope", "bobs")
    manifest = 'name = "own"\n[workload.web]\nimage = "REGISTRY/web:1"\nsites = ["lab"]\n'
    bob.edgectl("deploy", "--yes", bob.manifest("own", manifest))
    restore = ("volumes", "restore", str(host / XRAYS))
    bob.edgectl(*restore, "own/uploaded@n1")
    bob.edgectl(*restore, "own/imported@n1", "--from-device", code=ExitCode.NOT_ALLOWED)
    lab.edgectl(*add, "--site", "lab", "--scope", "bobs", "--host", "--yes")
    imported = (*restore, "own/imported@n1", "--from-device")
    wait(lambda: bob.edgectl(*imported, code=None).returncode == 0, "host access")
    bob.edgectl(*restore, "clinic/other@n1", "--from-device", code=ExitCode.NOT_ALLOWED)
