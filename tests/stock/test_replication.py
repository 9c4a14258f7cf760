"""Two devices keep PostgreSQL through a reboot and two power cuts, with the default settings.

The client runs on the host, and knows only the floating address. Nothing is repaired in between.
"""

import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from hub.api.packages import PACKAGES_FOLDER
from tests.stock.device import Device, base_disk, configure
from tests.support import debian, postgres_image
from tests.support.floating_device import set_address
from tests.support.labs import Lab, lab
from tests.support.loaded_database import PASSWORD, LoadedDatabase
from tests.support.replicated_databases import events

MANIFEST = f"""\
name = "till"

[workload.db]
image = "REGISTRY/{postgres_image.NAME}"
secrets = {{ password = "$POSTGRES_PASSWORD" }}
ports = ["5432:5432"]
publish = "site"
volumes = ["data:{postgres_image.DATA}"]
health = {{ tcp = ":5432", start_period = "10m" }}
failover = "available"
replicate = true
"""
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
WRITE_INTERVAL = 0.5  # seconds; the guests are emulated
SYNC_INTERVAL = 60.0  # seconds; the default
RECOVERY_TIMEOUT = 300.0  # seconds


class Database(LoadedDatabase):
    """Connects through the floating address."""

    def connect(self, nodes: tuple[str, ...] = ()) -> tuple[str, psycopg.Connection] | None:
        assert not nodes
        address = self.lab.layout.floating_address
        with suppress(psycopg.OperationalError):
            return address, psycopg.connect(
                f"postgresql://postgres:{PASSWORD}@{address}:{self.port}",
                autocommit=True,
                connect_timeout=10,
                tcp_user_timeout=10_000,
                keepalives_idle=1,
                keepalives_interval=1,
            )
        return None


@pytest.fixture(params=["trixie"])
def pair(request: pytest.FixtureRequest, tmp_path: Path, dist: Path) -> Iterator[list[Device]]:
    """Return the two devices of a site, in a lab of their own."""
    disk = base_disk(request.param)
    with (
        lab(tmp_path, "--nodes", "1") as fleet,
        debian.machines(fleet, disk, "guest1", "guest2") as machines,
    ):

        def install(machine: debian.Machine) -> Device:
            device = configure(machine, fleet, request.param)
            device.join(dist)
            return device

        shutil.copytree(dist, fleet.layout.hub.state / PACKAGES_FOLDER)
        fleet.edgectl("node", "cordon", "n1")  # it is at another site
        postgres_image.push(fleet)
        with ThreadPoolExecutor() as pool:
            devices = list(pool.map(install, machines))
        yield devices
        for command in ("ps", "volumes", "alerts", "events"):
            print(fleet.edgectl(command, code=None).stdout)


@pytest.fixture
def database(pair: list[Device]) -> Database:
    fleet = pair[0].lab
    fleet.edgectl("node", "approve", *(each.name for each in pair))
    pair[0].set_secret("till/password", PASSWORD)
    pair[0].deploy(MANIFEST)
    set_address(fleet, fleet.layout.floating_address)
    database = Database(fleet, "till", postgres_image.PORT, write_interval=WRITE_INTERVAL)
    database.query("CREATE TABLE rows (id int PRIMARY KEY, padding text)")
    return database


def reported_lags(fleet: Lab) -> list[float]:
    """Return the seconds of writes that each takeover may have lost, according to its event."""
    causes = (each.get("cause", "") for each in events(fleet) if each["kind"] == "replication")
    return [float(each.removeprefix("lag ")) for each in causes if each.startswith("lag ")]


def wait_for_redundancy(database: Database, primary: Device, standby: Device) -> None:
    """Wait until the standby has a copy that is newer than this call."""
    since = time.monotonic()

    def has_new_copy() -> bool:
        age = database.volumes().get((standby.name, "copy"), {}).get("age")
        return age is not None and age < time.monotonic() - since

    primary.wait(has_new_copy, f"a new copy on {standby.name}", RECOVERY_TIMEOUT)
    assert primary.containers(database.name)
    assert not standby.containers(database.name)
    database.wait_for_commit()


def wait_for_takeover(database: Database, standby: Device) -> None:
    """Wait until the client is served again. Polling Podman would slow the guest down."""
    since = time.monotonic()
    count = len(database.committed) + 1  # an acknowledgement may be on its way
    standby.wait(lambda: len(database.committed) > count, "a commit", RECOVERY_TIMEOUT)
    print(f"{standby.name} served the client after {time.monotonic() - since:.0f} s")
    assert standby.containers(database.name)


def check_reboot(database: Database, primary: Device, standby: Device) -> None:
    boot_id = primary.machine.type(BOOT_ID)
    # The handover needs Podman's API, which exits when idle, and the worker, which may have died.
    primary.run("systemctl kill --signal=KILL edge-replication")
    primary.run("sleep 10; while systemctl -q is-active podman.service; do sleep 1; done")
    primary.machine.try_command("reboot")
    standby.wait(lambda: primary.machine.try_command(BOOT_ID) not in {"", boot_id}, "the reboot")
    print(primary.run("journalctl -b -1 -n 60 -u edge-shutdown -u edge-node -u edge-replication"))
    wait_for_takeover(database, standby)
    wait_for_redundancy(database, standby, primary)
    assert not database.missing_rows()
    assert not reported_lags(database.lab)
    assert (primary.name, "diverged") not in database.volumes()


def check_power_cut(database: Database, primary: Device, standby: Device) -> None:
    missing_before = database.missing_rows()
    takeovers = len(reported_lags(database.lab))
    cut_at = time.monotonic()
    primary.machine.cut_power()
    wait_for_takeover(database, standby)
    missing = database.missing_rows()
    (lag,) = standby.wait(lambda: reported_lags(database.lab)[takeovers:], "the takeover's event")
    ages = [cut_at - database.committed[row] for row in missing - missing_before]
    print(f"lost {len(ages)} rows of the last {max(ages, default=0):.1f} s; reported {lag} s")
    assert max(ages, default=0) <= min(lag, SYNC_INTERVAL)
    primary.machine.start()
    primary.machine.wait()
    wait_for_redundancy(database, standby, primary)
    assert database.missing_rows() == missing


@pytest.mark.timeout(3600)  # each of four boots takes minutes without KVM
def test_a_database_survives_a_reboot_and_a_power_cut_of_each_device(
    pair: list[Device], database: Database
) -> None:
    first, second = pair if pair[0].containers(database.name) else reversed(pair)
    with database.under_load():
        wait_for_redundancy(database, first, second)
        check_reboot(database, first, second)
        check_power_cut(database, second, first)
        check_power_cut(database, first, second)
