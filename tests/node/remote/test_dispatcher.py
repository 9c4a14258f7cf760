"""A device answers anybody's greeting, and obeys operators, once."""

import asyncio
import os
from types import SimpleNamespace

import msgspec
import pytest

from edge import documents
from edge.documents import Command
from edge.remote import frames, handshake
from edge.remote.bodies import RestartRequest
from edge.remote.channel import CallChannel, CallEnd
from edge.remote.frames import CallFrame
from edge.remote.handshake import EphemeralKey
from node.containers.actions import Stop
from node.desired.agent import Agent
from node.desired.observed import ObservedState
from node.device import device as devices
from node.device import identity, journal
from node.remote.call import CallContext
from node.remote.dispatcher import COMMAND_TIMEOUT, PENDING_MAX, CallDispatcher
from node.settings import Settings
from tests.support import builders as a
from tests.support import replicas
from tests.support.fake_runtime import FakeRuntime

SLOT = "web/web.1"
CONTAINER = replicas.a_container(replicas.a_replica(SLOT))
RESTART = msgspec.json.encode(RestartRequest(slot=SLOT)).decode()


async def _dismiss(_container):
    """Nobody calls it."""


def _welcome(_container):
    """Nor then."""


class Site:
    """One device, and what it answered."""

    def __init__(self, folder):
        (folder / "anchor").write_text(f"shop {a.empty_ledger().anchor}\n")
        self.keys = identity.create(folder / "keys.json", os.urandom)
        settings = Settings(state=folder)
        device = devices.open_device(settings, None, os.urandom, lambda: a.NOW)
        member = documents.Member(
            fleet=a.FLEET,
            device=self.keys.device,
            name="n1",
            version=1,
            voucher="v1",
            keys=self.keys.public,
        )
        signed = documents.sign(member, a.JOIN, self.keys.sign)
        for each in (a.signed(a.trusted()), a.signed(a.voucher()), signed):
            verdict = a.trust.judge(each, device.ledger, a.NOW)
            device.ledger.record(verdict)
        log = journal.load(folder / "events")
        self.agent = Agent(device=device, journal=log, facts=a.facts())
        self.agent.observed = ObservedState(containers=(CONTAINER,))
        self.runtime = FakeRuntime()
        self.now = 0.0
        self.answers = asyncio.Queue()

    def board(self, tasks):
        place = CallContext(
            agent=self.agent,
            runtime=self.runtime,
            host=replicas.HOST,
            podman="unix:///nowhere",
            status=dict,
            traffic=SimpleNamespace(dismiss=_dismiss, welcome=_welcome),
            runs=SimpleNamespace,  # asked by a call for a job only
        )
        return CallDispatcher(
            context=place, tasks=tasks, publish=self.publish, clock=lambda: self.now
        )

    async def publish(self, payload):
        self.answers.put_nowait(frames.decode(payload))
        return True

    @property
    def stops(self):
        done = [each[1] for each in self.runtime.asked if each[0] == "perform"]
        return [each for each in done if isinstance(each, Stop)]


class Caller:
    """An operator's program."""

    def __init__(self, site, board, number=1):
        self.site, self.board = site, board
        self.call = number.to_bytes(16, "big")
        self.fresh = EphemeralKey(os.urandom(32))
        self.line = None

    def say(self, kind, content):
        frame = CallFrame(call=self.call, kind=kind, content=content)
        self.board.receive(frames.encode(frame))

    async def receive(self):
        async with asyncio.timeout(30):
            frame = await self.site.answers.get()
        assert frame.call == self.call
        return frame

    async def greet(self):
        self.say(frames.GREETING, handshake.encode_greeting(self.fresh))
        content = (await self.receive()).content
        sign = self.site.keys.public.sign
        self.theirs = handshake.verify_introduction(self.call, self.fresh, content, sign)
        self.line = CallChannel(key=self.fresh.shared_key(self.theirs), is_device=False)

    def command(self, signer=a.OPERATOR, **changes):
        made = Command(
            fleet=a.FLEET,
            device=self.site.keys.device,
            nonce=self.theirs,
            key=self.fresh.public,
            call="restart",
            issued_at=a.NOW,
            body=RESTART,
        )
        return documents.sign(msgspec.structs.replace(made, **changes), signer)

    def order(self, *args, **changes):
        self.sealed = self.line.seal(self.command(*args, **changes))
        self.say(frames.SEALED, self.sealed)

    async def encode_end(self):
        while not isinstance(heard := self.line.receive((await self.receive()).content), CallEnd):
            pass
        return heard


@pytest.fixture
async def site(tmp_path):
    """A device with one container."""
    return Site(tmp_path)


@pytest.fixture
async def board(site):
    """A switchboard whose calls end with the test."""
    async with asyncio.TaskGroup() as tasks:
        made = site.board(tasks)
        yield made
        for each in list(made.active.values()):
            each.task.cancel()


async def until(is_so):
    """Let the device work until something is so."""
    async with asyncio.timeout(30):
        while not is_so():  # noqa: ASYNC110 - what it does sets no event
            await asyncio.sleep(0)


async def ordered(site, board, *args, number=1, **changes):
    """Return a caller that greeted and gave its command."""
    caller = Caller(site, board, number)
    await caller.greet()
    caller.order(*args, **changes)
    return caller


def run_again(site):
    """Let the device see that the container was started again."""
    again = msgspec.structs.replace(CONTAINER, pid=4711, started_at=2)
    site.agent.observed = ObservedState(containers=(again,))


async def test_an_operators_word_is_done_and_noted(site, board):
    """By whom, and on what."""
    caller = await ordered(site, board)
    await until(lambda: site.stops)
    run_again(site)
    assert await caller.encode_end() == CallEnd()
    assert site.stops[0].container == CONTAINER.id
    noted = [each for each in site.agent.journal.events if each.kind == "called"]
    assert [(e.subject, e.text) for e in noted] == [(SLOT, "restart, signed by operator")]


async def test_a_command_that_comes_again_does_nothing(site, board):
    """The hub has all frames and may say them again at any time."""
    caller = await ordered(site, board)
    await until(lambda: site.stops)
    run_again(site)
    await caller.encode_end()
    caller.say(frames.SEALED, caller.sealed)
    caller.say(frames.GREETING, handshake.encode_greeting(caller.fresh))
    await caller.receive()
    caller.say(frames.SEALED, caller.sealed)
    await asyncio.sleep(0)
    assert len(site.stops) == 1
    assert site.agent.intake.refusals


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"signer": a.HUB}, "not-authorised"),
        ({"device": "another"}, "wrong-recipient"),
        ({"nonce": a.OPERATOR.public}, "wrong-recipient"),
        ({"call": "self-destruct"}, "failed"),
        ({"body": "{}"}, "failed"),
        ({"body": '{"slot":"web/web.9"}'}, "failed"),
        ({"body": '{"slot":"web/web.1","now":true}'}, "failed"),
    ],
)
async def test_a_refusal_is_answered_with_its_reason(site, board, changes, reason):
    """Sealed, like every answer."""
    caller = await ordered(site, board, **changes)
    how = await caller.encode_end()
    assert (how.reason, how.problem[:6]) == (reason, "cannot")
    assert site.stops == []


async def test_a_command_that_comes_late_is_not_done(site, board):
    """A hub may hold one back until it does harm."""
    caller = Caller(site, board)
    await caller.greet()
    site.now += COMMAND_TIMEOUT + 1
    caller.order()
    assert not board.active
    assert site.agent.intake.refusals["call: expired"] == 1


async def test_others_cannot_speak_for_the_caller(site, board):
    """What the hub makes up leaves the call as it was."""
    caller = Caller(site, board)
    await caller.greet()
    caller.say(frames.SEALED, bytes(100))
    caller.order()
    assert caller.call in board.active


async def test_who_asks_after_a_lost_command_hears_of_it(site, board):
    """Or would wait for ever; so would who calls a daemon that was started again."""
    for caller in (Caller(site, board, 1), Caller(site, board, 2)):
        if caller.call.endswith(b"\x01"):
            await caller.greet()
            caller.line.seal(caller.command())
        else:
            caller.line = CallChannel(key=caller.fresh.shared_key(a.HUB.public), is_device=False)
        caller.say(frames.SEALED, caller.line.encode_credit())
        assert (await caller.receive()).kind == frames.UNKNOWN


async def test_late_words_after_the_end_are_passed_over(site, board):
    """The end is on its way, and must not be taken for a loss."""
    caller = await ordered(site, board, signer=a.HUB)
    await caller.encode_end()
    caller.say(frames.SEALED, caller.line.encode_credit())
    await Caller(site, board, 2).greet()


async def test_who_hangs_up_ends_the_work(site, board):
    """Nobody waits for it any more."""
    caller = await ordered(site, board)
    await until(lambda: site.stops)
    caller.say(frames.SEALED, caller.line.encode_end(CallEnd()))
    await until(lambda: not board.active)


async def test_greetings_without_end_take_no_memory(site, board):
    """Anybody at the hub can send them."""
    for number in range(3 * PENDING_MAX):
        site.now += 1.0
        Caller(site, board, number).say(
            frames.GREETING, handshake.encode_greeting(EphemeralKey(os.urandom(32)))
        )
    assert len(board.pending) == PENDING_MAX


async def test_greetings_without_pause_cost_no_signatures(site, board):
    """A small board signs a few hundred a second."""
    for number in range(3 * PENDING_MAX):
        Caller(site, board, number).say(
            frames.GREETING, handshake.encode_greeting(EphemeralKey(os.urandom(32)))
        )
    assert site.agent.intake.refusals["call: too-many"] == 2 * PENDING_MAX
