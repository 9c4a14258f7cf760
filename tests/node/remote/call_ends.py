"""Both ends of a remote call: a device's real dispatcher, and the operator's caller."""

import asyncio
import os
from contextlib import nullcontext
from types import SimpleNamespace

import msgspec
import pytest

from edge import documents
from edge.documents import Command
from edge.model import ReplicaStatus
from edge.remote import frames, handshake
from edge.remote.bodies import RestartRequest
from edge.remote.channel import RemoteCallChannel, RemoteCallResult
from edge.remote.frames import RemoteCallFrame
from edge.remote.handshake import EphemeralKey
from node.containers.actions import Stop
from node.desired.agent import Agent
from node.desired.observed import ObservedState
from node.device import identity, journal
from node.device.device import open_device_state
from node.remote.call import HandlerContext
from node.remote.dispatcher import CallDispatcher
from node.settings import Settings
from tests.support import builders as a
from tests.support import replicas
from tests.support.fake_runtime import FakeRuntime

SLOT = "web/web.1"
CONTAINER = replicas.a_container(replicas.a_replica(SLOT))
HEALTHY = ReplicaStatus(
    slot=CONTAINER.slot, deployment="web", workload="web", version=1, state="running", healthy=True
)
RESTART = msgspec.json.encode(RestartRequest(slot=SLOT)).decode()


async def _drain(_container):
    """Do nothing: the container has no connections."""


def _cancel_drain(_container):
    """Do nothing."""


class FakeDevice:
    """A device with a fake runtime; records the frames that it publishes."""

    def __init__(self, folder, voucher=None):
        (folder / "anchor").write_text(f"shop {a.empty_ledger().anchor}\n")
        self.keys = identity.create(folder / "keys.json", os.urandom)
        settings = Settings(state=folder)
        self.wall = a.NOW
        device = open_device_state(settings, None, os.urandom, lambda: self.wall)
        member = documents.Member(
            fleet=a.FLEET,
            device=self.keys.device,
            name="n1",
            version=1,
            voucher="v1",
            keys=self.keys.public,
        )
        signed = documents.sign(member, a.JOIN, self.keys.sign)
        for each in (a.signed(a.trusted()), a.signed(voucher or a.voucher()), signed):
            verdict = a.trust.judge(each, device.ledger, a.NOW)
            device.ledger.record(verdict)
        log = journal.load(folder / "events")
        self.agent = Agent(device=device, journal=log, facts=a.facts())
        self.agent.observed = ObservedState(containers=(CONTAINER,), statuses=(HEALTHY,))
        self.runtime = FakeRuntime()
        self.now = 0.0
        self.answers = asyncio.Queue()

    def dispatcher(self, tasks):
        call_context = HandlerContext(
            agent=self.agent,
            runtime=self.runtime,
            host=replicas.HOST,
            podman="unix:///nowhere",
            status=dict,
            traffic=SimpleNamespace(drain=_drain, cancel_drain=_cancel_drain),
            on_volumes_changed=lambda: None,
            reboot=None,
            network_trial=None,
            copies=None,
            open_backup=None,
            has_copies=lambda: False,
            unlocking=None,
            failure_log=self.agent.device.store.folder / "failure.log",
            reconciler=SimpleNamespace(operator_restart=lambda *_, **__: nullcontext()),
        )
        return CallDispatcher(
            context=call_context, tasks=tasks, publish=self.publish, clock=lambda: self.now
        )

    async def publish(self, payload):
        self.answers.put_nowait(frames.decode(payload))
        return True

    @property
    def stops(self):
        done = [each[1] for each in self.runtime.asked if each[0] == "perform"]
        return [each for each in done if isinstance(each, Stop)]


class Caller:
    """The operator's end of a call."""

    def __init__(self, target, dispatcher, number=1):
        self.target, self.dispatcher = target, dispatcher
        self.call = number.to_bytes(16, "big")
        self.ephemeral = EphemeralKey(os.urandom(32))
        self.channel = None

    def send(self, kind, content):
        frame = RemoteCallFrame(call=self.call, kind=kind, content=content)
        self.dispatcher.receive(frames.encode(frame))

    async def receive(self):
        async with asyncio.timeout(30):
            frame = await self.target.answers.get()
        assert frame.call == self.call
        return frame

    async def shake_hands(self, audit_digest=b""):
        hello = handshake.encode_operator_hello(self.ephemeral)
        self.send(frames.CLIENT_HELLO_FRAME, hello + audit_digest)
        content = (await self.receive()).content
        sign = self.target.keys.public.sign
        self.device_key = handshake.verify_device_hello(self.call, self.ephemeral, content, sign)
        self.channel = RemoteCallChannel(
            key=self.ephemeral.shared_key(self.device_key), is_device=False
        )

    def command(self, signer=a.OPERATOR, **changes):
        result = Command(
            fleet=a.FLEET,
            device=self.target.keys.device,
            nonce=self.device_key,
            key=self.ephemeral.public,
            call="restart",
            issued_at=a.NOW,
            body=RESTART,
        )
        return documents.sign(msgspec.structs.replace(result, **changes), signer)

    def send_command(self, *args, **changes):
        self.sealed = self.channel.seal(self.command(*args, **changes))
        self.send(frames.ENCRYPTED_FRAME, self.sealed)

    async def wait_for_end(self):
        while not isinstance(
            message := self.channel.receive((await self.receive()).content), RemoteCallResult
        ):
            pass
        return message


@pytest.fixture
async def target(tmp_path):
    """A device with one container."""
    return FakeDevice(tmp_path)


@pytest.fixture
async def dispatcher(target):
    """A dispatcher whose calls are cancelled when the test ends."""
    async with asyncio.TaskGroup() as tasks:
        result = target.dispatcher(tasks)
        yield result
        for each in list(result.active.values()):
            each.task.cancel()


async def start_call(target, dispatcher, *args, number=1, **changes):
    """Return a caller that has completed the handshake and sent its command."""
    caller = Caller(target, dispatcher, number)
    await caller.shake_hands()
    caller.send_command(*args, **changes)
    return caller
