"""The registry proxy's process stays for a while if another pull is expected."""

import asyncio

from node.images.registry_proxy.messages import PullError, ServeLayerRequest
from node.images.registry_proxy.process import RegistryProxyProcess


async def test_a_lingering_process_serves_the_next_pull_and_then_exits(tmp_path):
    log = tmp_path / "log"
    script = f"echo start >>{log}; cat >/dev/null; echo end >>{log}"
    proxy = RegistryProxyProcess(("sh", "-c", script), linger=0.01)
    await proxy.start("first")
    await proxy.close("first", expects_more=True)
    await proxy.start("second")
    await asyncio.sleep(0.05)  # the first pull's timer must not end the second pull
    assert not log.exists() or "end" not in log.read_text()
    await proxy.close("second", expects_more=True)
    async with asyncio.timeout(30):
        while not log.exists() or "end" not in log.read_text():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    await asyncio.sleep(0.05)  # for the event loop to reap it
    assert log.read_text().split() == ["start", "end"]


async def test_a_pull_fails_if_the_process_dies_in_the_middle_of_a_reply():
    proxy = RegistryProxyProcess(("sh", "-c", "read request; printf '{'; exit 7"))
    for name in ("first", "after a restart"):
        await proxy.start(name)
        reply = await proxy.serve_layer(ServeLayerRequest(id=name, digest="", neighbours=()))
        assert isinstance(reply, PullError)
        assert "(7)" in reply.problem
        await proxy.close(name)
