"""The rows of a real PostgreSQL whose data folder is only a `VOLUME` of its image."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from tests.support import labs, postgres_image
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.timeout(600)
MANIFEST = f"""
name = "NAME"

[workload.postgres]
image = "REGISTRY/{postgres_image.NAME}"
secrets = {{ password = "$POSTGRES_PASSWORD" }}
require = {{ role = "database" }}
failover = "none"
health = {{ tcp = ":{postgres_image.PORT}", every = "1s", start_period = "2m" }}
"""
ROWS = ["apples", "pears"]


@dataclass
class Database:
    """A deployment with one PostgreSQL."""

    lab: Lab
    name: str
    password: str = ""

    def manifest(self, more: str = "") -> str:
        """Write its manifest with more lines; return the path."""
        return self.lab.manifest(self.name, MANIFEST.replace("NAME", self.name) + more)

    def deploy(self, more: str = "") -> str:
        """Deploy it and wait until it is healthy; return what edgectl printed."""
        words = ("deploy", "--yes", "--timeout", "180s", self.manifest(more))
        return self.lab.edgectl(*words).stderr

    def set_password(self, password: str) -> None:
        """Set or rotate its secret."""
        words = ("secret", "set", f"{self.name}/password", "--from-file", "-", "--yes")
        self.lab.edgectl(*words, given=password)
        self.password = password

    def sql(self, *statements: str) -> list[str]:
        """Run statements; return the rows."""
        return postgres_image.sql(self.lab, self.name, self.password, *statements)

    def fill(self) -> None:
        """Create a table with `ROWS`."""
        inserts = (f"INSERT INTO stock VALUES ('{each}')" for each in ROWS)  # noqa: S608
        self.sql("CREATE TABLE stock (item text)", *inserts)

    def rows(self) -> list[str]:
        """Return the rows of the table."""
        return self.sql("SELECT item FROM stock ORDER BY item")

    def wait_for_login(self) -> None:
        """Wait until it accepts the current password."""
        url = f"postgresql://postgres:{self.password}@127.0.0.1/postgres"
        words = ("exec", self.name, "--", "psql", "--command=SELECT", url)
        wait(lambda: self.lab.edgectl(*words, code=None).returncode == 0, "a login")

    def volumes(self) -> list[dict[str, Any]]:
        """Return its rows of `edgectl volumes`."""
        listed = json.loads(self.lab.edgectl("volumes", "-o", "json").stdout)
        return [each for each in listed["volumes"] if each["deployment"] == self.name]


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """Two devices, and the image in their registry."""
    with labs.lab(tmp_path_factory.mktemp("data"), "--nodes", "2") as made:
        postgres_image.push(made)
        made.edgectl("node", "label", "n1", "role=database")
        yield made


@pytest.fixture(scope="module")
def shared(lab: Lab) -> Database:
    """A database with rows; each test leaves it running."""
    return filled(lab, "db")


def filled(lab: Lab, name: str, more: str = "") -> Database:
    """Deploy a database and fill it."""
    database = Database(lab, name)
    database.set_password("first")
    database.deploy(more)
    database.fill()
    return database


def test_rows_survive_an_update(lab: Lab, shared: Database) -> None:
    """The container is replaced."""
    before = lab.containers("n1", "db")
    shared.deploy('env = { TZ = "UTC" }')
    assert lab.containers("n1", "db") != before
    assert shared.rows() == ROWS


def test_rows_survive_a_secret_rotation(shared: Database) -> None:
    """A secret in a variable needs a new container."""
    shared.set_password("second")
    shared.wait_for_login()
    assert shared.rows() == ROWS


def test_rows_survive_scaling_to_zero_and_back(lab: Lab, shared: Database) -> None:
    """Meanwhile no container has the volume."""
    shared.deploy("replicas = 0")
    wait(lambda: [e["used_by"] for e in shared.volumes()] == [[]], "the removal")
    assert lab.containers("n1", "db") == []
    shared.deploy()
    assert shared.rows() == ROWS


def test_the_volume_is_listed_copied_and_not_removable(lab: Lab, shared: Database):
    """As a named volume is."""
    (volume,) = shared.volumes()
    assert (volume["state"], volume["used_by"]) == ("in-use", ["db/postgres.1"])
    assert volume["size"] > 0
    name, saved = f"db/{volume['volume']}@n1", lab.folder / "PG_VERSION"
    lab.edgectl("cp", f"volume/{name}:/PG_VERSION", str(saved))
    assert saved.read_text().strip().isdecimal()
    lab.edgectl("volumes", "remove", name, "--yes", code=1)


def test_plan_warns_where_a_copy_would_start_empty(lab: Lab, shared: Database) -> None:
    """The image's configuration comes from the cache by now."""

    def warnings(more: str) -> list[str]:
        planned = lab.edgectl("plan", shared.manifest(more), "-o", "json", code=None)
        return json.loads(planned.stdout)["warnings"]

    changed = 'env = { V = "2" }\n'
    assert warnings(changed) == []
    for more in (f"{changed}[rollout]", f'volumes = ["pg:{postgres_image.DATA}"]'):
        (warning,) = warnings(more)
        assert postgres_image.DATA in warning


@pytest.mark.long
def test_rows_survive_a_power_cut_and_a_delete(lab: Lab) -> None:
    """They go only with `volumes remove`."""
    database = filled(lab, "cut")
    lab.lab("kill", "n1")
    lab.lab("boot", "n1")
    database.wait_for_login()
    lab.edgectl("delete", "cut")
    database.set_password("again")
    database.deploy()
    assert database.rows() == ROWS
    lab.edgectl("delete", "cut")
    (volume,) = database.volumes()
    lab.edgectl("volumes", "remove", f"cut/{volume['volume']}@n1", "--yes")
    assert database.volumes() == []
