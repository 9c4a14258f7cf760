"""The site's roster and placement inputs, from verified documents."""

from edge import trust
from edge.documents import Document, Plan, PlanSlot
from edge.documents.voices import Door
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


def is_relaxed(plan: Plan, *documents: Document) -> bool:
    signed = [*a.enrolled(N1, N2), *map(a.signed, documents)]
    roster = site_config.mesh_member_list(a.ledger_of(signed, me=N1.id), plan, "home", 8445)
    return roster.is_relaxed


def test_probing_is_relaxed_only_while_nothing_depends_on_it() -> None:
    slot = PlanSlot(slot="web/web.1", node="n1", device=N1.id, version=1, term=1)
    gateway = Door(site="far", by=N1.id, device=N3.id, number=3, port=9000)
    assert is_relaxed(a.plan(N1, N2))
    assert is_relaxed(a.plan(N1, N2), a.site_network(address="", failure_timeout=10.0))
    assert is_relaxed(a.plan(N1, slots=(slot,)))
    assert not is_relaxed(a.plan(N1, N2, slots=(slot,)))
    assert not is_relaxed(a.plan(N1, N2, doors=(gateway,)))
    assert not is_relaxed(a.plan(N1, N2), a.site_network())
