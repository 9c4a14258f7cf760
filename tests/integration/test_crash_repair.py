"""Which crashes Podman repairs and which the daemon does: the evidence for ADR 0009."""

import os
import signal
import time
from pathlib import Path

import pytest

from edge.errors import RuntimeFailure
from edge.model import Health, Port
from node.containers import container_spec
from node.containers.actions import Stop
from node.containers.replica import Container, Replica
from node.reconcile import perform
from tests.support.podman_device import SLEEP, Device, replica, until

GIVEN_UP_AFTER = 20
"""Consecutive polls that must find the container stopped with no restart pending."""


async def test_a_crash_is_repaired_by_podman(device, web):
    """This works without Podman's service, because conmon's clean-up restarts it."""
    wanted = replica(web, ports=(Port(host=8080, container=80),))
    container = await device.running(wanted)
    await until(lambda: not device.box.is_serving)
    os.kill(container.pid, signal.SIGKILL)
    await until(lambda: not Path(f"/proc/{container.pid}").exists())
    await until(lambda: device.box.answers(8080))
    assert not device.box.is_serving
    assert (await device.one(wanted)).process_key != container.process_key


async def crash(device: Device, wanted: Replica) -> Container:
    """Kill the replica's process and return the container once its state is stable.

    Podman counts a restart before doing it, so the last one briefly looks abandoned.
    """
    container = await device.one(wanted)
    os.kill(container.pid, signal.SIGKILL)
    down = 0
    for _ in range(200):
        now = await device.one(wanted)
        if now.process_key != container.process_key and now.is_running:
            return now
        down = 0 if now.restart_pending or now.is_running else down + 1
        if down > GIVEN_UP_AFTER:
            return now
        time.sleep(0.05)
    raise AssertionError(f"neither repaired nor given up: {now}")


@pytest.mark.long
async def test_daemon_start_resets_the_podman_restart_count(device, web):
    wanted = replica(web, command=SLEEP)
    await device.settle(wanted)
    for _ in range(container_spec.PODMAN_RESTART_TRIES):
        assert (await crash(device, wanted)).is_running
    given_up = await crash(device, wanted)
    assert (given_up.is_running, given_up.restart_pending) == (False, False)
    await device.runtime.start(given_up.id)
    assert (await crash(device, wanted)).is_running


async def test_a_strict_replica_is_never_repaired_by_podman(device, web):
    """Only the daemon knows whether it may still run."""
    wanted = replica(web, command=SLEEP, failover="strict")
    await device.settle(wanted)
    down = await crash(device, wanted)
    time.sleep(1)
    assert not (await device.one(wanted)).is_running
    assert not down.restart_pending


async def test_restart_policy_does_not_undo_a_stop(device, web):
    container = await device.running(replica(web, command=SLEEP))
    await device.runtime.stop(container.id, is_immediate=True)
    time.sleep(1)
    assert not (await device.one(replica(web))).is_running


@pytest.mark.long
async def test_recreates_a_container_whose_conmon_died(device, web):
    """Podman would report it as running forever."""
    wanted = replica(web, command=SLEEP)
    lost = await device.running(wanted)
    os.kill(device.conmon(lost), signal.SIGKILL)
    os.kill(lost.pid, signal.SIGKILL)
    time.sleep(0.1)
    assert (await device.one(wanted)).is_running_without_process
    device.history = {}
    fresh = await device.running(wanted)
    assert fresh.is_running
    assert fresh.id != lost.id


@pytest.mark.long
async def test_recovers_a_paused_container(device, web):
    wanted = replica(web, command=SLEEP)
    paused = await device.running(wanted)
    device.box.podman("pause", paused.id)
    assert (await device.running(wanted)).is_running


@pytest.mark.long
@pytest.mark.parametrize("step", ["start", "process_owner"])
async def test_recreates_a_container_whose_layer_was_not_synced(device, web, step):
    """A disk that fails just after a container was created leaves its layer's files empty."""
    wanted = replica(web, command=SLEEP)
    damaged = await device.running(wanted)
    await device.runtime.stop(damaged.id, is_immediate=True)
    upper = device.box.podman("inspect", "--format={{.GraphDriver.Data.UpperDir}}", damaged.id)
    Path(upper.strip()).with_name("lower").write_text("")
    with pytest.raises(RuntimeFailure):
        await getattr(device.runtime, step)(damaged.id)
    assert (await device.running(wanted)).id != damaged.id


async def test_recreates_a_removed_container(device, web):
    wanted = replica(web, command=SLEEP)
    gone = await device.running(wanted)
    device.box.podman("rm", "--force", "--time=0", gone.id)
    assert (await device.running(wanted)).id != gone.id


async def test_an_unhealthy_replica_is_restarted(device, web):
    """It is killed first, because it may ignore its stop signal."""
    health = Health(tcp=":80", every=1.0)
    wanted = replica(web, health=health, command=SLEEP)
    await device.runtime.create(wanted)
    await device.runtime.start(container_spec.container_name(wanted))
    sick = await device.one(wanted)
    await device.plan(wanted)
    plan = await device.plan(wanted, verdicts={sick.process_key: "unhealthy"})
    for action in plan.actions:
        await perform.perform_action(action, device.runtime, device.vault, lambda _: {})
    assert isinstance(plan.actions[0], Stop)
    assert (await device.one(wanted)).process_key != sick.process_key
