from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge import documents, model, placement
from edge.documents import Assignment, Plan, SiteMember, schemas
from edge.model import MIB
from edge.names import NodeName
from edge.upgrades.site_features import TRANSITIONS_MARK
from hub.fleet.devices import DeviceStatus, LivenessData, device_statuses, to_scheduler_node
from hub.placement import site_plans
from hub.placement.moves import DeploymentsToSchedule, ScheduledRevisions
from hub.placement.site_plans import FailoverPlanInput, FailoverPlanUpdate
from node.desired import site_config
from tests.support import builders, cdi
from tests.support.builders import Device, enrolled, ledger_of, place
from tests.support.fleets import received_report, statuses_of

DEVICES = tuple(Device(f"n{n}") for n in (1, 2, 3))
N1, N2, N3 = DEVICES
FLEET = statuses_of(ledger_of(enrolled(*DEVICES)), *DEVICES)
WEB = builders.deployment(workloads=(builders.workload(replicas=9, failover="available"),))
ON_N1 = builders.assignment(N1, replicas=(place("web/web.1"),))


def plan_input(*assigned: Assignment, **changes: Any) -> FailoverPlanInput:
    """Return the input for three devices at site home with these assignments."""
    fields: dict[str, Any] = {
        "fleet": builders.FLEET,
        "generation": 1,
        "statuses": FLEET,
        "deployments": {"web": WEB},
        "assignments": {each.device: each for each in assigned},
    }
    fields |= changes
    targets = DeploymentsToSchedule(deployments=ScheduledRevisions(fields.pop("deployments")))
    return FailoverPlanInput(**{"targets": targets, **fields})


def only(update: FailoverPlanUpdate) -> Plan:
    (plan,) = update.plans
    return plan


def slots(plan: Plan) -> dict[str, tuple[str, int]]:
    """Return slot → (owner, term)."""
    return {each.slot: (each.node, each.term) for each in plan.slots}


def facts_of(plan: Plan, name: str) -> model.Facts:
    result = next(each.facts for each in plan.members if each.name == name)
    assert result is not None
    return result


def with_n1(**changes: Any) -> dict[NodeName, DeviceStatus]:
    """Return the device statuses with n1 changed."""
    return {**FLEET, NodeName("n1"): replace(FLEET[NodeName("n1")], **changes)}


def test_plan_lists_members_and_slot_owners() -> None:
    plan = only(site_plans.build_failover_plans(plan_input(ON_N1)))
    assert (plan.site, plan.seq) == ("home", 1)
    assert [each.name for each in plan.members] == ["n1", "n2", "n3"]
    assert slots(plan) == {"web/web.1": ("n1", 1)}


def test_unchanged_plan_is_not_signed_again() -> None:
    plan = only(site_plans.build_failover_plans(plan_input(ON_N1)))
    assert (
        site_plans.build_failover_plans(plan_input(ON_N1, last={"home": plan}))
        == FailoverPlanUpdate()
    )


def test_sequence_continues_from_the_last_or_a_lost_plan() -> None:
    last = {"home": builders.plan(N1, seq=4)}
    assert only(site_plans.build_failover_plans(plan_input(ON_N1, last=last))).seq == 5
    assert (
        only(site_plans.build_failover_plans(plan_input(ON_N1, seq_floors={"plan/home": 8}))).seq
        == 9
    )


def test_new_generation_causes_a_new_plan() -> None:
    plan = only(site_plans.build_failover_plans(plan_input(ON_N1)))
    after = plan_input(ON_N1, last={"home": plan}, generation=2)
    assert only(site_plans.build_failover_plans(after)).generation == 2


def test_fixed_replicas_are_not_listed_as_slots() -> None:
    fixed = builders.workload("fixed")
    each_one = builders.workload("each", every="*", failover="available")
    both = builders.deployment("web", workloads=(fixed, each_one))
    assigned = builders.assignment(N1, replicas=(place("web/fixed.1"), place("web/each@n1")))
    plan = only(site_plans.build_failover_plans(plan_input(assigned, deployments={"web": both})))
    assert plan.slots == ()


def test_fixed_replicas_reserve_memory_and_ports() -> None:
    port = builders.port(8080, address="10.0.0.1")
    web = builders.workload(failover="strict", ports=(builders.port(8080),))
    fixed = builders.workload(
        "fixed", ports=(port, builders.port(9090)), resources=model.Resources(memory=64 * MIB)
    )
    both = builders.deployment("web", workloads=(web, fixed))
    taken = builders.assignment(N1, replicas=(place("web/fixed.1"), place("web/web.1")))
    plan = only(site_plans.build_failover_plans(plan_input(taken, deployments={"web": both})))
    assert plan.members[0].reserved == 64 * MIB
    assert plan.members[1].reserved == 0
    only_asked_for = builders.port(8080, 8080, address="10.0.0.1")
    assert facts_of(plan, "n1").ports == (only_asked_for,)


def test_volatile_facts_cause_no_new_plan() -> None:
    before = only(site_plans.build_failover_plans(plan_input(ON_N1)))
    facts = builders.facts(disk=1, ports=(builders.port(41234),), devices=("/dev/video0",))
    later = with_n1(latest=received_report(N1, facts=facts, seq=2))
    after = plan_input(ON_N1, statuses=later, last={"home": before})
    assert site_plans.build_failover_plans(after) == FailoverPlanUpdate()


def test_plan_lists_the_devices_ports_and_secrets_that_slots_need() -> None:
    web = builders.workload(
        failover="available",
        devices=("/dev/video0",),
        ports=(builders.port(80),),
        secrets={"token": "/run/secrets/token"},
    )
    facts = builders.facts(devices=("/dev/video0", "/dev/snd"), ports=(builders.port(80),))
    plan = only(
        site_plans.build_failover_plans(
            plan_input(
                ON_N1,
                statuses=with_n1(latest=received_report(N1, facts=facts)),
                deployments={"web": builders.deployment(workloads=(web,))},
                sealed={N1.id: frozenset({"web/token", "other/token"})},
            )
        )
    )
    assert facts_of(plan, "n1").devices == ("/dev/video0",)
    assert facts_of(plan, "n1").ports == (builders.port(80, 80),)
    assert [each.sealed for each in plan.members] == [(TRANSITIONS_MARK, "web/token"), (), ()]


def test_only_devices_with_the_cdi_name_can_take_over() -> None:
    web = builders.workload(failover="available", devices=(cdi.ALL,))
    report = received_report(N1, facts=builders.facts(devices=(cdi.ALL, f"{cdi.KIND}=0")))
    deployments = {"web": builders.deployment(workloads=(web,))}
    inputs = plan_input(ON_N1, statuses=with_n1(latest=report), deployments=deployments)
    plan = only(site_plans.build_failover_plans(inputs))
    assert facts_of(plan, "n1").devices == (cdi.ALL,)
    views = site_config.devices_for_placement(ledger_of(enrolled(*DEVICES)), plan).values()
    ask = placement.Ask(deployment="web", workload=web)
    can_run = {view.name: not placement.reason(ask, view, placement.Load()) for view in views}
    assert can_run == {"n1": True, "n2": False, "n3": False}


def test_unenforced_memory_limit_is_listed_as_zero_memory() -> None:
    """All releases read zero as unsuitable for workloads with that limit."""
    facts = builders.facts(unlimited=("memory",))
    standings = with_n1(latest=received_report(N1, facts=facts))
    listed = facts_of(
        only(site_plans.build_failover_plans(plan_input(ON_N1, statuses=standings))), "n1"
    )
    assert (listed.memory, listed.cpus, listed.unlimited) == (0, facts.cpus, ())


def test_silent_unapproved_and_revoked_devices_are_not_members() -> None:
    """They would count against the majority in the isolation guard."""
    for absent in ({"latest": None}, {"is_approved": False}, {"is_revoked": True}):
        plan = only(site_plans.build_failover_plans(plan_input(statuses=with_n1(**absent))))
        assert [each.name for each in plan.members] == ["n2", "n3"]


def test_slot_belongs_to_the_site_of_its_owner() -> None:
    plans = site_plans.build_failover_plans(plan_input(ON_N1, statuses=with_n1(site="vault"))).plans
    assert {each.site: slots(each) for each in plans} == {
        "home": {},
        "vault": {"web/web.1": ("n1", 1)},
    }


def test_higher_term_owns_a_slot_during_a_handover() -> None:
    taker = builders.assignment(N2, replicas=(place("web/web.1", term=2),))
    plan = only(site_plans.build_failover_plans(plan_input(ON_N1, taker)))
    assert slots(plan) == {"web/web.1": ("n2", 2)}


def test_plan_lists_the_versions_of_member_documents() -> None:
    versions = {N1.id: (2, 5)}
    plan = only(site_plans.build_failover_plans(plan_input(versions=versions)))
    named = [(each.member_version, each.node_version) for each in plan.members]
    assert named == [(2, 5), (1, 0), (1, 0)]


def large_site(count: int) -> dict[NodeName, DeviceStatus]:
    """Return ``count`` devices at one site."""
    n1 = FLEET[NodeName("n1")]
    return {
        NodeName(f"n{n:04}"): replace(n1, name=NodeName(f"n{n:04}"), device=f"d-{n:04}")
        for n in range(count)
    }


def test_plan_holds_at_most_250_devices_and_reports_the_rest() -> None:
    whole = site_plans.build_failover_plans(plan_input(statuses=large_site(250)))
    assert (len(only(whole).members), whole.problems) == (250, ())
    documents.sign(only(whole), builders.HUB)
    over = site_plans.build_failover_plans(plan_input(statuses=large_site(251)))
    assert len(only(over).members) == 250
    problem = "1 device and 0 replicas do not fit in the site's failover plan"
    assert over.problems == (("home", problem),)


def test_plans_of_a_large_site_are_rate_limited() -> None:
    last = {"home": only(site_plans.build_failover_plans(plan_input(statuses=large_site(249))))}
    more = plan_input(statuses=large_site(250), last=last, signed_at={"home": 100.0})
    wake_at = 100.0 + site_plans.min_failover_plan_interval(250)
    assert site_plans.build_failover_plans(more, 101.0) == FailoverPlanUpdate(wake_at=wake_at)
    assert site_plans.build_failover_plans(more, 50.0).plans  # the clock was set back


def test_plan_is_postponed_while_a_device_lacks_the_last_one() -> None:
    statuses = large_site(250)
    last = {"home": only(site_plans.build_failover_plans(plan_input(statuses=large_site(249))))}
    parts: dict[str, Any] = {"last": last, "signed_at": {"home": 100.0}}
    rested = 100.0 + site_plans.min_failover_plan_interval(250)
    busy = plan_input(statuses=statuses, **parts)
    assert site_plans.build_failover_plans(busy, rested) == FailoverPlanUpdate(wake_at=rested + 1.0)
    latest = 100.0 + site_plans.MAX_PLAN_BACKOFF_FACTOR * site_plans.min_failover_plan_interval(250)
    assert site_plans.build_failover_plans(busy, latest).signed_at == {"home": latest}
    held = (model.Held(stream="plan/home", version=1, digest="sha256:" + "0" * 64),)
    reader = received_report(N1, held=held)
    ready = {name: replace(each, latest=reader) for name, each in statuses.items()}
    assert site_plans.build_failover_plans(plan_input(statuses=ready, **parts), rested).plans


def test_plan_interval_is_short_enough_for_real_sites() -> None:
    assert site_plans.min_failover_plan_interval(60) < 0.5
    assert site_plans.min_failover_plan_interval(250) < 7


def test_removed_device_or_moved_slot_is_published_at_once() -> None:
    statuses = large_site(250)
    on_first = msgspec.structs.replace(ON_N1, device="d-0000")
    last = {"home": only(site_plans.build_failover_plans(plan_input(on_first, statuses=statuses)))}
    parts: dict[str, Any] = {"last": last, "signed_at": {"home": 100.0}}
    left = {name: each for name, each in statuses.items() if name != "n0249"}
    on_second = msgspec.structs.replace(ON_N1, device="d-0001")
    gone = site_plans.build_failover_plans(plan_input(on_first, statuses=left, **parts), 100.1)
    moved = site_plans.build_failover_plans(
        plan_input(on_second, statuses=statuses, **parts), 100.1
    )
    assert len(only(gone).members) == 249
    assert slots(only(moved)) == {"web/web.1": ("n0001", 1)}


def test_oversized_plan_is_cut_until_it_fits() -> None:
    secrets = {f"s{n:02}": "/x" for n in range(12)}
    many = [
        builders.deployment(
            f"w{n:02}{'x' * 40}",
            workloads=(builders.workload("w", failover="strict", secrets=secrets),),
        )
        for n in range(20)
    ]
    all_names = frozenset(f"{each.name}/{name}" for each in many for name in secrets)
    devices = large_site(100)
    places = tuple(place(f"{each.name}/w.1") for each in many)
    update = site_plans.build_failover_plans(
        plan_input(
            msgspec.structs.replace(builders.assignment(N1, replicas=places), device="d-0000"),
            statuses=devices,
            deployments={each.name: each for each in many},
            sealed={each.device: all_names for each in devices.values()},
        )
    )
    documents.sign(only(update), builders.HUB)
    assert 0 < len(only(update).slots) < 20
    assert update.problems


def test_strict_slots_are_dropped_last(monkeypatch: pytest.MonkeyPatch) -> None:
    """Voters grant no lease for an unlisted slot."""
    monkeypatch.setattr(site_plans, "MAX_REPLICAS_PER_PLAN", 1)
    kinds = {"a": "available", "b": "strict"}
    works = {
        name: builders.deployment(name, workloads=(builders.workload("w", failover=failover),))
        for name, failover in kinds.items()
    }
    both = builders.assignment(N1, replicas=(place("a/w.1"), place("b/w.1")))
    update = site_plans.build_failover_plans(plan_input(both, deployments=works))
    assert [each.slot for each in only(update).slots] == ["b/w.1"]


OWNERS = st.lists(st.tuples(st.sampled_from(DEVICES), st.integers(1, 9)), min_size=1, max_size=9)


@given(OWNERS, st.sampled_from(["available", "strict", "none"]), st.randoms())
def test_every_movable_slot_is_in_exactly_one_plan(
    owners: list[tuple[Device, int]], failover: Any, rng: Any
) -> None:
    """The result does not depend on the order of the input."""
    sites = [rng.choice(["home", "vault"]) for _ in DEVICES]
    statuses = {
        name: replace(each, site=site)
        for (name, each), site in zip(FLEET.items(), sites, strict=True)
    }
    assigned = [
        builders.assignment(
            device,
            replicas=tuple(
                place(f"web/web.{n}", term=term)
                for n, (owner, term) in enumerate(owners, 1)
                if owner == device
            ),
        )
        for device in DEVICES
    ]
    work = builders.workload(replicas=9, failover=failover)
    web = {"web": builders.deployment(workloads=(work,))}
    update = site_plans.build_failover_plans(
        plan_input(*assigned, statuses=statuses, deployments=web)
    )
    rng.shuffle(assigned)
    backwards = dict(reversed(statuses.items()))
    again = site_plans.build_failover_plans(
        plan_input(*assigned, statuses=backwards, deployments=web)
    )
    assert update == again
    result = {
        each.slot: (each.device, each.term)
        for plan in update.plans
        for each in plan.slots
        if plan.site == statuses[NodeName(each.node)].site
    }
    expected = {f"web/web.{n}": (device.id, term) for n, (device, term) in enumerate(owners, 1)}
    assert result == ({} if failover == "none" else expected)
    assert sum(len(plan.slots) for plan in update.plans) == len(result)
    last = {plan.site: plan for plan in update.plans}
    settled = plan_input(*assigned, statuses=statuses, deployments=web, last=last)
    assert site_plans.build_failover_plans(settled) == FailoverPlanUpdate()


def test_slot_not_yet_updated_is_planned_at_its_own_revision() -> None:
    old = builders.workload(replicas=2, failover="available", devices=("/dev/a",))
    new = builders.workload(replicas=2, failover="none")
    before = builders.deployment(workloads=(old,))
    newest = builders.deployment(version=2, workloads=(new,), fallback=1)
    targets = DeploymentsToSchedule(
        deployments=ScheduledRevisions({"web": newest}), previous={"web": before}
    )
    assigned = builders.assignment(N1, replicas=(place("web/web.1"), place("web/web.2", 2)))
    plan = only(site_plans.build_failover_plans(replace(plan_input(assigned), targets=targets)))
    assert [(each.slot, each.version) for each in plan.slots] == [("web/web.1", 1)]


def test_plan_lists_only_the_secret_of_its_site() -> None:
    web = builders.workload(failover="strict", secrets={"pw": "$PW"}, secrets_per={"pw": "site"})
    inputs = plan_input(
        ON_N1,
        deployments={"web": builders.deployment(workloads=(web,))},
        sealed={N2.id: frozenset({"web/pw", "web/pw~home", "web/pw~far"})},
    )
    assert only(site_plans.build_failover_plans(inputs)).members[1].sealed == ("web/pw~home",)


DEVICE_IDS = st.sets(st.sampled_from([f"d-{number:024x}" for number in range(12)]))


def numbered_plan(site, given):
    """Return a site plan with these numbers, by device id."""
    members = tuple(
        SiteMember(name=f"n{device[-1]}", device=device, number=number)
        for device, number in given.items()
    )
    return Plan(fleet="shop", site=site, generation=1, term=1, seq=1, members=members)


@given(st.lists(DEVICE_IDS, max_size=6))
def test_device_keeps_its_number(fleets):
    last, before = {}, {}
    for devices in fleets:
        result = site_plans.allocate_subnet_numbers(devices, last)
        assert result.keys() == devices
        assert len(set(result.values())) == len(devices)
        assert 0 not in result.values()
        assert all(result[each] == before[each] for each in devices & before.keys())
        here = {each: result[each] for each in devices if int(each[-1], 16) % 2}
        statuses = {each: result[each] for each in devices if each not in here}
        last, before = ({"a": numbered_plan("a", here), "b": numbered_plan("b", statuses)}, result)


def test_duplicate_numbers_are_reallocated():
    """A restored hub may have given one number twice."""
    one, other = (f"d-{number:024x}" for number in (1, 2))
    result = site_plans.allocate_subnet_numbers(
        [one, other], {"a": numbered_plan("a", {one: 5, other: 5})}
    )
    assert sorted(result.values()) == [1, 5]


@pytest.mark.parametrize("schema", [1, 11, schemas.OLDEST_SCHEMA - 1, schemas.OLDEST_SCHEMA])
def test_outdated_device_is_a_member_that_nothing_fits_and_costs_no_entry(schema: int) -> None:
    web = builders.workload(every="site", replicas=2, failover="strict")
    reports = {each.id: received_report(each) for each in DEVICES}
    reports[N3.id] = received_report(N3, schemas=schemas.encode_capabilities(schema))
    ledger = ledger_of(enrolled(*DEVICES))
    inputs = plan_input(
        builders.assignment(N1, replicas=(place("web/web~home.2"),)),
        deployments={"web": builders.deployment(workloads=(web,))},
        statuses=device_statuses(ledger, LivenessData(reports=reports), builders.NOW),
    )
    plan = only(site_plans.build_failover_plans(inputs))
    is_outdated = schema < schemas.OLDEST_SCHEMA
    assert slots(plan) == {"web/web~home.2": ("n1", 1)}
    assert [each.name for each in plan.members] == ["n1", "n2", "n3"]
    assert (facts_of(plan, "n3") != facts_of(plan, "n2")) == is_outdated
    view = to_scheduler_node(inputs.statuses[NodeName("n3")], frozenset())
    ask = placement.ask(WEB, WEB.workloads[0])
    assert bool(placement.reason(ask, view, placement.Load())) == is_outdated
