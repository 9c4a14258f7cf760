"""Which replicas `edgectl restart` restarts together, and in which order."""

import threading
from collections import Counter

import pytest

from edge.errors import EdgeError
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client
from tests.support import builders, scripted_site

site = scripted_site.site
MEETING_TIMEOUT = 20.0


class Restarts:
    """Records the calls to restart a replica, each with the replicas that were down meanwhile."""

    def __init__(self, site, monkeypatch) -> None:
        self.order: list[str] = []
        self.overlaps: list[set[str]] = []
        self.meeting: set[str] = set()
        """These replicas stay down until all of them are, so they must restart together."""
        self.failures: Counter[str] = Counter()
        self._site = site
        self._down: set[str] = set()
        self._changed = threading.Condition()
        monkeypatch.setattr(call_client, "open_call", self._open_call)

    def _open_call(self, fleet, node, name, body):
        replica = body.slot.removeprefix("shop/")
        with self._changed:
            self.order.append(replica)
            self._down.add(replica)
            self.overlaps.append(set(self._down))
            self._changed.notify_all()
            if replica in self.meeting:
                assert self._changed.wait_for(self._have_met, MEETING_TIMEOUT)
            self._changed.wait(0.05)  # lets a replica begin that should have waited
            self._down.remove(replica)
            if self.failures[replica] > 0:
                self.failures[replica] -= 1
                raise EdgeError(f"{replica} fails again")
        return self._site.open_call(fleet, node, name, body)

    def _have_met(self) -> bool:
        return any(self.meeting <= each for each in self.overlaps)


@pytest.fixture
def restarts(site, monkeypatch) -> Restarts:
    return Restarts(site, monkeypatch)


def test_workloads_restart_together_and_their_replicas_in_turn(site, restarts):
    site.deploy(builders.workload("a", every="*"), builders.workload("b", every="*"))
    restarts.meeting = {"a@n2", "b@n2"}
    assert site.run("restart shop") == 0
    assert sorted(restarts.order) == [f"{e}@n{i}" for e in "ab" for i in (1, 2, 3)]
    assert all(len({each[0] for each in down}) == len(down) for down in restarts.overlaps)


@pytest.mark.parametrize("parallel", [1, 2])
def test_the_number_of_workloads_that_are_down_is_limited(site, restarts, parallel):
    site.deploy(*map(builders.workload, "abcde"))
    assert site.run(f"restart shop --parallel {parallel}") == 0
    assert len(restarts.order) == 5
    assert max(map(len, restarts.overlaps)) <= parallel


def test_a_workload_restarts_after_those_that_it_needs(site, restarts):
    site.deploy(
        builders.workload("api", needs=("db",)),
        builders.workload("app", needs=("api:started",)),
        builders.workload("db"),
        builders.workload("client", network_from="db"),
        together=True,
    )
    assert site.run("restart shop") == 0
    assert restarts.order == ["db.1", "client.1", "api.1", "app.1"]
    assert max(map(len, restarts.overlaps)) == 1


def test_a_replica_that_fails_beside_others_is_tried_again_alone(site, restarts):
    """It may need one of them without saying so."""
    site.deploy(*map(builders.workload, "abcd"))
    restarts.failures["b.1"] = 1
    restarts.meeting = {"b.1", "c.1"}
    assert site.run("restart shop --parallel 2") == 0
    assert sorted(restarts.order) == ["a.1", "b.1", "b.1", "c.1", "d.1"]
    assert {"b.1"} in restarts.overlaps[restarts.order.index("c.1") + 1 :]


def test_a_replica_that_keeps_failing_ends_the_restart(site, restarts):
    everywhere = (builders.workload(each, every="*") for each in "ab")
    site.deploy(*everywhere, builders.workload("c", every="*", needs=("a",)))
    restarts.failures["b@n1"] = 2
    assert site.run("restart shop") == 1
    assert [each for each in restarts.order if each[0] != "a"] == ["b@n1", "b@n1"]


def test_a_restart_whose_connection_was_lost_is_not_reported_as_left_out(site, monkeypatch):
    site.deploy(builders.workload("a"), builders.workload("b"))
    received = []

    def open_call(fleet, node, name, body):
        if body.slot == "shop/a.1" and not received:
            received.append(body.slot)
            raise CommandExit(ExitCode.UNREACHABLE, "lost the connection")
        if body.slot == "shop/a.1":
            raise call_client.DeviceUnreachable("no answer")
        return site.open_call(fleet, node, name, body)

    monkeypatch.setattr(call_client, "open_call", open_call)
    assert site.run("restart shop") == ExitCode.UNREACHABLE
    assert "cannot confirm that shop/a.1" in site.err
    assert "did not restart shop/a.1" not in site.err
