"""The site's roster and placement inputs, from verified documents."""

from edge import trust
from node.desired import site_config
from tests.support import builders as a

N1, N2, N3 = a.Device("n1"), a.Device("n2"), a.Device("n3")
WEB = a.workload(failover="available", replicas=2)


def ledger(**changes: object) -> trust.Ledger:
    documents = (a.signed(a.deployment(workloads=(WEB,))), a.signed(a.node(N2)))
    return a.ledger_of([*a.enrolled(N1, N2), *documents], me=N1.id, **changes)


def test_roster_has_only_verified_members() -> None:
    """The hub can list any device in its plan."""
    plan = a.plan(N1, N2, N3)
    result = site_config.mesh_member_list(ledger(), plan, "home", 8445)
    assert set(result.members) == {N1.id, N2.id}
    assert result.members[N2.id].mesh == N2.keys.mesh


def test_site_and_labels_come_from_the_operators_approval() -> None:
    views = site_config.devices_for_placement(ledger(), a.plan(N1, N2))
    assert views[N2.id].site == a.node(N2).site
    assert a.node(N2).labels.items() <= dict(views[N2.id].labels).items()
    assert views[N2.id].labels["fact.arch"] == "amd64"


def test_reserved_memory_is_not_available_for_failover() -> None:
    member = a.site_member(N2, reserved=100)
    plan = a.plan(members=(member,))
    facts = member.facts
    assert facts is not None
    assert site_config.devices_for_placement(ledger(), plan)[N2.id].memory == facts.memory - 100


def test_only_slots_within_the_signed_count_are_movable() -> None:
    slots = ("web/web.1", "web/web.3", "web/web@n1", "db/db.1", "web/other.1")
    assert list(site_config.movable_replicas(ledger(), slots)) == ["web/web.1"]


def test_roster_is_empty_without_a_plan() -> None:
    assert not site_config.mesh_member_list(ledger(), None, "home", 8445).members
    config = site_config.SiteConfig(ledger=ledger(), port=8445)
    config.refresh()
    assert not config.planned
