"""Which edits make a site switch its layout, and what a switch stops and waits for."""

from typing import Any

import pytest

from edge.documents import Deployment
from edge.model import Replicate, Run, Volume
from edge.model.workloads import Leader
from edge.placement import layouts
from tests.support import builders

type Settings = dict[str, Any]

NONE: Settings = {"failover": "none"}
AVAILABLE: Settings = {"failover": "available"}
STRICT: Settings = {"failover": "strict"}
DATA: Settings = {"volumes": (Volume(source="data", target="/data"),)}
READ_ONLY: Settings = {"volumes": (Volume(source="data", target="/data", read_only=True),)}
REPLICATED = DATA | {"replicate": Replicate()}
PER_SITE: Settings = {"every": "site"}
PER_DEVICE: Settings = {"every": "*"}
LEADER = PER_DEVICE | DATA | {"leader": Leader()}
UPDATED: Settings = {"env": {"BUILD": "2"}}


def shop(*, together: bool = False, **workloads: Settings) -> Deployment:
    built = tuple(builders.workload(name, **settings) for name, settings in workloads.items())
    return builders.deployment("shop", workloads=built, together=together)


def renamed(settings: Settings) -> tuple[Deployment, Deployment]:
    return shop(db=settings), shop(store=settings)


def edited(before: Settings, after: Settings) -> tuple[Deployment, Deployment]:
    return shop(db=before), shop(db=after)


def names(rows: layouts.Layout) -> set[str]:
    return {row.name for row in rows}


NO_SWITCH = {
    "update": edited(STRICT | REPLICATED, STRICT | REPLICATED | UPDATED),
    "replicas": edited(STRICT, STRICT | {"replicas": 3}),
    "read-only-volume": edited(AVAILABLE, AVAILABLE | READ_ONLY),
    "stateless-rename": renamed(AVAILABLE),
    "stateless-addition": (shop(db=STRICT), shop(db=STRICT, web=AVAILABLE)),
    "volume-without-failover": edited(NONE, NONE | DATA),
    "addition-without-failover": (shop(web=AVAILABLE), shop(web=AVAILABLE, db=NONE | DATA)),
    "backup": edited(NONE | DATA, NONE | DATA | {"backup": builders.backup()}),
    "per-device-rename": renamed(PER_DEVICE | DATA),
    "per-device-volume": edited(PER_DEVICE, PER_DEVICE | DATA),
}
SWITCH_OF_ALL_SITES = {
    "strict-rename": renamed(STRICT),
    "rename-with-data": renamed(NONE | DATA),
    "none-to-available": edited(NONE, AVAILABLE),
    "available-to-strict": edited(AVAILABLE, STRICT),
    "strict-to-none": edited(STRICT, NONE),
    "volume-with-failover": edited(AVAILABLE, AVAILABLE | DATA),
    "replicate": edited(NONE | DATA, NONE | REPLICATED),
    "to-per-site": edited(NONE | DATA, NONE | DATA | PER_SITE),
    "to-per-device": edited(NONE | DATA, NONE | DATA | PER_DEVICE),
    "to-job": edited(STRICT, STRICT | {"run": Run()}),
    "strict-addition": (shop(web=AVAILABLE), shop(web=AVAILABLE, db=STRICT)),
    "group": (shop(db=NONE, web=NONE), shop(db=NONE, web=NONE, together=True)),
    "member": (shop(db=AVAILABLE, together=True), shop(db=AVAILABLE, web=AVAILABLE, together=True)),
}
SWITCH_OF_EACH_SITE = {
    "strict-rename": renamed(PER_SITE | STRICT),
    "rename-with-data": renamed(PER_SITE | NONE | DATA),
    "failover": edited(PER_SITE | AVAILABLE, PER_SITE | STRICT),
    "beside-a-numbered-rename": (
        shop(db=PER_SITE | STRICT, web=AVAILABLE),
        shop(store=PER_SITE | STRICT, front=AVAILABLE),
    ),
}


@pytest.fixture(params=[1, -1], ids=["forward", "back"])
def direction(request: pytest.FixtureRequest) -> slice:
    """A rollback needs a switch exactly if the edit does."""
    return slice(None, None, request.param)


@pytest.mark.parametrize("edit", NO_SWITCH)
def test_edit_needs_no_switch(edit: str, direction: slice) -> None:
    assert not layouts.needs_switch(*NO_SWITCH[edit][direction])


@pytest.mark.parametrize("edit", SWITCH_OF_ALL_SITES)
def test_edit_of_numbered_replicas_switches_all_sites(edit: str, direction: slice) -> None:
    revisions = SWITCH_OF_ALL_SITES[edit][direction]
    assert layouts.needs_switch(*revisions)
    assert layouts.needs_switch(*revisions, is_single_device=True)
    assert layouts.spans_sites(*revisions)


@pytest.mark.parametrize("edit", SWITCH_OF_EACH_SITE)
def test_per_site_edit_switches_each_site_of_several_devices(edit: str, direction: slice) -> None:
    revisions = SWITCH_OF_EACH_SITE[edit][direction]
    assert layouts.needs_switch(*revisions)
    assert not layouts.needs_switch(*revisions, is_single_device=True)
    assert not layouts.spans_sites(*revisions)


def test_per_device_workload_with_a_leader_needs_a_switch() -> None:
    assert layouts.needs_switch(*renamed(LEADER))
    assert layouts.needs_switch(*edited(PER_DEVICE | DATA, LEADER))


def test_switch_stops_the_changed_and_the_updated_workloads_only() -> None:
    old = shop(db=STRICT, web=AVAILABLE, cache=AVAILABLE)
    new = shop(store=STRICT, web=AVAILABLE | UPDATED, cache=AVAILABLE)
    change = layouts.compare([old], new)
    assert names(change.stopping) == {"db", "web"}
    assert names(change.starting) == {"store", "web"}
    assert not change.is_one_sided


def test_switch_stops_the_workloads_of_every_source() -> None:
    change = layouts.compare([shop(db=STRICT), shop(store=STRICT)], shop(db=STRICT))
    assert names(change.stopping) == {"store"}
    assert names(change.starting) == {"db"}


def test_replicate_stops_nothing_but_waits_at_the_gate() -> None:
    change = layouts.compare([shop(db=STRICT | DATA)], shop(db=STRICT | REPLICATED))
    assert not change.workloads
    assert not change.is_one_sided


def test_adding_or_removing_alone_is_one_sided(direction: slice) -> None:
    old, new = SWITCH_OF_ALL_SITES["strict-addition"][direction]
    assert layouts.compare([old], new).is_one_sided


@pytest.mark.parametrize(
    ("before", "after", "ends_leases", "pinned", "exclusive"),
    [
        (STRICT, STRICT, True, set(), set()),
        (STRICT, NONE, True, set(), set()),
        (LEADER, LEADER, True, set(), set()),
        (AVAILABLE, NONE, False, set(), set()),
        (AVAILABLE, STRICT, False, set(), {"store"}),
        (NONE, STRICT, False, {"db"}, set()),
        (PER_DEVICE | NONE, STRICT, False, set(), set()),
    ],
)
def test_old_failover_mode_decides_the_wait_for_a_silent_device(
    before: Settings, after: Settings, pinned: set[str], exclusive: set[str], *, ends_leases: bool
) -> None:
    change = layouts.compare([shop(db=before)], shop(store=after))
    assert change.ends_leases == ends_leases
    assert change.pinned == pinned
    assert change.exclusive == exclusive


def test_device_stops_only_a_constrained_workload_before_its_successor() -> None:
    for settings, expected in ((STRICT, True), (NONE | DATA, True), (AVAILABLE, False)):
        old, new = renamed(settings)
        assert layouts.may_continue(old, "db", new, "store") == expected
    assert not layouts.may_continue(shop(db=STRICT, web=NONE), "db", shop(web=NONE), "web")


@pytest.mark.parametrize(
    ("after", "slot", "expected"),
    [
        (AVAILABLE, "shop/db~a.3", True),
        (STRICT | DATA, "shop/db~a.3", True),
        (AVAILABLE, "shop/db~a.2", False),
        (STRICT | UPDATED, "shop/db~a.3", False),
    ],
)
def test_surplus_replica_stops_first_only_in_a_layout_edit(
    after: Settings, slot: str, *, expected: bool
) -> None:
    old, new = edited(STRICT | PER_SITE | {"replicas": 3}, after | PER_SITE | {"replicas": 2})
    assert layouts.must_stop_before(old, slot, new, "db") == expected


@pytest.mark.parametrize(
    ("before", "after", "stops_first"),
    [
        (NONE, NONE | DATA, True),
        (NONE | DATA, NONE, True),
        (NONE, AVAILABLE, True),
        (STRICT, AVAILABLE, True),
        (NONE | DATA, NONE | DATA | UPDATED, False),
        (AVAILABLE, AVAILABLE | READ_ONLY, False),
        (AVAILABLE | DATA, AVAILABLE | REPLICATED, False),
    ],
)
def test_edit_that_a_device_makes_alone_stops_first(before, after, stops_first) -> None:
    assert layouts.stops_first(*edited(PER_SITE | before, PER_SITE | after), "db") == stops_first
