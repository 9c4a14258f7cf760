"""The hub proxy while another program has its port."""

import asyncio
import socket
from functools import partial
from unittest.mock import AsyncMock, MagicMock

from node.device.problems import DeviceProblems
from node.uplink import hub_proxy


async def test_a_port_in_use_is_a_problem_until_it_is_free(monkeypatch):
    monkeypatch.setattr(hub_proxy, "LISTEN_RETRY_DELAY", 0.01)
    monkeypatch.setattr(asyncio, "start_server", partial(asyncio.start_server, host="127.0.0.77"))
    problems, changed = DeviceProblems(), asyncio.Event()
    problems.on_change = changed.set
    async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
        with socket.create_server(("127.0.0.77", 0)) as other:
            agent, port = MagicMock(problems=problems), other.getsockname()[1] - 1
            proxy = hub_proxy.HubProxy(agent=agent, port=port, accept_non_tls=AsyncMock())
            task = tasks.create_task(proxy.run())
            await changed.wait()
            assert [each.kind for each in problems.current()] == ["hub-proxy"]
            changed.clear()
        await changed.wait()
        assert proxy.is_listening
        assert not problems.current()
        task.cancel()
