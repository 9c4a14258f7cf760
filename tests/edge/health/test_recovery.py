"""The notifications of a site that loses a device, or its power."""

import pytest
from msgspec.structs import replace

from edge import health
from edge.api.nodes import DataStatusRow, ReplicaRow
from edge.model import DeviceProblem, Health, conditions
from edge.model.replication import Replicate
from edge.model.status import NO_DIRECT_PATH_PROBLEM
from edge.tools.ctl.fleet import overview
from edge.upgrades.releases import REBOOTING_FEATURE
from hub.alerts import detection, lifecycle, loop
from tests.support import builders
from tests.support.health import api_rows
from tests.support.stateful import Fleet, database

LEASE_HOLD = (conditions.create(conditions.HOLD, "failover"),)
NODES = ("n1", "n2", "n3")


def data(role, **changes):
    return (DataStatusRow(slots=("notes/db.1",), role=role, **changes),)


class Site:
    """The database is on n1, its copy on n2, and a service that needs it on n3."""

    def __init__(self, failover="strict", failover_after=60, **settings):
        fleet = Fleet()
        voters = builders.signed(builders.voters(*fleet.devices.values()))
        fleet.state.add_document(builders.trust.judge(voters, fleet.state.ledger, builders.NOW))
        db = database(
            failover=failover, replicate=Replicate(failover_after=failover_after), **settings
        )
        fleet.deploy(db, builders.workload("web", failover="available", site_needs=("db",)))
        self.rows = api_rows(fleet.state, replicas=(), unplaced={})
        self.state = lifecycle.AlertState()
        self.device("n1", data=data("primary"))
        self.device("n2", data=data("copy"))
        self.replica("db", "n1")
        self.replica("web", "n3")

    def device(self, name, state="ready", **changes):
        changes |= {"state": state, "reporting": state in {"ready", "partitioned"}}
        nodes = [replace(e, **changes) if e.name == name else e for e in self.rows.nodes]
        self.rows = replace(self.rows, nodes=nodes)
        for row in self.rows.replicas:
            if row.node == name and not changes["reporting"]:
                self.replica(row.workload, name, "unknown")

    def replica(self, workload, node, state="running", **changes):
        row = ReplicaRow(
            deployment="notes",
            workload=workload,
            replica=f"{workload}.1",
            slot=f"notes/{workload}.1",
            revision=1,
            wanted=1,
            node=node,
            site="home",
            state=state,
            healthy=state == "running",
            **changes,
        )
        others = (each for each in self.rows.replicas if each.workload != workload)
        self.rows = replace(self.rows, replicas=(*others, row))

    def run(self, seconds, kind=""):
        """Return the notifications of one kind, or else the critical ones."""
        sent = []
        for _ in range(0, seconds, 10):
            self.rows = replace(self.rows, now=self.rows.now + 10)
            problems = detection.detect(health.find_problems(self.rows), self.rows)
            before = self.state.alerts
            self.state = lifecycle.update_alerts(self.state, problems, self.rows.now)
            sent += (e.row for e in loop.alerts_to_notify(before, self.state.alerts))
        return [e for e in sent if not e.ended_at and (e.kind == kind if kind else e.is_critical)]

    def cut_power_and_lose_n1(self, seconds):
        for name in NODES:
            self.device(name, "offline")
        assert not self.run(seconds)
        self.device("n2", data=data("copy", generation=1))
        self.device("n3")
        self.replica("web", "n3", "waiting")


@pytest.mark.parametrize("event", ["power loss", "split", "site power cut"])
def test_a_failover_in_time_raises_no_critical_alert(event):
    site = Site()
    if event == "site power cut":
        site.cut_power_and_lose_n1(280)
    elif event == "split":
        site.device("n1", "partitioned")
        site.replica("db", "n1", "waiting", conditions=LEASE_HOLD)
    else:
        site.device("n1", "dead")
        site.replica("web", "n3", "backing-off")
    site.run(80)
    site.replica("db", "n2", "starting")
    site.run(40)
    site.replica("db", "n2")
    site.run(20)
    alerts = site.state.alerts
    assert not [each for each in (*alerts.open, *alerts.ended) if each.row.is_critical]


@pytest.mark.parametrize("is_power_cut", [False, True])
def test_a_copy_that_waits_for_promotion_is_critical(is_power_cut):
    site = Site("available", failover_after=30)
    if is_power_cut:
        site.cut_power_and_lose_n1(30)
    else:
        site.device("n1", "dead")
    (alert,) = site.run(400 if is_power_cut else 100, "workload-down")  # n1 may still be booting
    assert alert.is_critical
    assert "notes/db" in alert.subjects


@pytest.mark.parametrize(
    ("settings", "name", "changes"),
    [
        ({"failover": "none"}, "n2", {}),
        ({"failover_after": 3600}, "n2", {}),
        ({}, "n2", {"data": ()}),
        ({}, "n2", {"data": data("copy", hold="outdated")}),
        ({}, "n2", {"data": data("copy", is_damaged=True)}),
        ({}, "n3", {"state": "dead"}),
    ],
)
def test_an_outage_that_needs_a_person_is_not_delayed(settings, name, changes):
    site = Site(**settings)
    site.device("n1", "dead")
    site.device(name, **changes)
    assert "notes/db" in site.run(70, "workload-down")[0].subjects


def test_a_crash_ends_the_grace_period():
    site = Site()
    site.device("n1", "dead")
    site.run(30)
    site.replica("db", "n2", "backing-off")
    assert site.run(40)


def start_slowly(period, **changes):
    site = Site(health=Health(tcp=":80", start_period=period))
    hold = conditions.create(conditions.HOLD, "needs")
    site.replica("db", "n1", "starting", since=site.rows.now, **changes)
    site.replica("web", "n3", "waiting", conditions=(hold,))
    return site


@pytest.mark.parametrize("period", [180, 900])
def test_an_outage_is_critical_only_after_the_start_period(period):
    site = start_slowly(period, term=1)
    assert not site.run(period, "workload-down")
    assert site.run(80, "workload-down")


def test_a_dependant_has_time_to_start_after_a_start_period():
    site = start_slowly(180)
    site.run(170)
    site.replica("db", "n1", since=site.rows.now)
    site.replica("web", "n3", "starting")
    site.run(20)
    assert "workload-down" not in {each.kind for each in site.state.alerts.open}
    assert site.run(60)


def test_a_start_period_does_not_hide_a_crash():
    assert start_slowly(180, restarts=1).run(70)


def test_a_slow_start_without_a_failure_has_no_grace_period():
    site = Site()
    site.replica("db", "n1", "starting")
    assert site.run(70)


@pytest.mark.parametrize(("state", "seconds"), [("backing-off", 40), ("running", 340)])
def test_a_first_deploy_waits_for_its_needs_until_they_fail_or_time_is_up(state, seconds):
    site = Site()
    hold = conditions.create(conditions.HOLD, "needs")
    site.replica("db", "n1", "pulling", term=1)
    site.replica("web", "n3", "waiting", term=1, conditions=(hold,))
    assert not site.run(300)
    site.replica("db", "n1", state, term=1)
    assert "notes/web" in site.run(seconds)[0].subjects


def test_an_earlier_short_outage_does_not_make_a_failover_critical():
    site = Site()
    site.replica("db", "n1", "starting")
    site.run(50)
    site.replica("db", "n1")
    site.run(30)
    site.device("n1", "dead")
    assert not site.run(90)
    assert site.run(50)


@pytest.mark.parametrize("state", ["dead", "offline", "leaving"])
@pytest.mark.parametrize(
    ("failover", "name"), [("available", "n1"), ("available", "n2"), ("strict", "n3")]
)
def test_a_lost_primary_standby_or_voter_notifies_after_five_minutes(failover, name, state):
    site = Site(failover)
    site.device(name, state)
    assert not site.run(330, "redundancy-lost")
    (alert,) = site.run(10, "redundancy-lost")
    assert f"edgectl node replace {name}" in alert.advice
    assert alert.is_advisory
    site.device(name, "revoked")
    site.run(130)
    assert alert.id in {each.id for each in site.state.alerts.ended}


@pytest.mark.parametrize(
    ("names", "changes"),
    [
        (NODES, {"state": "offline"}),
        (["n2"], {"state": "relayed"}),
        (["n2"], {"state": "dead", "features": (REBOOTING_FEATURE,)}),
    ],
    ids=["whole site", "uplink", "reboot"],
)
def test_other_absences_lose_no_redundancy(names, changes):
    site = Site("available")
    for name in names:
        site.device(name, **changes)
    assert not site.run(500, "redundancy-lost")


def test_flapping_passes_status_while_the_device_is_stable_and_notifies_once():
    site = Site()
    healthy = api_rows(Fleet().state)
    for notifications in (1, 0):
        site.rows = replace(site.rows, reconnects={"n1": 6}, reconnected_at={"n1": site.rows.now})
        assert len(site.run(290, "flapping")) == notifications
        for is_ok in (False, True):
            (alert,) = (each.row for each in site.state.alerts.open if each.kind == "flapping")
            assert overview.summarise(healthy, [alert]).ok == is_ok
            assert not site.run(10, "flapping")


@pytest.mark.parametrize("has_data", [True, False])
def test_unused_voter_counts_only_if_a_standby_would_be_isolated_without_it(has_data):
    site = Site("available")
    if not has_data:
        site.device("n1", data=())
        site.device("n2", data=())
    site.device("n3", "dead")
    assert bool(site.run(500, "redundancy-lost")) == has_data


def test_third_device_does_not_count_for_data_that_never_fails_over():
    site = Site("none")
    site.device("n3", "dead")
    assert not site.run(500, "redundancy-lost")


def split_site():
    site = Site()
    fault = DeviceProblem(NO_DIRECT_PATH_PROBLEM, "no direct path", "repair the LAN")
    for name in NODES:
        site.device(name, problems=(fault,))
    return site


def test_lan_split_without_failover_fails_status_at_once_and_raises_one_alert():
    site = split_site()
    status = overview.summarise(site.rows, [])
    assert (status.ok, status.next_steps) == (False, ("site home: repair the LAN",))
    (alert,) = site.run(120, "device-degraded")
    assert set(alert.subjects) == set(NODES)


def test_lan_split_ends_when_the_cut_off_device_is_switched_off():
    site = split_site()
    site.run(120)
    site.device("n1", problems=())
    site.device("n2", problems=())
    site.device("n3", "dead")
    site.run(180)
    assert not overview.summarise(site.rows, []).next_steps
    assert "device-degraded" not in {each.kind for each in site.state.alerts.open}
