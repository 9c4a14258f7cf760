"""The repair of deleted veth pairs, and the early start of DNS servers."""

import asyncio
import os
from unittest.mock import AsyncMock, MagicMock

import pytest

from node.containers.network.veth_manager import VethManager
from node.desired.observed import ObservedState
from node.network import manager
from tests.support.replicas import a_container, a_replica

ALIVE, GONE = os.getpid(), 1 << 23  # above the kernel's highest PID


@pytest.mark.parametrize(
    ("starts", "is_restarted"),
    [
        pytest.param([(ALIVE, 1), (ALIVE, 1)], True, id="deleted"),
        pytest.param([(GONE, 1), (GONE, 1)], False, id="exited-but-listed-as-running"),
        pytest.param([(ALIVE, 1), (ALIVE, 2)], False, id="restarted-between-checks"),
    ],
)
async def test_only_a_live_process_without_a_veth_pair_is_restarted(
    starts, is_restarted, monkeypatch, tmp_path
):
    monkeypatch.setattr(manager, "Firewall", MagicMock())
    monkeypatch.setattr(manager, "interface_exists", lambda _: False)
    agent, runtime = MagicMock(), AsyncMock(veths=VethManager(tmp_path))
    runtime.veths.is_ready = True
    runtime.veths.attach(a_replica(), "web")
    network = manager.NetworkManager(agent, runtime, asyncio.Event())
    for pid, started_at in starts:
        # Every cgroup contains the empty ID, so this process passes for the container's.
        container = a_container(a_replica(), id="", name="web", pid=pid, started_at=started_at)
        agent.observed = ObservedState(containers=(container,))
        await network._repair_veths()  # noqa: SLF001 - its loop needs nftables
    assert runtime.perform.called == agent.emit_event.called == is_restarted


@pytest.mark.parametrize(
    ("state", "is_assigned", "is_upcoming"),
    [
        pytest.param(None, True, True, id="being-created"),
        pytest.param("created", True, True, id="created"),
        pytest.param(None, False, False, id="standby"),
        pytest.param("exited", True, False, id="being-removed"),
    ],
)
def test_only_a_container_that_is_created_to_run_gets_its_dns_server_early(
    state, is_assigned, is_upcoming, monkeypatch, tmp_path
):
    monkeypatch.setattr(manager, "Firewall", MagicMock())
    replica = a_replica()
    agent = MagicMock(assigned={replica.slot: replica} if is_assigned else {})
    containers = (a_container(replica, name="web", state=state),) if state else ()
    agent.observed = ObservedState(containers=containers)
    veths = VethManager(tmp_path)
    veths.is_ready = True
    wake = asyncio.Event()
    network = manager.NetworkManager(agent, AsyncMock(veths=veths), wake)
    network.is_loaded = True
    veths.attach(replica, "web")
    assert wake.is_set()
    assert bool(network._upcoming({replica.slot})) == is_upcoming  # noqa: SLF001 - as above
