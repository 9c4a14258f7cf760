"""New hardware comes back with the data of real databases that were backed up under load."""

import time
from contextlib import ExitStack, contextmanager

import pytest

from tests.support import loaded_sqlite, postgres_image, restic
from tests.support.labs import wait
from tests.support.loaded_database import PASSWORD, LoadedDatabase
from tests.support.loaded_sqlite import LoadedSqlite
from tests.support.replacements import install_new_hardware
from tests.support.restic import backup_lab, set_secret

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
COPY_TIME_MAX = 10.0
"""Seconds from the pause for a local copy to the time in its snapshot."""
POSTGRES = f"""
name = "shop"
public = ["NAME.entrypoint"]
secret.backup-password = {{ per = "site" }}

[workload.NAME]
image = "REGISTRY/{postgres_image.NAME}"
entrypoint = ["sh", "-c", "POSTGRES_PASSWORD={PASSWORD} exec /entrypoint"]
every = "site"
sites = ["bakery"]
ports = ["5432:5432"]
volumes = ["data:{postgres_image.DATA}"]
health = {{ tcp = ":5432", every = "2s", start_period = "3m" }}
backup = {{ repository = "SERVER@{{site}}", password_secret = "backup-password", at = "* * * * *" }}
"""
SQLITE = f"""
name = "meter"

[workload.NAME]
image = "REGISTRY/{loaded_sqlite.IMAGE}"
every = "*"
sites = ["hotel"]
ports = ["{loaded_sqlite.PORT}:{loaded_sqlite.PORT}"]
volumes = ["data:/data"]

[workload.NAME.backup]
repository = "SERVERmeters/@{{node}}"
password_secret = "backup-password"
at = "* * * * *"
env = {{ AWS_ACCESS_KEY_ID = "{restic.S3_KEY}" }}
secrets = {{ login = "$AWS_SECRET_ACCESS_KEY" }}
"""
REPLICATED = 'failover = "strict"\nlease = "15s"\nreplicate = { every = "10s" }\n'


class BackedUp:
    """A database, its backup server, and the rows that its last backup must have."""

    def __init__(self, database, manifest, server):
        self.database = database
        self.lab = database.lab
        self.manifest = manifest.replace("SERVER", server.url(""))
        self.server = server

    def deploy(self, workload="db", *options, code=0):
        path = self.lab.manifest(self.database.name, self.manifest.replace("NAME", workload))
        self.lab.edgectl("deploy", "--yes", *options, path, code=code)

    def backups(self):
        listed = self.lab.rows("volumes")["backups"]
        return [each for each in listed if each["deployment"] == self.database.name]

    def wait_for_backup(self, after):
        def find():
            return next((e for e in self.backups() if e["time"] > after + 2 * COPY_TIME_MAX), None)

        return wait(find, f"a backup of {self.database.name}", within=240, every=5)

    def check_restored(self, backup):
        """Expect all rows from before a backup, without gaps. The later ones may be lost."""
        committed = self.database.committed
        copied_at = backup["time"] - COPY_TIME_MAX - time.time() + time.monotonic()
        missing = self.database.missing_rows()
        lost_at = [committed.pop(row) for row in missing]
        assert committed
        assert all(at > max(copied_at, *committed.values()) for at in lost_at)


@contextmanager
def postgres(lab, settings=""):
    postgres_image.push(lab)
    set_secret(lab, "shop/backup-password", "for-the-bakery", "--site", "bakery")
    with restic.BackupServer(lab.folder / "rest", lab.layout.host_address) as server:
        shop = BackedUp(LoadedDatabase(lab, "shop", 5432), POSTGRES + settings, server)
        shop.deploy()
        shop.database.query("CREATE TABLE rows (id int PRIMARY KEY, padding text)")
        yield shop


def fail_under_load(nodes, *units):
    """Cut the devices' power after a backup under load; return each unit's last backup."""
    lab = units[0].lab
    with ExitStack() as load:
        for unit in units:
            load.enter_context(unit.database.under_load())
        began_at = time.time()
        backups = [unit.wait_for_backup(began_at) for unit in units]
        for node in nodes:
            lab.lab("kill", node)

    def are_lost():
        states = {row["state"] for row in lab.rows("get", "nodes") if row["name"] in nodes}
        return states <= {"dead", "offline"}

    wait(are_lost, "the loss of the devices", within=150, every=3)
    return backups


def replace(lab, node, *options):
    finish, _ = install_new_hardware(lab, node)
    print(lab.edgectl(*finish, *options).stderr)


class TestOneDeviceSites:
    """PostgreSQL uses a REST server, and SQLite uses S3. The tests build on each other."""

    @pytest.fixture(scope="class")
    @classmethod
    def lab(cls, tmp_path_factory):
        with backup_lab(tmp_path_factory.mktemp("sites"), "bakery:1", "hotel:1") as lab:
            yield lab

    @pytest.fixture(scope="class")
    @classmethod
    def shop(cls, lab):
        with postgres(lab) as shop:
            yield shop

    @pytest.fixture(scope="class")
    @classmethod
    def meter(cls, lab):
        loaded_sqlite.push_image(lab)
        set_secret(lab, "meter/backup-password", "for-the-meters")
        set_secret(lab, "meter/login", restic.S3_SECRET)
        with restic.BackupServer(lab.folder / "s3", lab.layout.host_address, is_s3=True) as server:
            (server.folder / "meters").mkdir()
            meter = BackedUp(LoadedSqlite(lab, "meter", loaded_sqlite.PORT), SQLITE, server)
            meter.deploy()
            yield meter

    def test_a_replacement_has_every_row_up_to_the_last_backup(self, lab, meter, shop):
        backups = fail_under_load(("n1", "n2"), shop, meter)
        replace(lab, "n1")
        replace(lab, "n2")
        shop.check_restored(backups[0])
        meter.check_restored(backups[1])

    def test_a_renamed_workload_waits_for_its_repository_and_is_restored(self, lab, meter, shop):
        meter.deploy("store")
        backups = fail_under_load(("n1", "n2"), shop, meter)
        shop.deploy("store", "--timeout=10s", code=None)  # its only device is dead
        repository = shop.server.folder / "bakery"
        hidden = repository.rename(lab.folder / "hidden")
        finish, _ = install_new_hardware(lab, "n1")
        lab.lab("kill", "hub")
        lab.lab("boot", "hub")
        wait(lambda: lab.rows_or_none("get", "nodes"), "the hub")
        lab.edgectl(*finish)
        replace(lab, "n2")
        meter.check_restored(backups[1])
        wait(lambda: "cannot look" in lab.edgectl("why", "shop").stdout, "the reason", every=3)
        assert (shop.database.connect(), repository.exists()) == (None, False)
        hidden.rename(repository)
        shop.check_restored(backups[0])
        assert {row["workload"] for row in lab.rows("ps")} == {"store"}

    def test_an_earlier_backup_is_promoted(self, lab, meter):
        with meter.database.under_load():
            backup = meter.wait_for_backup(time.time())
        meter.database.query("DELETE FROM rows")
        command = ("volumes", "promote", "meter/data", "--from", backup["id"], "--yes")
        print(lab.edgectl(*command).stderr)
        meter.check_restored(backup)


def test_all_three_devices_of_a_shop_are_replaced(tmp_path):
    nodes = ("n1", "n2", "n3")
    with backup_lab(tmp_path, "bakery:3") as lab, postgres(lab, REPLICATED) as shop:
        shop.database.standby()
        (backup,) = fail_under_load(nodes, shop)
        for node in nodes:
            replace(lab, node, "--powered-off")
        shop.check_restored(backup)
        shop.database.standby()
        shop.wait_for_backup(backup["time"] + 60)
