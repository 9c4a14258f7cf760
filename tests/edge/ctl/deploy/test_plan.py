"""A plan says what changes where, and refuses what would run nowhere."""

import msgspec
import pytest

from edge.ctl.deploy import plan as plans
from edge.model import (
    Health,
    Hours,
    Log,
    PlatformImage,
    Port,
    Resources,
    Run,
    Scale,
    Security,
    Serve,
    Tmpfs,
    Ulimit,
    Volume,
    Workload,
)
from edge.names import NodeName, Slot
from edge.placement import Placement, Unmatched, Unplaced
from node.containers import container_spec
from node.containers.container_spec import HostConfig
from node.containers.log_config import LogLocations
from node.containers.replica import Replica
from tests.support import builders as a


def placed(places=None, unplaced=(), unmatched=()):
    """Return a placement of slots by name."""
    return Placement(
        places={Slot(slot): NodeName(node) for slot, node in (places or {}).items()},
        unplaced=tuple(
            Unplaced(slot=Slot(slot), reasons={NodeName("n1"): "is drained"}) for slot in unplaced
        ),
        unmatched=unmatched,
    )


def made(before, after, placement, where=None):
    """Return the plan; ``where`` is slot → node now."""
    current = {Slot(slot): NodeName(node) for slot, node in (where or {}).items()}
    return plans.make_plan(before, after, placement, current)


def kinds(plan):
    """Return slot → what happens to it."""
    return {each.slot: each.kind for each in plan.changes}


ONE, TWO = a.deployment("web", 1), a.deployment("web", 2)
PLACED = placed({"web/web.1": "n1"})


def test_a_first_version_is_all_new():
    """Nothing was there."""
    plan = made(None, ONE, PLACED)
    assert plan.is_new_version
    assert kinds(plan) == {"web/web.1": "new"}


def test_the_same_workload_is_left_alone():
    """A new number does not restart a container."""
    plan = made(ONE, TWO, PLACED, {"web/web.1": "n1"})
    assert kinds(plan) == {"web/web.1": "unchanged"}


def test_another_workload_changes_where_it_is():
    """The device stays, the container goes."""
    other = a.deployment("web", 2, workloads=(a.workload("web", env={"A": "1"}),))
    plan = made(ONE, other, PLACED, {"web/web.1": "n1"})
    assert kinds(plan) == {"web/web.1": "changed"}


OTHERWISE = {
    "image": a.image(
        platforms=(PlatformImage(architecture="amd64", manifest=a.MANIFEST, image_id=a.MANIFEST),)
    ),
    "replicas": 2,
    "every": "*",
    "failover": "available",
    "rejoin": "keep_taker",
    "lease": 20.0,
    "require": {"a": "1"},
    "prefer": {"a": "1"},
    "sites": ("home",),
    "command": ("serve",),
    "entrypoint": ("/bin/sh",),
    "env": {"A": "1"},
    "user": "1000",
    "working_folder": "/srv",
    "network": "host",
    "ports": (Port(host=8080, container=80),),
    "volumes": (Volume(source="files", target="/files"),),
    "devices": ("/dev/video0",),
    "secrets": {"token": "/run/secrets/token"},
    "resources": Resources(pids=9),
    "security": Security(read_only=True),
    "health": Health(tcp=":80"),
    "init": False,
    "stop_signal": "INT",
    "stop_after": 3.0,
    "takers": 0,
    "scale": Scale(max=9, cpu=70),
    "tmpfs": (Tmpfs(target="/run"),),
    "shm_size": 2**26,
    "ulimits": {"nofile": Ulimit(soft=9, hard=9)},
    "sysctls": {"net.core.somaxconn": "9"},
    "groups": ("video",),
    "hostname": "camera",
    "hosts": {"till": "192.0.2.1"},
    "log": Log(keep="memory"),
    "telemetry": True,
    "run": Run(retries=1),
    "needs": ("db",),
    "hours": Hours(opens="0 8 * * *", lasts=3600.0),
    "serves": (Serve(port=80),),
    "aliases": ("sql",),
    "calls": ("shop/db",),
    "accepts": ("reports/daily",),
    "publish": "site",
    "reach": "fleet",
    "files": {"/etc/app.conf": "a = 1"},
    "values": ("table",),
    "reload": "HUP",
    "disk": a.image(),
}
"""Each field of a workload with another value than the default."""


def test_every_field_of_a_workload_is_compared():
    """A new field has to say whether it touches containers."""
    assert OTHERWISE.keys() | {"name"} == set(Workload.__struct_fields__)


@pytest.mark.parametrize("field", [*OTHERWISE, "strict"])
def test_what_the_device_keeps_is_unchanged(field):
    """By the digest that its container carries: there is one rule."""
    changes = {field: OTHERWISE.get(field)}
    if field == "strict":
        changes = {"failover": "strict"}
    other = a.workload("web", **changes)
    after = a.deployment("web", 2, workloads=(other,))
    (change,) = made(ONE, after, PLACED, {"web/web.1": "n1"}).changes
    before = digest(ONE.workloads[0])
    assert change.kind == ("unchanged" if digest(other) == before else "changed")


SHAPELESS = [
    *("replicas", "prefer", "sites", "failover", "health"),
    *("serves", "accepts", "publish", "reach"),
]


@pytest.mark.parametrize("field", SHAPELESS)
def test_who_serves_where_restarts_nothing(field):
    """An outage that does not happen is not announced."""
    other = a.workload("web", **{field: OTHERWISE[field]})
    after = a.deployment("web", 2, workloads=(other,))
    plan = made(ONE, after, PLACED, {"web/web.1": "n1"})
    assert kinds(plan) == {"web/web.1": "unchanged"}


def digest(workload):
    """Return what the container of a workload's replica is known by."""
    replica = Replica(slot=Slot("web/web.1"), deployment="web", version=1, workload=workload)
    folders = LogLocations("/var/l", "/run/l")
    host = HostConfig(fleet="shop", node="n1", architecture="amd64", secrets="/run/s", logs=folders)
    return container_spec.spec_digest(replica, host)


def test_a_replica_that_went_back_is_compared_with_what_it_runs():
    """The version before failed there: the same again is a change, what runs none."""
    other = a.workload("web", env={"A": "1"})
    bad, again = (a.deployment("web", n, workloads=(other,)) for n in (2, 3))
    where = {Slot("web/web.1"): NodeName("n1")}
    runs = {Slot("web/web.1"): ONE.workloads[0]}
    plan = plans.make_plan(bad, again, PLACED, where, runs)
    assert kinds(plan) == {"web/web.1": "changed"}
    undone = a.deployment("web", 3)
    plan = plans.make_plan(bad, undone, PLACED, where, runs)
    assert kinds(plan) == {"web/web.1": "unchanged"}


def test_a_replica_that_leaves_its_device_is_moved():
    """Both devices are named."""
    (change,) = made(ONE, TWO, PLACED, {"web/web.1": "n2"}).changes
    assert (change.kind, change.before, change.node) == ("moved", "n2", "n1")


def test_a_replica_that_is_no_longer_wanted_is_removed():
    """Fewer replicas, or a workload that went."""
    plan = made(ONE, TWO, PLACED, {"web/web.1": "n1", "web/web.2": "n2"})
    assert kinds(plan)["web/web.2"] == "removed"


def test_a_replica_without_a_place_is_explained_not_removed():
    """It is wanted; there is no room."""
    plan = made(ONE, TWO, placed(unplaced=["web/web.1"]), {"web/web.1": "n1"})
    assert plan.changes == ()
    assert plan.unplaced == ("cannot place web/web.1: is drained (n1)",)
    assert plan.hopeless == ("web",)


def test_one_replica_of_two_is_not_hopeless():
    """The rest waits for a device."""
    two = a.deployment(workloads=(a.workload("web", replicas=2),))
    plan = made(None, two, placed({"web/web.1": "n1"}, ["web/web.2"]))
    assert plan.hopeless == ()
    assert len(plan.unplaced) == 1


def test_every_without_a_device_is_hopeless():
    """A label nobody carries is most often a slip."""
    asked = a.deployment(workloads=(a.workload("web", every="role=x"),))
    nobody = Unmatched(deployment="web", workload="web", reasons={})
    assert made(None, asked, placed(unmatched=(nobody,))).hopeless == ("web",)


def test_no_replicas_is_not_hopeless():
    """`replicas = 0` runs nowhere on purpose."""
    asked = a.deployment(workloads=(a.workload("web", replicas=0),))
    assert made(None, asked, placed()).hopeless == ()


def test_only_a_new_weakness_is_new():
    """People are asked once, not at each deploy."""
    weak = a.workload("web", security=Security(capabilities=("NET_ADMIN",)))
    first = a.deployment("web", 2, workloads=(weak,))
    again = msgspec.structs.replace(first, version=3)
    assert made(ONE, first, PLACED).new_weakenings
    plan = made(first, again, PLACED)
    assert plan.weakenings == ("web: keeps the capability NET_ADMIN",)
    assert plan.new_weakenings == ()


@pytest.mark.parametrize(
    ("before", "is_same"),
    [
        (None, False),
        (ONE, True),
        (msgspec.structs.replace(ONE, scope="x"), False),
        (msgspec.structs.replace(ONE, rollout=a.rollout()), False),
    ],
)
def test_a_version_that_says_the_same_is_not_signed(before, is_same):
    """Numbers, dates and parents do not count."""
    assert plans.is_unchanged(before, TWO) is is_same


def test_ten_comes_after_two():
    """Replicas are listed as people count."""
    places = {f"web/web.{number}": "n1" for number in (10, 2, 1)}
    plan = made(None, ONE, placed(places))
    assert [each.slot for each in plan.changes] == ["web/web.1", "web/web.2", "web/web.10"]
