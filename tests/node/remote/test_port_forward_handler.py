"""The call ``ssh`` reaches the device's loopback, but only with host access."""

import asyncio

import pytest

from edge.documents import Scope
from edge.remote.channel import DataChunk
from tests.node.remote import call_ends
from tests.node.remote.call_ends import start_call
from tests.support import builders as a

target = call_ends.target
dispatcher = call_ends.dispatcher
BANNER = b"SSH-2.0-test\r\n"


@pytest.mark.parametrize(
    ("scope", "is_allowed"),
    [
        (Scope(name="s", sites=("home",), host=True), True),
        (Scope(name="s", sites=("home",)), False),
        (Scope(name="s", sites=("away",), host=True), False),
    ],
)
async def test_ssh_needs_host_access_and_no_podman(target, dispatcher, scope, is_allowed):
    keys = a.signed(a.trusted(2, operators=(a.operator(), a.operator("ann", scope=scope))))
    target.agent.ledger.record(a.trust.judge(keys, target.agent.ledger, a.NOW))
    connections = []

    def greet(_reader, writer):
        connections.append(writer)
        writer.write(BANNER)
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        body = f'{{"port": {server.sockets[0].getsockname()[1]}}}'
        caller = await start_call(target, dispatcher, a.signing_key("ann"), call="ssh", body=body)
        if is_allowed:
            chunk = caller.channel.receive((await caller.receive()).content)
            assert isinstance(chunk, DataChunk)
            assert chunk.content == BANNER
        assert (await caller.wait_for_end()).reason == ("" if is_allowed else "out-of-scope")
    assert len(connections) == is_allowed
    assert not target.runtime.asked
