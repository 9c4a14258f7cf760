"""Planning of a slot with a blue and a green replica."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.containers.actions import Create, Pull, Remove, Start, Stop
from node.containers.replica import BLUE_KEY_SUFFIX
from node.reconcile import planner
from tests.support.planning import ROUNDS, Device, interleaved, kinds, ready
from tests.support.replicas import (
    HEALTH,
    PodmanModel,
    a_container,
    a_port,
    a_replica,
    a_workload,
    exited,
    image,
    image_id,
)

SLOT = "web/web.1"


def revision(version: int, **changes):
    """Return a revision of the slot with its own host port."""
    workload = a_workload(ports=(a_port(8080 + version),))
    return a_replica(version=version, workload=workload, starts_first=True, **changes)


OLD, NEW, NEWEST = revision(1), revision(2), revision(3)
BLUE = replace(OLD, is_blue=True, starts_first=False)
BOTH = (NEW, BLUE)


def running_both() -> Device:
    return ready(*BOTH)


def container_of(device: Device, number: int):
    result = device.model.containers.values()
    return next(each for each in result if each.version == number)


def test_green_starts_and_blue_is_untouched():
    device = ready(OLD)
    before = container_of(device, 1)
    plan = device.settle(BOTH)
    assert container_of(device, 1) == before
    assert [each.version for each in plan.statuses] == [2]
    assert plan.statuses[0].reason == "running alongside revision 1"
    assert len(device.model.running(SLOT)) == 2


def test_only_the_crashed_side_is_restarted():
    device = running_both()
    for number in (1, 2):
        device.now += 1000.0
        device.plan(BOTH)
        gone = container_of(device, number)
        device.model.crash(gone)
        plan = device.plan(BOTH)
        assert [(type(each), each.container) for each in plan.actions] == [(Start, gone.id)]
        device.settle(BOTH)


def test_both_restart_after_a_reboot():
    device = running_both()
    for each in tuple(device.model.containers.values()):
        device.model.add(exited(each, 137))
    device.history = {}
    device.settle(BOTH)
    assert len(device.model.running(SLOT)) == 2


def test_lost_blue_container_is_recreated():
    device = running_both()
    device.model.containers.pop(container_of(device, 1).id)
    assert kinds(device.plan(BOTH)) == [Create, Start]
    device.model.images.clear()
    assert kinds(device.plan(BOTH)) == [Pull]


def test_removing_blue_leaves_green_untouched():
    device = running_both()
    retained = container_of(device, 2)
    assert kinds(device.plan([NEW])) == [Stop, Remove]
    device.settle([NEW])
    assert device.model.running(SLOT) == [retained]


def test_rollback_to_blue_starts_nothing():
    device = running_both()
    plan = device.plan([OLD])
    assert kinds(plan) == [Stop, Remove]
    assert [each.version for each in plan.statuses] == [1]
    assert plan.statuses[0].healthy


def test_third_revision_replaces_an_unpromoted_green():
    """It may use the same port, so green stops first."""
    device = running_both()
    retained = container_of(device, 1)
    port = NEW.workload.ports
    third = a_replica(version=3, workload=a_workload(ports=port, env={"A": "3"}))
    wanted = (third, BLUE)
    assert kinds(device.plan(wanted)) == [Create, Stop, Start, Remove]
    device.settle(wanted)
    assert {each.version for each in device.model.running(SLOT)} == {1, 3}
    assert container_of(device, 1) == retained


def test_third_revision_after_promotion_replaces_the_first():
    device = running_both()
    third = a_replica(
        version=3, workload=a_workload(ports=OLD.workload.ports, env={"A": "3"}), starts_first=True
    )
    wanted = (third, replace(NEW, is_blue=True))
    device.settle(wanted)
    assert {each.version for each in device.model.running(SLOT)} == {2, 3}


def test_unchanged_workload_needs_no_blue_container():
    same = replace(OLD, version=2)
    device = ready(OLD)
    plan = device.plan((same, BLUE))
    assert not plan.actions
    assert len(device.model.running(SLOT)) == 1


def test_status_describes_the_blue_replica():
    device = running_both()
    device.now += 1000.0
    device.plan(BOTH)
    for _ in range(2):
        device.model.crash(container_of(device, 1))
        plan = device.plan(BOTH)
    (status,) = plan.statuses
    assert status.healthy
    assert status.reason.startswith("running alongside revision 1, which is ")


def test_chain_in_flight_blocks_both_sides():
    """Green can become blue, and must not be started twice."""
    device = ready(OLD)
    device.model.crash(container_of(device, 1))
    plan = device.plan(BOTH, busy=frozenset({SLOT}))
    assert SLOT not in {each.key for each in plan.chains}
    assert f"{SLOT}{BLUE_KEY_SUFFIX}" not in {each.key for each in plan.chains}


def test_unhealthy_blue_is_restarted_by_its_own_probes():
    old = revision(1, is_blue=True)
    old = replace(old, workload=a_workload(health=HEALTH, ports=old.workload.ports))
    device = ready(NEW, old)
    process_key = container_of(device, 1).process_key
    plan = device.plan((NEW, old), verdicts={process_key: "unhealthy"})
    assert {each.container for each in plan.actions} == {container_of(device, 1).id}


@given(data=st.data())
def test_converges_to_both_running_without_stopping_blue(data):
    device = ready()
    device.model = PodmanModel()
    device.model.images = data.draw(st.sets(st.sampled_from([image_id(1)])))
    versions = data.draw(st.sets(st.sampled_from([1, 2, 3])))
    for number in sorted(versions):
        built = a_container(revision(number), number)
        is_alive = data.draw(st.booleans())
        device.model.add(built if is_alive else exited(built, 0))
    served = device.model.running(SLOT)
    blue = [each.id for each in served if each.version == 1]
    wanted = (data.draw(st.sampled_from([NEW, NEWEST])), BLUE)
    for _ in range(ROUNDS):
        plan = device.plan(wanted)
        for action in interleaved(plan, data):
            device.model.perform(action)
            left = {each.id for each in device.model.running(SLOT)}
            assert left.issuperset(blue)
        device.now = plan.wake_at or device.now
        if not plan.actions and plan.wake_at is None:
            break
    assert {e.version for e in device.model.running(SLOT)} == {1, wanted[0].version}
    assert len(device.model.containers) == 2


def test_both_images_are_pulled():
    device = Device(PodmanModel())
    newer = replace(NEW, workload=a_workload(image=image(2)))
    plan = device.plan((newer, BLUE))
    assert kinds(plan) == [Pull, Pull]
    assert planner.PULL_KEY_PREFIX + image_id(2) in {each.key for each in plan.chains}
