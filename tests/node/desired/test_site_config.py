"""The cached site configuration."""

import pytest

from edge import trust
from node.desired.site_config import SiteConfig, movable_replicas
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")
WEB = a.workload(failover="available", replicas=2)


def new_config() -> SiteConfig:
    """Return n1's configuration in a site of two, with a movable deployment."""
    documents = (a.signed(a.deployment(workloads=(WEB,))), a.signed(a.node(N2)))
    ledger = a.ledger_of([*a.enrolled(N1, N2), *documents], me=N1.id)
    return SiteConfig(ledger=ledger, port=8445)


def accept(ledger: trust.Ledger, document: a.Document) -> None:
    verdict = trust.judge(a.signed(document), ledger, a.NOW)
    assert isinstance(verdict, trust.Accepted), verdict
    ledger.record(verdict)


def test_cached_result_is_the_same_object() -> None:
    """Callers detect changes by identity."""
    config = new_config()
    slots = ("web/web.1", "web/web.3")
    once = config.filter_movable_replicas(slots)
    assert list(once) == ["web/web.1"]
    assert config.filter_movable_replicas(slots) is once


def test_different_slots_give_a_different_result() -> None:
    config = new_config()
    config.filter_movable_replicas(("web/web.1",))
    assert list(config.filter_movable_replicas(("web/web.2", "web/web.1"))) == [
        "web/web.1",
        "web/web.2",
    ]
    assert config.filter_movable_replicas(()) == {}


def test_newer_document_invalidates_the_cache() -> None:
    config = new_config()
    assert config.find_movable_replica("web/web.2") is not None
    one = a.workload(failover="available", replicas=1)
    accept(config.ledger, a.deployment(version=2, workloads=(one,)))
    movable = config.find_movable_replica("web/web.1")
    assert movable is not None
    assert movable.version == 2
    assert config.find_movable_replica("web/web.2") is None


def test_unknown_slot_is_not_movable() -> None:
    config = new_config()
    assert config.find_movable_replica("db/db.1") is None
    assert config.find_movable_replica("db/db.1") is None


def test_site_plan_fills_the_roster() -> None:
    config = new_config()
    config.refresh()
    assert not config.roster.members
    accept(config.ledger, a.plan(N1, N2))
    config.refresh()
    assert set(config.roster.members) == {N1.id, N2.id} == set(config.nodes)


def test_per_site_slot_is_movable_and_per_device_slot_is_not() -> None:
    config = new_config()
    broker = a.workload("broker", every="site", failover="available")
    agent = a.workload("agent", every="*")
    accept(config.ledger, a.deployment("iot", workloads=(agent, broker)))
    slots = ("iot/broker~home", "iot/broker.1", "iot/agent@n1")
    assert list(config.filter_movable_replicas(slots)) == ["iot/broker~home"]


def test_announcing_an_unknown_revision_keeps_a_planned_replica_movable() -> None:
    """Otherwise the failover loop would forget and re-read the announcement without end."""
    config = new_config()
    old = config.ledger.deployments["web"]
    config.revisions = lambda: {("web", 1): old}
    renamed = (a.workload("api", failover="available"),)
    accept(
        config.ledger, a.deployment(version=4, fallback=2, rollout=a.rollout(), workloads=renamed)
    )
    accept(config.ledger, a.plan(N1, N2, slots=(a.plan_slot("web/web.1", N2),)))
    planned = config.find_movable_replica("web/web.1")
    assert planned is not None
    config.announced = lambda: {"web/web.1": 3}
    assert config.find_movable_replica("web/web.1") == planned


@pytest.mark.parametrize("mode", ["available", "none"])
def test_replica_needs_its_lease_while_it_runs_a_strict_revision(mode: str) -> None:
    ledger = new_config().ledger
    strict = a.deployment(version=2, workloads=(a.workload(failover="strict"),))
    relaxed = a.deployment(version=3, workloads=(a.workload(failover=mode),))
    accept(ledger, relaxed)
    revisions = {("web", 2): strict, ("web", 3): relaxed}

    def needs_lease(running: int) -> bool:
        movable = movable_replicas(ledger, ["web/web.1"], revisions, {"web/web.1": running})
        return any(each.is_strict for each in movable.values())

    assert needs_lease(running=2)
    assert not needs_lease(running=3)
