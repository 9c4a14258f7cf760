"""A container that is stopped or replaced for its hardware or mounts has not crashed."""

import pytest
from msgspec.structs import replace

from node.reconcile import outcome
from tests.support import planning
from tests.support.replicas import a_replica

WEB = a_replica()


def converge(device: planning.Device, **observed):
    """Perform plans and record their outcome, as the daemon does; return the last status."""
    for _ in range(5):
        plan = device.plan([WEB], **observed)
        for chain in plan.chains:
            for action in chain.actions:
                device.model.perform(action)
            device.history = outcome.record_actions_succeeded(device.history, chain, device.now)
        device.now += 2
    return plan.statuses[0]


def change_container(device: planning.Device, **changes) -> None:
    (container,) = device.model.containers.values()
    device.model.add(replace(container, **changes))


def assert_runs_without_a_failure(device: planning.Device, status) -> None:
    assert (status.healthy, status.restarts, status.conditions) == (True, 0, ())
    assert not device.history[WEB.key].failures


def test_swapped_adapter_is_no_crash():
    device = planning.ready(WEB)
    change_container(device, missing_devices=("/dev/ttyACM0",), has_wrong_device=True)
    assert converge(device).state == "waiting"
    change_container(device, missing_devices=(), has_wrong_device=False)
    assert_runs_without_a_failure(device, converge(device))


def test_renumbered_adapter_is_no_crash():
    device = planning.ready(WEB)
    old = planning.running(device.model, WEB)
    change_container(device, spec="")
    assert_runs_without_a_failure(device, converge(device))
    assert planning.running(device.model, WEB).id != old.id


def test_replaced_mount_restarts_the_same_container_and_is_no_crash():
    device = planning.ready(WEB)
    old = planning.running(device.model, WEB)
    status = converge(device, replaced_mounts={old.process_key: "/dev/usb"})
    assert_runs_without_a_failure(device, status)
    new = planning.running(device.model, WEB)
    assert new.id == old.id
    assert new.process_key != old.process_key


def test_container_that_could_not_start_again_keeps_its_replaced_mount():
    device = planning.ready(WEB)
    change_container(device, missing_devices=("/dev/ttyACM0",))
    replaced = {planning.running(device.model, WEB).process_key: "/dev/usb"}
    assert not device.plan([WEB], replaced_mounts=replaced).actions


@pytest.mark.parametrize("missing", [(), ("/dev/ttyACM0",)])
def test_program_that_exits_by_itself_has_crashed(missing):
    device = planning.ready(WEB)
    exited = {"state": "exited", "pid": 0, "is_alive": False, "exit_code": 1}
    change_container(device, missing_devices=missing, **exited)
    converge(device)
    change_container(device, missing_devices=())
    assert converge(device).restarts == 1
