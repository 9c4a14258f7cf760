"""Jobs and busy probes delay a reboot. tests/sim/test_downtime.py covers the neighbours."""

import asyncio
from types import SimpleNamespace

import pytest

from edge.model import NO_TIMEOUT, Busy, Run
from edge.placement.disk_space import NO_RESERVE_PROBLEM
from netmesh.view import MeshView
from node.device.problems import DeviceProblems
from node.failover.downtime import DowntimeTracker
from node.failover.models import FailoverInput
from node.reboot.coordinator import Coordinator
from tests.support import builders

BUSY = Busy(http="http://:80/busy", at_most=100.0)


def find_blocker(folder, now=0.0, *, answer="", attempt=None, reboots=True, fault="", **settings):
    """Ask a new coordinator, as a restarted daemon would; an ``answer`` of None never comes."""

    async def probe(*_):
        return await asyncio.Future() if answer is None else answer

    container = SimpleNamespace(slot="pos/till.1", is_running=True, attempt=attempt)
    replica = SimpleNamespace(
        slot=container.slot, workload=builders.workload(**{"busy": BUSY, **settings})
    )
    inputs = FailoverInput(view=MeshView(at=now), movable={}, nodes={})
    site = SimpleNamespace(peak_lease=0.0, tracker=DowntimeTracker(me="me"), inputs=inputs)
    loop = SimpleNamespace(clock=lambda: now, load_downtime=lambda: site, step=lambda: None)
    loop.wakeup = asyncio.Event()
    agent = SimpleNamespace(
        replicas=lambda: [replica], observed=SimpleNamespace(containers=[container])
    )
    agent.assigned = {replica.slot: None}
    agent.site_decision = SimpleNamespace(leaders={})
    agent.problems = DeviceProblems()
    if fault:
        agent.problems.report(fault, "summary", "advice")
    failover = SimpleNamespace(
        agent=agent,
        failover_loop=loop,
        settings=SimpleNamespace(run=folder),
        find_unlock_blocker=None,
    )
    coordinator = Coordinator(
        failover=failover, prober=SimpleNamespace(probe=probe), purpose="upgrade"
    )
    return asyncio.run(coordinator.find_blocker(reboots=reboots))


def test_the_busy_limit_survives_daemon_restarts(tmp_path):
    assert [bool(find_blocker(tmp_path, now)) for now in (500, 560, 600)] == [True, True, False]


def test_a_failing_probe_is_not_busy_and_restarts_the_limit(tmp_path):
    assert find_blocker(tmp_path, 0)
    assert not find_blocker(tmp_path, 90, answer="answered 404")
    assert find_blocker(tmp_path, 110)


def test_a_probe_that_times_out_is_busy(tmp_path):
    assert find_blocker(tmp_path, answer=None, busy=Busy(tcp=":80", timeout=0.001))


@pytest.mark.parametrize("cause", [{}, {"attempt": "backup", "busy": None}], ids=["busy", "job"])
def test_work_delays_a_reboot_but_not_a_daemon_upgrade(tmp_path, cause):
    assert "pos/till.1" in find_blocker(tmp_path, **cause)
    assert not find_blocker(tmp_path, reboots=False, **cause)


@pytest.mark.parametrize(
    ("timeout", "number", "waits"), [(NO_TIMEOUT, 2, False), (NO_TIMEOUT, 3, True), (60.0, 1, True)]
)
def test_only_the_last_attempt_of_an_endless_job_delays_a_reboot(tmp_path, timeout, number, waits):
    job = Run(timeout=timeout, retries=2)
    blocker = find_blocker(tmp_path, attempt=SimpleNamespace(number=number), busy=None, run=job)
    assert bool(blocker) == waits


def test_a_full_disk_without_a_reserve_delays_only_a_reboot(tmp_path):
    assert find_blocker(tmp_path, busy=None, fault=NO_RESERVE_PROBLEM)
    assert not find_blocker(tmp_path, busy=None, fault=NO_RESERVE_PROBLEM, reboots=False)
    assert not find_blocker(tmp_path, busy=None, fault="dns")
