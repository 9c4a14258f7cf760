"""Property tests of the reconcile planner's invariants."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.rollout.order import stops_first
from node.containers.actions import Remove, Stop
from node.reconcile import outcome
from tests.support.planning import ROUNDS, SLOTS, Device, interleaved, running
from tests.support.replicas import (
    PodmanModel,
    a_container,
    a_port,
    a_replica,
    a_workload,
    exited,
    image,
    image_id,
)


@st.composite
def replicas(draw, slots=SLOTS):
    """Draw a desired replica: image, revision, secrets, port and failover mode."""
    slot = draw(st.sampled_from(slots))
    workload = a_workload(
        image=image(draw(st.integers(1, 2))),
        env={"A": draw(st.sampled_from("xy"))},
        ports=draw(st.sampled_from([(), (a_port(8080),), (a_port(8081),)])),
        secrets=draw(st.sampled_from([{}, {"token": "/run/secrets/token"}])),
        failover=draw(st.sampled_from(["available", "strict"])),
    )
    digest = draw(st.sampled_from("pq")) if workload.secrets else ""
    version = draw(st.integers(1, 3))
    can_overlap = not stops_first(workload, "auto")
    return a_replica(
        slot,
        version,
        workload=workload,
        secrets=digest,
        starts_first=can_overlap and draw(st.booleans()),
    )


@st.composite
def containers(draw, number):
    """Draw an existing container of any replica, in any state."""
    built = a_container(draw(replicas()), number)
    state = draw(st.sampled_from(["running", "exited", "created", "paused", "lost"]))
    if state == "running":
        return built
    if state == "lost":
        return replace(built, is_alive=False)
    return replace(exited(built, draw(st.integers(0, 2))), state=state)


@st.composite
def devices(draw):
    """Draw a device with existing containers, images and decrypted secrets."""
    model = PodmanModel()
    for number in range(draw(st.integers(0, 4))):
        drawn = draw(containers(number + 1))
        # Podman knows a name once, and one process listens on a port.
        names = {each.name for each in model.containers.values()}
        taken = {p for each in model.running_others(drawn) for p in each.ports}
        is_free = taken.isdisjoint(drawn.ports) or not drawn.is_alive
        if drawn.name not in names and is_free and not model.running(drawn.slot):
            model.add(drawn)
    model.images = draw(st.sets(st.sampled_from([image_id(1), image_id(2)])))
    known = sorted(each.name for each in model.containers.values())
    for name in draw(st.sets(st.sampled_from([*known, "tutti-gone_gone.1_r1"]))):
        model.provided[name] = draw(st.sampled_from("pq"))
    return model


@st.composite
def desired_states(draw):
    """Draw the desired replicas: at most one per slot, and no port twice."""
    drawn = draw(st.lists(replicas(), max_size=4, unique_by=lambda each: each.slot))
    ports: set = set()
    wanted = []
    for each in drawn:
        if ports.isdisjoint(each.workload.ports):
            wanted.append(each)
            ports.update(each.workload.ports)
    return wanted


@given(model=devices(), wanted=desired_states(), order=st.data())
def test_plans_converge_to_the_desired_state(model, wanted, order):
    Device(model).settle(wanted, order)
    for replica in wanted:
        assert running(model, replica).spec == a_container(replica).spec
    assert len(model.containers) == len(wanted)


@given(model=devices(), wanted=desired_states())
def test_converged_device_gets_an_empty_plan(model, wanted):
    device = Device(model)
    device.settle(wanted)
    before = dict(model.containers)
    assert [device.plan(wanted).actions for _ in range(3)] == [(), (), ()]
    assert model.containers == before


@given(model=devices(), all_replicas=desired_states(), order=st.data(), retained=st.integers(0, 4))
def test_standbys_disturb_nothing_and_converge_after_takeover(model, all_replicas, order, retained):
    wanted, standbys = all_replicas[:retained], all_replicas[retained:]
    device = Device(model)
    device.settle(wanted, order, standbys=tuple(standbys))
    assert {e.slot for e in model.containers.values() if e.is_running} == {
        each.slot for each in wanted
    }
    device.settle(all_replicas, order)
    assert {e.slot for e in model.containers.values() if e.is_running} == {
        each.slot for each in all_replicas
    }
    assert len(model.containers) == len(all_replicas)


@given(model=devices(), wanted=desired_states())
def test_restarted_daemon_changes_nothing(model, wanted):
    Device(model).settle(wanted)
    assert Device(model).plan(wanted).actions == ()


@given(model=devices(), wanted=desired_states())
def test_vault_holds_only_the_secrets_of_desired_containers(model, wanted):
    Device(model).settle(wanted)
    expected = {running(model, each).name: each.secrets for each in wanted if each.workload.secrets}
    retained = {n: d for n, d in model.provided.items() if expected.get(n)}
    assert retained == expected
    assert model.provided.keys() <= {each.name for each in model.containers.values()}


@given(model=devices(), old=desired_states(), new=desired_states(), failures=st.integers(0, 20))
def test_backoff_never_delays_a_newer_revision(model, old, new, failures):
    device = Device(model)
    for _ in range(failures):
        for chain in device.plan(old).chains:
            device.history = outcome.record_actions_failed(device.history, chain, "no", device.now)
    newer = [replace(each, version=each.version + 10) for each in new]
    waited_from = device.now
    device.settle(newer)
    # The only wait is the grace period for a lost process.
    assert device.now - waited_from <= 5


@given(model=devices(), wanted=desired_states(), order=st.data())
def test_start_first_update_has_no_downtime(model, wanted, order):
    served = {
        each.slot
        for each in wanted
        for older in model.running(each.slot)
        if each.starts_first and older.version < each.version
    }
    device = Device(model)
    for _ in range(ROUNDS):
        plan = device.plan(wanted)
        if not plan.actions and plan.wake_at is None:
            return
        if not plan.actions:
            device.now = plan.wake_at or device.now
        for action in interleaved(plan, order):
            model.perform(action)
            assert all(model.running(slot) for slot in served)


@given(model=devices(), old=desired_states(), steps=st.integers(0, 6), first=st.booleans())
def test_rollback_during_an_update_converges(model, old, steps, first):
    device = Device(model)
    device.settle(old)
    newer = [_after(each, starts_first=first) for each in old]
    for chain in device.plan(newer).chains:
        for action in chain.actions[:steps]:
            model.perform(action)
    device.settle(old)
    for replica in old:
        assert running(model, replica).spec == a_container(replica).spec
    assert len(model.containers) == len(old)


def _after(replica, *, starts_first):
    """Return the replica's next revision, which needs another container."""
    workload = msgspec.structs.replace(replica.workload, env={"A": "next"})
    can_overlap = not stops_first(workload, "auto")
    return replace(
        replica,
        version=replica.version + 10,
        workload=workload,
        starts_first=starts_first and can_overlap,
    )


@given(model=devices(), wanted=desired_states())
def test_stop_and_remove_use_only_observed_container_ids(model, wanted):
    plan = Device(model).plan(wanted)
    named = {a.container for a in plan.actions if isinstance(a, Stop | Remove)}
    assert named <= model.containers.keys()


@given(model=devices(), wanted=desired_states(), busy=st.sets(st.sampled_from(SLOTS)))
def test_chain_in_flight_is_not_planned_again(model, wanted, busy):
    plan = Device(model).plan(wanted, busy=frozenset(busy))
    assert busy.isdisjoint({chain.key for chain in plan.chains})
