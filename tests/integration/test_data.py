"""The rows of a real PostgreSQL whose data folder is only a `VOLUME` of its image."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest

from tests.support import postgres_image
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.timeout(600)
MANIFEST = f"""
name = "NAME"

[workload.postgres]
image = "REGISTRY/{postgres_image.NAME}"
secrets = {{ password = "$POSTGRES_PASSWORD" }}
health = {{ tcp = ":{postgres_image.PORT}", every = "1s", start_period = "2m" }}
"""
ROWS = ["apples", "pears"]


@dataclass
class Database:
    """A deployment with one PostgreSQL."""

    lab: Lab
    name: str
    password: str = ""
    failover: str = 'failover = "none"\n'
    workload: str = "postgres"

    def manifest(self, more: str = "") -> str:
        """Write its manifest with more lines; return the path."""
        text = MANIFEST.replace("NAME", self.name) + self.failover + more
        renamed = text.replace("workload.postgres", f"workload.{self.workload}")
        return self.lab.manifest(self.name, renamed)

    @property
    def replica(self) -> dict[str, Any]:
        """Return its row of `edgectl ps`; of two during a handover, a healthy one."""
        rows = json.loads(self.lab.edgectl("ps", self.name, "-o", "json").stdout)
        own = (each for each in rows if each["workload"] == self.workload)
        return max(own, key=lambda each: each["healthy"])

    def states(self) -> dict[str, str]:
        """Return the state of its volume on each device."""
        return {each["node"]: each["state"] for each in self.volumes()}

    def deploy(self, more: str = "", *options: str) -> str:
        """Deploy it and wait until it is healthy; return what edgectl printed."""
        words = ("deploy", "--yes", "--timeout", "180s", *options, self.manifest(more))
        return self.lab.edgectl(*words).stderr

    def set_password(self, password: str) -> None:
        """Set or rotate its secret."""
        words = ("secret", "set", f"{self.name}/password", "--from-file", "-", "--yes")
        self.lab.edgectl(*words, given=password)
        self.password = password

    def change_password(self) -> str:
        """Give the role a new password, which the image would not take from the secret."""
        password = f"{self.password}-next"
        self.sql(f"ALTER ROLE postgres PASSWORD '{password}'")
        return password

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
        """Wait until it accepts the password that its container has."""
        login = 'psql --command=SELECT "postgresql://postgres:$POSTGRES_PASSWORD@127.0.0.1"'
        words = ("exec", self.name, "--", "sh", "-c", login)
        wait(lambda: self.lab.edgectl(*words, code=None).returncode == 0, "a login")

    def volumes(self) -> list[dict[str, Any]]:
        """Return its rows of `edgectl volumes`."""
        listed = self.lab.rows("volumes")
        return [each for each in listed["volumes"] if each["deployment"] == self.name]


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    """Two devices, and the image in their registry."""
    with lab_pool.lease(__file__, nodes=2) as lab:
        postgres_image.push(lab)
        yield lab


@pytest.fixture(scope="module")
def shared(lab: Lab) -> Database:
    """A database with rows; each test but the last leaves it running."""
    return filled(lab, "db")


def filled(lab: Lab, name: str, more: str = "") -> Database:
    """Deploy a database and fill it."""
    database = Database(lab, name)
    database.set_password("first")
    database.deploy(more)
    database.fill()
    return database


@contextmanager
def crowded(lab: Lab, node: str) -> Iterator[None]:
    """Make a device the worse choice for new replicas."""
    text = 'name = "crowd"\n[workload.web]\nimage = "REGISTRY/web:1"\nreplicas = 2\n'
    lab.edgectl("deploy", "--yes", "--on", node, lab.manifest("crowd", text))
    yield
    lab.edgectl("delete", "crowd")


def test_rows_survive_an_update(lab: Lab, shared: Database) -> None:
    """The container is replaced."""
    node = shared.replica["node"]
    before = lab.containers(node, "db")
    shared.deploy('env = { TZ = "UTC" }')
    assert lab.containers(node, "db") != before
    assert shared.rows() == ROWS


@pytest.mark.long
def test_rows_survive_a_rolling_update(shared: Database) -> None:
    shared.deploy('env = { ROLLING = "yes" }\n[rollout]\nhealthy_for = "1s"')
    assert shared.rows() == ROWS
    shared.deploy()


@pytest.mark.long
def test_rows_survive_a_secret_rotation(shared: Database) -> None:
    """A secret in a variable needs a new container."""
    shared.set_password(shared.change_password())
    shared.wait_for_login()
    assert shared.rows() == ROWS


@pytest.mark.long
def test_rows_survive_scaling_to_zero_and_back(lab: Lab, shared: Database) -> None:
    """Meanwhile no container has the volume."""
    node = shared.replica["node"]
    shared.deploy("replicas = 0")
    wait(lambda: [e["used_by"] for e in shared.volumes()] == [[]], "the removal")
    assert lab.containers(node, "db") == []
    with crowded(lab, node):
        shared.deploy()
    assert shared.rows() == ROWS


@pytest.mark.long
def test_rows_survive_a_stop_with_a_secret_rotation(lab: Lab, shared: Database) -> None:
    node = shared.replica["node"]
    password = shared.change_password()
    lab.edgectl("stop", "db")
    assert lab.containers(node, "db") == []
    shared.set_password(password)
    with crowded(lab, node):
        lab.edgectl("start", "db")
    shared.wait_for_login()
    assert shared.rows() == ROWS


def test_the_volume_is_listed_copied_and_not_removable(lab: Lab, shared: Database):
    (volume,) = shared.volumes()
    assert (volume["state"], volume["used_by"]) == ("in-use", ["db/postgres.1"])
    assert volume["size"] > 0
    name, saved = f"db/{volume['volume']}@{volume['node']}", lab.folder / "PG_VERSION"
    lab.edgectl("cp", f"volume/{name}:/PG_VERSION", str(saved))
    assert saved.read_text().strip().isdecimal()
    lab.edgectl("volumes", "remove", name, "--yes", code=1)


def test_plan_shows_a_refusal_where_a_copy_would_start_empty(lab: Lab, shared: Database) -> None:
    """The image's configuration comes from the cache by now."""

    def warnings(more: str) -> list[str]:
        planned = lab.edgectl("plan", shared.manifest(more), "-o", "json", code=None)
        return json.loads(planned.stdout)["warnings"]

    changed = 'env = { V = "2" }\n'
    assert warnings(changed) == []
    assert warnings(f"{changed}[rollout]") == []
    overlap = f'{changed}[rollout]\norder = "start-first"'
    for more in (overlap, f'volumes = ["pg:{postgres_image.DATA}"]'):
        (warning,) = warnings(more)
        assert postgres_image.DATA in warning


def test_rows_survive_a_drain(lab: Lab, shared: Database) -> None:
    """The data moves too, and the next container gets the same volume."""
    node = shared.replica["node"]
    lab.edgectl("node", "drain", node, "--wait")
    shared.deploy('env = { DRAINED = "yes" }')
    assert shared.replica["node"] != node
    assert shared.rows() == ROWS
    wait(lambda: node not in shared.states(), "the old device to delete its data")
    lab.edgectl("node", "uncordon", node)


@pytest.mark.long
def test_leave_data_starts_empty_and_doctor_shows_how_to_return(lab: Lab, shared: Database):
    node = shared.replica["node"]
    lab.edgectl("node", "drain", node, "--wait", "--leave-data")
    wait(lambda: shared.replica["healthy"], "the empty database")
    assert node in lab.edgectl("ps", "db").stdout
    (old,) = [each["volume"] for each in shared.volumes() if each["node"] == node]
    lab.edgectl("volumes", "reattach", f"db/{old}@{node}", code=1)  # it is drained
    lab.edgectl("node", "uncordon", node)
    assert shared.replica["node"] != node
    assert shared.states() == {node: "left-behind", shared.replica["node"]: "in-use"}
    return_to_data(lab, shared, node)


def return_to_data(lab: Lab, database: Database, node: str) -> None:
    """Run the command that `doctor` prints, then remove the empty volume."""
    assert "data-left-behind" in lab.edgectl("events", "-o", "json").stdout
    findings = json.loads(lab.edgectl("doctor", "-o", "json", code=1).stdout)
    (advice,) = [each["advice"] for each in findings if each["subject"] == "volumes"]
    lab.edgectl(*advice.split()[1:])
    assert (database.replica["node"], database.rows()) == (node, ROWS)
    wait(lambda: "left-behind" in database.states().values(), "the other copy's stop")
    (empty,) = [each for each in database.volumes() if each["node"] != node]
    name = f"{database.name}/{empty['volume']}@{empty['node']}"
    wait(
        lambda: not lab.edgectl("volumes", "remove", name, "--yes", code=None).returncode,
        "the removal",
    )
    wait(lambda: name not in lab.edgectl("doctor", code=None).stdout, "a new report")


@pytest.mark.long
def test_a_rename_leaves_an_image_volume_behind_and_keeps_a_named_one(
    lab: Lab, shared: Database
) -> None:
    """The warning names the volume; mounted by name, it follows further renames."""
    (old,) = shared.volumes()
    shared.workload = "renamed"
    assert old["volume"] in shared.deploy("", "--leave-data")
    (left,) = [each for each in shared.volumes() if each["volume"] == old["volume"]]
    assert left["state"] == "left-behind"
    named = f'volumes = ["{old["volume"]}:{postgres_image.DATA}"]'
    shared.workload = "rescued"
    shared.deploy(named, "--leave-data")  # that of `renamed`
    assert shared.rows() == ROWS
    shared.workload = "renamed-again"
    with crowded(lab, old["node"]):
        shared.deploy(named)
    assert shared.rows() == ROWS
    lab.edgectl("delete", shared.name)


@pytest.mark.long
def test_a_start_without_the_data_of_a_lost_device_is_reported_and_can_be_undone(lab: Lab) -> None:
    database = Database(lab, "moves", failover="")
    database.set_password("first")
    database.deploy()
    database.fill()
    node = database.replica["node"]
    lab.lab("kill", node)
    lab.edgectl("node", "drain", node, "--leave-data")
    wait(lambda: database.replica["healthy"] and database.replica["node"] != node, "it")
    lab.lab("boot", node)
    wait(lambda: database.states().get(node) == "left-behind", "the old volume")
    lab.edgectl("node", "uncordon", node)
    wait(
        lambda: "data-left-behind" in lab.edgectl("alerts", "-o", "json", code=None).stdout,
        "the alert",
        within=240,
    )
    return_to_data(lab, database, node)
    lab.edgectl("delete", "moves")


@pytest.mark.long
def test_rows_survive_a_site_power_cut_and_a_late_boot(lab: Lab) -> None:
    """The takeover of a stateless replica shows that the usual delay is over."""
    database = Database(lab, "late", failover="")
    database.set_password("first")
    database.deploy()
    node = database.replica["node"]
    (other,) = {"n1", "n2"} - {node}
    web = 'name = "web"\n[workload.web]\nimage = "REGISTRY/web:1"\nreplicas = 2\n'
    lab.edgectl("deploy", "--yes", lab.manifest("web", web))
    database.fill()
    lab.lab("kill", other)
    lab.lab("kill", node)
    lab.lab("boot", other)
    wait(lambda: len(lab.containers(other, "web")) == 2, "the stateless takeover")
    wait(lambda: not database.replica["healthy"], "the hub's report", within=180)
    assert lab.containers(other, "late") == []
    lab.lab("boot", node)
    database.wait_for_login()
    assert database.rows() == ROWS
    lab.edgectl("delete", "late")
    lab.edgectl("delete", "web")


@pytest.mark.long
def test_rows_survive_a_power_cut_and_a_delete(lab: Lab) -> None:
    """They go only with `volumes remove`."""
    database = filled(lab, "cut")
    node = database.replica["node"]
    lab.lab("kill", node)
    lab.lab("boot", node)
    database.wait_for_login()
    password = database.change_password()
    lab.edgectl("delete", "cut")
    database.set_password(password)
    database.deploy()
    assert database.rows() == ROWS
    lab.edgectl("delete", "cut")
    (volume,) = database.volumes()
    lab.edgectl("volumes", "remove", f"cut/{volume['volume']}@{node}", "--yes")
    assert database.volumes() == []
