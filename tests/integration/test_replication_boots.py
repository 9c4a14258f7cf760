"""Devices that boot with restored, outdated, damaged or emptied volumes."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import postgres_image
from tests.support.disks_and_cgroups import run
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import (
    FAILOVER_AFTER,
    NODES,
    TIMEOUT,
    Database,
    deployed,
    events,
    volumes_folder,
    write_and_sync,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
HOUR = 3600


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=2) as lab:
        postgres_image.push(lab)
        lab.edgectl("node", "approve", *NODES)
        yield lab


def delete_files(folder: Path) -> None:
    """Delete all files, but keep the folders and so their inodes."""
    run("find", folder, "!", "-type", "d", "-delete")


def run_printed_promotion(database: Database) -> None:
    command = database.wait_for_ps(r"volumes promote \S+@n2")
    assert database.connect() is None
    database.lab.edgectl(*command.split(), "--yes")


def test_restored_disk_yields_to_the_newer_copy(lab: Lab, tmp_path: Path) -> None:
    auto = Database(lab, "auto", 5432, failover_after=HOUR)
    manual = Database(lab, "manual", 5433, failover="none")
    disk = (lab.machine("n1") / "state", volumes_folder(lab, "n1"))
    with deployed(lab, auto, manual):
        lab.lab("kill", "n1")
        run("cp", "-a", *disk, tmp_path)
        lab.lab("boot", "n1")
        write_and_sync("n2", auto, manual)
        lab.lab("kill", "n1")
        for folder in disk:
            delete_files(folder)
            run("cp", "-a", tmp_path / folder.name, folder.parent)
        lab.lab("boot", "n1")
        assert not auto.missing_rows()
        run_printed_promotion(manual)
        assert not manual.missing_rows()
        for database in (auto, manual):
            (standby,) = set(NODES) - {database.node()}
            write_and_sync(standby, database)
            assert not database.missing_rows()


def test_damaged_and_emptied_volumes_are_recovered_from_the_standby(lab: Lab) -> None:
    damaged = Database(lab, "damaged", 5434, failover_after=HOUR)
    emptied = Database(lab, "emptied", 5435, failover_after=HOUR)

    def has_alert() -> bool:
        return "volume-vanished" in lab.edgectl("alerts", "-o", "json", code=None).stdout

    with deployed(lab, damaged, emptied):
        lab.lab("kill", "n1")
        (damaged.original("n1") / "global/pg_control").write_bytes(bytes(8192))
        run("find", emptied.original("n1"), "-mindepth", "1", "-delete")
        lab.lab("boot", "n1")
        (point,) = wait(damaged.points, "a restore point", within=TIMEOUT, every=1)
        assert point["before"] == "boot"
        assert damaged.connect() is None
        lab.edgectl("volumes", "promote", "damaged/data", "--from", point["id"], "--yes")
        assert not damaged.missing_rows()

        wait(has_alert, "the alert", within=TIMEOUT, every=1)
        assert not any(emptied.original("n1").iterdir())
        run_printed_promotion(emptied)
        assert not emptied.missing_rows()
        assert not [each for each in events(lab) if "--empty" in each["text"]]


def test_outdated_device_waits_for_the_later_owner(lab: Lab) -> None:
    database = Database(lab, "till", 5436)
    with deployed(lab, database):
        lab.lab("kill", "n1")
        assert not database.missing_rows("n2")
        database.write()
        database.wait_for_ps(r"n2 .*healthy")
        lab.lab("kill", "n2")
        lab.lab("boot", "n1")
        end = time.monotonic() + 3 * FAILOVER_AFTER
        while time.monotonic() < end:
            assert database.connect(("n1",)) is None
            time.sleep(0.5)
        database.wait_for_ps("volumes promote")
        lab.lab("boot", "n2")
        assert not database.missing_rows()
        database.wait_for_versions(("n2", "in-use"), ("n1", "copy"), ("n1", "diverged"))
