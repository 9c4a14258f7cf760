"""Which containers leave Podman's network, and when a split of the LAN is reported."""

import asyncio
from types import SimpleNamespace

import pytest

from edge.model.status import NO_DIRECT_PATH_PROBLEM
from node.desired.observed import ObservedState
from node.device.problems import DeviceProblems
from node.network.monitor import INDIRECT_PERIOD_MIN, NetworkMonitor
from tests.support.replicas import a_container, a_replica, a_workload


@pytest.mark.parametrize(
    ("paths", "is_recreated"),
    [((), True), (("/run/web.pid",), True), (("/app/orders",), False), (None, False)],
)
def test_container_with_data_stays_on_podmans_network(paths, is_recreated):
    replica = a_replica(workload=a_workload(publish="site"))
    container = a_container(replica)
    agent = SimpleNamespace(
        observed=ObservedState(containers=(container,)),
        replicas=lambda: (replica,),
        ledger=SimpleNamespace(
            site_revisions={"web": SimpleNamespace(workloads=[replica.workload])}
        ),
        problems=DeviceProblems(),
        on_wrong_network=frozenset(),
        emit_event=lambda *_: None,
    )
    listed = []

    async def list_written_files(container_id):
        listed.append(container_id)
        return paths

    monitor = NetworkMonitor(
        agent=agent,
        veths=SimpleNamespace(is_ready=True, is_blocked=False),
        overlay=None,
        mesh=None,
        relay_budget=None,
        relayed_bytes=int,
        clock=float,
        request_refresh=lambda: None,
        request_replan=lambda: None,
        list_written_files=list_written_files,
    )
    for _ in range(2):
        asyncio.run(monitor.check_containers())
    assert listed == [container.id]
    assert (container.id in agent.on_wrong_network) == is_recreated
    (problem,) = agent.problems.current()
    assert not problem.is_limitation
    assert is_recreated or all(each in problem.advice for each in ("--recreate", *(paths or ())))


@pytest.mark.parametrize("address", [("10.0.0.3", 7946), None])
def test_lost_direct_path_is_a_fault_unless_there_never_was_one(address):
    peer = SimpleNamespace(device="d3", name="n3", address=address)
    problems = DeviceProblems()
    monitor = NetworkMonitor(
        agent=SimpleNamespace(problems=problems),
        veths=None,
        overlay=SimpleNamespace(indirect_peers=lambda: [peer]),
        mesh=None,
        relay_budget=None,
        relayed_bytes=int,
        clock=iter((0.0, INDIRECT_PERIOD_MIN)).__next__,
        request_refresh=None,
        request_replan=None,
        list_written_files=None,
    )
    monitor.check_paths()
    assert not problems.current()
    monitor.check_paths()
    (problem,) = problems.current()
    assert (problem.kind, problem.is_limitation) == (NO_DIRECT_PATH_PROBLEM, address is None)
