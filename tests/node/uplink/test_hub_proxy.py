"""The start and the end of the hub proxy."""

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


async def test_the_proxy_ends_while_a_neighbour_is_connected(monkeypatch):
    monkeypatch.setattr(asyncio, "start_server", partial(asyncio.start_server, host="127.0.0.78"))
    accepted, released = asyncio.Event(), asyncio.Event()

    async def hold(*_):
        accepted.set()
        await released.wait()

    with socket.create_server(("127.0.0.78", 0)) as unused:
        port = unused.getsockname()[1]
    proxy = hub_proxy.HubProxy(agent=MagicMock(), port=port, accept_non_tls=hold)
    task = asyncio.create_task(proxy.run())
    async with asyncio.timeout(30):
        while not proxy.is_listening:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        _, writer = await asyncio.open_connection("127.0.0.78", port)
        writer.write(b"x")
        await accepted.wait()
    task.cancel()
    ended, _ = await asyncio.wait([task], timeout=hub_proxy.FIRST_BYTES_TIMEOUT / 2)
    released.set()
    writer.close()
    assert ended
