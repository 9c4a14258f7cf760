"""Who dies, what stops: the table of docs/hubs.md, on machines with cables."""

import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support import postgres
from tests.support.hubs_lab import HUBS, NODES, HubsLab, hubs_lab
from tests.support.labs import wait
from tests.support.moving_operator import Operator

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
BROKER_PORT = 8883
UNITS_USER = 61184
"""The first number that systemd gives a `DynamicUser`."""
RIGHTS = """SELECT DISTINCT usename, usesuper,
    EXISTS (SELECT FROM pg_auth_members WHERE member = usesysid)
    FROM pg_stat_activity JOIN pg_user USING (usename, usesysid)
    WHERE application_name LIKE 'edge-hub %'"""
"""Who the hubs are, and whether that is a superuser or has the rights of any role."""
STAGED = """
[rollout]
strategy = "canary"
waves = ["1", "100%"]
healthy_for = "3s"
"""


@pytest.fixture(scope="module")
def up(tmp_path_factory) -> Iterator[HubsLab]:
    """With one deployment that is never changed."""
    with hubs_lab(tmp_path_factory.mktemp("hubs")) as made:
        made.deploy("steady")
        made.deploy()
        yield made


@pytest.fixture
def fleet(up: HubsLab) -> Iterator[HubsLab]:
    """Whatever happens to servers touches no container."""
    up.both()
    before = up.containers("steady")
    yield up
    assert up.containers("steady") == before
    assert_no_traceback(up)


def assert_no_traceback(fleet: HubsLab) -> None:
    """Of any hub, at any time."""
    for each in HUBS:
        assert "Traceback" not in fleet.said(each), fleet.said(each)


def revisions(fleet: HubsLab) -> list[int]:
    """What the hub says is healthy of web."""
    return [e["revision"] for e in fleet.lab.rows_or_none("ps", "web") if e["healthy"]]


@contextmanager
def without_database(fleet: HubsLab) -> Iterator[None]:
    """Take its power for a while; the leader ends, and the follower waits."""
    leader, follower = fleet.both()
    fleet.lab.lab("kill", "db")
    wait(lambda: not fleet.pid(leader), "the end of the leader")
    yield
    fleet.lab.lab("boot", "db")
    wait(lambda: revisions(fleet), "the follower to lead", every=1)
    assert fleet.both() == [follower, leader]


def test_people_are_told_who_leads(fleet: HubsLab) -> None:
    """On a hub's machine, and from afar."""
    rows = json.loads(fleet.lab.run("hub2", "edge-hub status -o json"))["hubs"]
    assert [each["role"] for each in rows] == ["leader", "follower"]
    for words in ("doctor", "events"):
        said = fleet.lab.edgectl(words).stdout
        assert f"{rows[0]['address']} leads in term {rows[0]['term']}" in said
        assert f"{rows[1]['address']} follows" in said


@pytest.mark.parametrize(
    ("fault", "cure"), [("freeze", "thaw"), ("kill", "boot"), ("cut", "heal")]
)
def test_the_follower_goes_on_for_a_lost_leader(fleet: HubsLab, fault, cure) -> None:
    """One command waits for it; the old one ends, and leaves the broker alone."""
    leader, follower = fleet.both()
    old = fleet.pid(leader)
    fleet.lab.lab(fault, leader)
    fleet.deploy()
    log = fleet.machines.log_of(follower, "edge-hub")
    connections = log.read_text().count("connected to the broker")
    fleet.lab.lab(cure, leader)
    wait(lambda: fleet.pid(leader) != old, "the end of the old leader")
    assert fleet.both() == [follower, leader]
    fleet.deploy()
    assert log.read_text().count("connected to the broker") == connections


@pytest.mark.parametrize(("more", "moment"), [("", "took it in"), (STAGED, "wave 1")])
def test_a_deploy_outlives_its_leader(fleet: HubsLab, more: str, moment: str) -> None:
    """At once or in waves: the same command follows it to its end."""
    leader, before = fleet.both()[0], max(revisions(fleet))
    words = (sys.executable, "-m", "edge.ctl.main", "deploy", fleet.manifest(more=more))
    with subprocess.Popen(
        (*words, "--yes", "--timeout", "120s"),
        env=fleet.lab.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as deploying:
        assert any(moment in line for line in deploying.stdout)
        os.kill(fleet.pid(leader), signal.SIGKILL)
        said = deploying.stdout.read()
    assert deploying.returncode == 0, said
    wait(lambda: revisions(fleet) == [before + 1] * len(NODES), "the new version")


def test_a_lost_follower_stops_nothing(fleet: HubsLab) -> None:
    """Its address is still in the name."""
    leader, follower = fleet.both()
    fleet.lab.lab("kill", follower)
    fleet.deploy()
    fleet.lab.lab("boot", follower)
    assert fleet.both() == [leader, follower]


@pytest.mark.parametrize("lost", [["broker"], ["broker2"], ["broker", "broker2"]])
def test_brokers_end_and_the_next_deploy_arrives(fleet: HubsLab, lost) -> None:
    """Through the other machine; or through one that begins with nothing."""
    for each in lost:
        os.kill(fleet.machines.pid_of(each, "ejabberd"), signal.SIGKILL)
    for each in lost[1:]:
        wait(lambda e=each: not fleet.machines.pid_of(e, "ejabberd"), "its end")
        fleet.lab.lab("start", each)
    fleet.deploy()
    fleet.lab.lab("up", "--no-dashboard")


def test_a_read_only_database_refuses_changes_and_no_more(fleet: HubsLab) -> None:
    """The leader stays, and shows the fleet."""
    hubs, before = fleet.both(), revisions(fleet)
    change = "ALTER SYSTEM SET default_transaction_read_only = "
    postgres.ask(fleet.database, f"{change}on", "SELECT pg_reload_conf()")
    said = fleet.lab.edgectl("deploy", fleet.manifest(), code=None).stderr
    shown = revisions(fleet)
    postgres.ask(fleet.database, f"{change}off", "SELECT pg_reload_conf()")
    assert "let it be written" in said
    assert (shown, fleet.both()) == (before, hubs)
    fleet.deploy()


def test_a_full_database_refuses_changes_and_no_more(fleet: HubsLab) -> None:
    """Its documents are on a small disk for this."""
    hubs, before = fleet.both(), revisions(fleet)
    small = fleet.machines.lab.machine("db").run / "small"
    small.mkdir()
    move = "ALTER TABLE documents SET TABLESPACE "
    make = f"CREATE TABLESPACE small LOCATION '{small}'"
    postgres.ask(fleet.database, make, f"{move}small")
    with pytest.raises(OSError, match="No space"):
        (small / "filler").write_bytes(bytes(2**26))
    (fleet.lab.folder / "large").write_text(secrets.token_hex(30_000))
    path = fleet.manifest(more='files = { "/www/large" = "large" }')
    said = fleet.lab.edgectl("deploy", path, code=None).stderr
    shown = revisions(fleet)
    (small / "filler").unlink()
    postgres.ask(
        fleet.database, f"{move}pg_default", "DROP TABLESPACE small", "CHECKPOINT"
    )
    assert "make room on its disk" in said
    assert (shown, fleet.both()) == (before, hubs)
    fleet.lab.edgectl("deploy", path)


def test_devices_bring_back_what_a_database_forgot(fleet: HubsLab) -> None:
    """It starts anew twice; the second time without two deploys and two leaders."""
    data, copy = fleet.lab.machine("db") / "state/data", fleet.lab.folder / "copy"
    with without_database(fleet):
        shutil.copytree(data, copy)
    fleet.deploy()
    os.kill(fleet.pid(fleet.both()[0]), signal.SIGKILL)
    fleet.deploy()
    newest, containers = revisions(fleet), fleet.containers("web")
    with without_database(fleet):
        shutil.rmtree(data)
        copy.rename(data)
    wait(lambda: "signs again" in fleet.lab.edgectl("events").stdout, "all", every=2)
    assert (revisions(fleet), fleet.containers("web")) == (newest, containers)
    fleet.deploy()


def test_the_manual_leads_from_sqlite_to_two_hubs(up: HubsLab) -> None:
    """And back. It is the last test: the machines get a new fleet, the default one."""
    operator, lab = Operator(up), up.lab
    operator.clear()
    operator.begin()
    up.deploy("steady")
    containers = up.containers("steady")
    assert [up.peers(each, BROKER_PORT) for each in NODES] == [["hub"], ["hub"]]
    assert operator.status("hub")["url"] == f"https://{up.address('hub')}:8443"

    operator.follow("From SQLite to PostgreSQL", *["db"] * 2)
    state = lab.machine("hub") / "state"
    os.chown(state, UNITS_USER, UNITS_USER)
    operator.follow("From SQLite to PostgreSQL", *["hub"] * 6, number=1)
    assert (state / "pgpass").stat().st_uid == UNITS_USER
    operator.name("hub")
    operator.follow("A name for the hub", "hub", "hub", "hub", "operator")
    operator.follow("A second hub", "hub", "hub2", "hub2", "hub2")
    operator.name(*HUBS)
    assert up.both() == [*HUBS]
    assert postgres.ask(up.database, RIGHTS) == [("tutti", False, False)]
    up.deploy()

    lab.lab("kill", "hub")
    for each in NODES:
        wait(lambda e=each: up.peers(e, BROKER_PORT) == ["hub2"], each, within=90)
    up.deploy()

    operator.name("hub2")
    operator.follow("Back to one hub with SQLite", *["hub2"] * 3)
    lab.lab("kill", "db")
    up.deploy()
    assert up.containers("steady") == containers
    assert_no_traceback(up)
