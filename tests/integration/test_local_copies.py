"""One device goes back to a restore point, its local copy or a backup."""

import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.util.units import MIB
from node.replication.engine.copy_store import RESERVED_BYTES
from node.replication.engine.jobs import STORE_FOLDER
from tests.support import labs, postgres_image, restic, versioned_volumes
from tests.support.disks_and_cgroups import tmpfs
from tests.support.labs import Lab, wait
from tests.support.loaded_database import LoadedDatabase
from tests.support.replicated_databases import volumes_folder
from tests.support.versioned_volumes import Files

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    folder = tmp_path_factory.mktemp("alone")
    with tmpfs(folder / "disk", "size=700m") as disk, labs.lab(folder, "--nodes", "1") as lab:
        shutil.rmtree(volumes_folder(lab, "n1"), ignore_errors=True)
        volumes_folder(lab, "n1").symlink_to(disk)
        restic.push_image(lab)
        lab.edgectl("node", "approve", "n1")
        yield lab
        for command in ("events", "ps", "volumes", "status"):
            print(lab.edgectl(command, code=None).stdout)


@pytest.fixture(scope="module")
def server(lab: Lab) -> Iterator[restic.BackupServer]:
    with restic.BackupServer(lab.folder / "rest", lab.layout.host_address) as server:
        yield server


def prepare_backup(lab: Lab, server: restic.BackupServer, name: str, at: str) -> str:
    lab.edgectl("secret", "set", f"{name}/key", "--from-file", "-", "--yes", given="for-tests")
    return f'backup = {{ repository = "{server.url(name)}", password_secret = "key", at = "{at}" }}'


def local_files(lab: Lab, pattern: str) -> list[Path]:
    return list((volumes_folder(lab, "n1") / STORE_FOLDER).glob(f"local*/data/{pattern}"))


def test_vanished_files_return_from_the_local_copy(lab: Lab) -> None:
    files = Files(lab, "notes", 'replicate = { every = "10s" }\nfailover = "none"\n')
    files.write("kept")
    wait(lambda: len(local_files(lab, "*/f")) == 2, "a sync", every=1)
    lab.edgectl("status")
    lab.lab("kill", "n1")
    (volumes_folder(lab, "n1") / "tutti-notes_left/_data/f").unlink()
    lab.lab("boot", "n1")

    def find_advice() -> set[str]:
        reasons = lab.edgectl("ps", "notes").stdout
        return set(re.findall(r"edgectl (volumes promote [^`;]+@n1)", reasons))

    (command,) = wait(find_advice, "the advice", every=2)
    assert "@NODE" not in lab.edgectl("status", code=None).stdout
    lab.edgectl(*command.split(), "--yes")
    assert files.read() == ["kept", "kept"]
    lab.edgectl("delete", "notes")


def test_backup_waits_for_disk_space_and_can_be_promoted(lab: Lab, server) -> None:
    files = Files(lab, "till", "")
    files.write("good")
    disk = volumes_folder(lab, "n1")
    (disk / "tutti-till_left/_data/large").write_bytes(os.urandom(20 * MIB))
    with (disk / "filler").open("wb") as filler:
        free = shutil.disk_usage(disk).free
        os.posix_fallocate(filler.fileno(), 0, free - RESERVED_BYTES - 10 * MIB)
    containers = lab.containers("n1", "till")
    files.deploy(prepare_backup(lab, server, "till", "0 2 1 1 *"))
    wait(lambda: "disk space" in lab.edgectl("status", code=None).stdout, "a problem", every=3)
    assert not local_files(lab, "left/large")
    assert lab.containers("n1", "till") == containers
    (disk / "filler").unlink()
    (snapshot,) = wait(lambda: server.snapshot_ids("till"), "a backup", within=240, every=1)
    wait(lambda: lab.rows("volumes")["backups"], "its listing", every=2)
    files.write("bad")
    lab.edgectl("volumes", "promote", "till/left@n1", "--from", snapshot[:8], "--yes")
    assert files.read() == ["good", "good"]
    assert (disk / "tutti-till_left-diverged-1/_data/f").read_text() == "bad\n"
    lab.edgectl("delete", "till")


def test_the_printed_command_undoes_a_bad_migration(lab: Lab, server) -> None:
    postgres_image.push(lab)
    shop = LoadedDatabase(lab, "shop", 5432)
    backup = prepare_backup(lab, server, "shop", "0 2 * * *")

    def deploy(release: int, migration: str, code: int) -> str:
        text = versioned_volumes.SHOP.format(
            name="shop", port=5432, migration=migration, release=release
        )
        manifest = lab.manifest(
            "shop",
            re.sub("replicate = .*\nfailover = .*", backup, text) + versioned_volumes.ROLLOUT,
        )
        return lab.edgectl("deploy", "--yes", "--timeout", "4m", manifest, code=code).stderr

    deploy(1, versioned_volumes.CREATE, 0)
    shop.query("CREATE TABLE marker (id int)")
    with shop.under_load():
        wait(lambda: server.snapshot_ids("shop"), "a backup", within=240, every=1)
        shop.wait_for_commit()
    output = deploy(2, versioned_volumes.DROP, 6)
    assert not versioned_volumes.has_table(shop)
    lab.edgectl(*versioned_volumes.printed_promotion(output), "--yes")
    assert not shop.missing_rows()


def test_copies_of_deleted_deployments_are_removed(lab: Lab) -> None:
    wait(lambda: not local_files(lab, "left"), "the removal", within=200, every=2)
    assert local_files(lab, "data")
