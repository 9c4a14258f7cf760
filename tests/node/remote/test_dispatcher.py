"""A device answers any handshake, but runs only operators' commands, and each only once."""

import asyncio
import os
from unittest import mock

import msgspec
import pytest

from edge import documents
from edge.errors import Unreachable, WireError
from edge.events import audit
from edge.model import conditions, sickness
from edge.remote import frames, handshake
from edge.remote.channel import RemoteCallChannel, RemoteCallResult
from edge.remote.handshake import EphemeralKey
from node.desired.observed import ObservedState
from node.remote.call import HandlerSpec
from node.remote.dispatcher import COMMAND_TIMEOUT, MAX_PENDING_HANDSHAKES, CallDispatcher
from tests.node.remote import call_ends
from tests.node.remote.call_ends import CONTAINER, HEALTHY, SLOT, Caller, FakeDevice, start_call
from tests.support import builders as a
from tests.support import virtual_time

dispatcher = call_ends.dispatcher
target = call_ends.target


async def until(condition):
    """Run the event loop until a condition is true."""
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0)


def mark_restarted(target):
    """Make the device observe that the container has restarted."""
    again = msgspec.structs.replace(CONTAINER, pid=4711, started_at=2)
    target.agent.observed = ObservedState(containers=(again,), statuses=(HEALTHY,))


@pytest.mark.parametrize("signer", ["hub", "stranger", "site-admin"])
async def test_only_a_fleet_wide_operator_can_order_a_wipe(target, dispatcher, tmp_path, signer):
    scoped = a.operator("site-admin", scope=documents.Scope(name="sites", host=True))
    keys = a.signed(a.trusted(2, operators=(a.operator(), scoped)))
    target.agent.ledger.record(a.trust.judge(keys, target.agent.ledger, a.NOW))
    order = {"call": "wipe", "body": '{"id": "0123456789abcdef"}'}
    caller = await start_call(target, dispatcher, a.signing_key(signer), **order)
    assert (await caller.wait_for_end()).reason in {"not-authorised", "out-of-scope"}
    assert not (tmp_path / "wipe.json").exists()


async def test_runs_and_logs_a_signed_command(target, dispatcher):
    caller = await start_call(target, dispatcher)
    await until(lambda: target.stops)
    mark_restarted(target)
    assert await caller.wait_for_end() == RemoteCallResult()
    assert target.stops[0].container == CONTAINER.id
    events = [each for each in target.agent.journal.events if each.kind == "called"]
    assert [(e.subject, e.text) for e in events] == [(SLOT, "restart, signed by operator")]


async def test_a_sick_device_names_its_sickness_when_podman_times_out(target, dispatcher):
    problem = sickness.describe(sickness.Cause.READ_ONLY_DISK, "n1")
    target.agent.problems.report(problem.kind, problem.summary, problem.advice)
    handler = HandlerSpec(serve=mock.AsyncMock(side_effect=Unreachable("timed out")))
    with mock.patch("node.remote.dispatcher.HANDLERS", {"restart": handler}):
        caller = await start_call(target, dispatcher)
        assert problem.summary in (await caller.wait_for_end()).problem


async def test_ignores_a_replayed_command(target, dispatcher):
    """The hub sees all frames and can replay them at any time."""
    caller = await start_call(target, dispatcher)
    await until(lambda: target.stops)
    mark_restarted(target)
    await caller.wait_for_end()
    caller.send(frames.ENCRYPTED_FRAME, caller.sealed)
    caller.send(frames.CLIENT_HELLO_FRAME, handshake.encode_operator_hello(caller.ephemeral))
    await caller.receive()
    caller.send(frames.ENCRYPTED_FRAME, caller.sealed)
    await asyncio.sleep(0)
    assert len(target.stops) == 1
    assert target.agent.intake.refusals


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
async def test_rejected_command_returns_its_reason(target, dispatcher, changes, reason):
    caller = await start_call(target, dispatcher, **changes)
    end = await caller.wait_for_end()
    assert end.reason == reason
    assert end.problem.startswith("cannot" if reason == "failed" else "remote call rejected: ")
    assert target.stops == []


async def test_rejects_a_command_after_the_handshake_expired(target, dispatcher):
    """A hub could delay a command until it does harm."""
    caller = Caller(target, dispatcher)
    await caller.shake_hands()
    target.now += COMMAND_TIMEOUT + 1
    caller.send_command()
    assert not dispatcher.active
    assert target.agent.intake.refusals["call: expired"] == 1


async def test_forged_frame_does_not_break_a_pending_call(target, dispatcher):
    caller = Caller(target, dispatcher)
    await caller.shake_hands()
    caller.send(frames.ENCRYPTED_FRAME, bytes(100))
    caller.send_command()
    assert caller.call in dispatcher.active


async def test_replies_unknown_after_a_lost_command_or_a_restart(target, dispatcher):
    """Otherwise the caller would wait forever."""
    for caller in (Caller(target, dispatcher, 1), Caller(target, dispatcher, 2)):
        if caller.call.endswith(b"\x01"):
            await caller.shake_hands()
            caller.channel.seal(caller.command())
        else:
            caller.channel = RemoteCallChannel(
                key=caller.ephemeral.shared_key(a.HUB.public), is_device=False
            )
        caller.send(frames.ENCRYPTED_FRAME, caller.channel.encode_flow_credit())
        assert (await caller.receive()).kind == frames.UNKNOWN_CALL_FRAME


async def test_ignores_frames_after_the_end_of_a_call(target, dispatcher):
    """The result is in transit, so the call must not be reported as lost."""
    caller = await start_call(target, dispatcher, signer=a.HUB)
    await caller.wait_for_end()
    caller.send(frames.ENCRYPTED_FRAME, caller.channel.encode_flow_credit())
    # This fails if the next frame from the device is anything but the new handshake.
    await Caller(target, dispatcher, 2).shake_hands()


async def test_closing_the_call_cancels_its_task(target, dispatcher):
    caller = await start_call(target, dispatcher)
    await until(lambda: target.stops)
    caller.send(frames.ENCRYPTED_FRAME, caller.channel.encode_call_result(RemoteCallResult()))
    await until(lambda: not dispatcher.active)


def change_operators(target, *operators):
    ledger = target.agent.ledger
    ledger.record(a.trust.judge(a.signed(a.trusted(2, operators=operators)), ledger, a.NOW))
    assert ledger.trust.version == 2


@pytest.mark.parametrize(
    ("operator", "reason"),
    [
        (a.operator("other"), "not-authorised"),
        (a.operator(scope=documents.Scope(name="far", sites=("far",))), "out-of-scope"),
        (a.operator(expires_at=a.NOW + 1), "expired"),
    ],
)
async def test_open_call_ends_when_its_operator_loses_access(
    target, dispatcher, monkeypatch, operator, reason
):
    monkeypatch.setattr("node.remote.dispatcher.ACCESS_CHECK_INTERVAL", 0.01)
    caller = await start_call(target, dispatcher)
    await until(lambda: target.stops)
    change_operators(target, operator)
    target.wall += 2
    assert (await caller.wait_for_end()).reason == reason


async def test_open_call_survives_a_new_operator(target, dispatcher, monkeypatch):
    monkeypatch.setattr("node.remote.dispatcher.ACCESS_CHECK_INTERVAL", 0)
    caller = await start_call(target, dispatcher)
    await until(lambda: target.stops)
    change_operators(target, a.operator(), a.operator("other"))
    for _ in range(3):  # the check runs on each turn of the event loop
        await asyncio.sleep(0)
    mark_restarted(target)
    assert await caller.wait_for_end() == RemoteCallResult()


async def test_pending_handshakes_are_bounded(target, dispatcher):
    for number in range(3 * MAX_PENDING_HANDSHAKES):
        target.now += 1.0
        Caller(target, dispatcher, number).send(
            frames.CLIENT_HELLO_FRAME, handshake.encode_operator_hello(EphemeralKey(os.urandom(32)))
        )
    assert len(dispatcher.pending) == MAX_PENDING_HANDSHAKES


async def test_handshakes_are_rate_limited(target, dispatcher):
    """A small board can sign only a few hundred a second."""
    for number in range(3 * MAX_PENDING_HANDSHAKES):
        Caller(target, dispatcher, number).send(
            frames.CLIENT_HELLO_FRAME, handshake.encode_operator_hello(EphemeralKey(os.urandom(32)))
        )
    assert target.agent.intake.refusals["call: too-many"] == 2 * MAX_PENDING_HANDSHAKES


@pytest.mark.parametrize(
    ("signer", "logged", "reason"),
    [
        (a.OPERATOR, ("restart", SLOT), ""),
        (a.OPERATOR, ("log", SLOT), "not-authorised"),
        (a.OPERATOR, ("restart", "db/db.1"), "not-authorised"),
        (a.STRANGER, ("restart", SLOT), "not-authorised"),
    ],
)
async def test_runs_only_the_command_that_the_hub_logged(
    target, dispatcher, signer, logged, reason
):
    caller = Caller(target, dispatcher)
    await caller.shake_hands(audit.call_digest(signer.public, *logged))
    caller.send_command()
    if not reason:
        await until(lambda: target.stops)
        mark_restarted(target)
    assert (await caller.wait_for_end()).reason == reason
    assert bool(target.stops) == (not reason)


async def test_a_restart_outside_the_operating_hours_is_refused(target, dispatcher):
    paused = conditions.add(HEALTHY, conditions.create(conditions.HOLD, "hours"))
    target.agent.observed = ObservedState(containers=(CONTAINER,), statuses=(paused,))
    caller = await start_call(target, dispatcher)
    assert "operating hours" in str(await caller.wait_for_end())


def download(folder, rate, *, lost_frame=0):
    """Send 2 MB over a link with a 50 ms round trip; return the seconds and the longest queue."""
    results = []

    async def run():
        loop = asyncio.get_running_loop()
        target = FakeDevice(folder)
        sent_at = [0.0]
        waits = []

        async def publish(payload):
            sent_at.append(max(sent_at[-1], loop.time()) + len(payload) / rate)
            waits.append(sent_at[-1] - loop.time())
            is_lost = len(waits) == lost_frame
            await asyncio.sleep(waits[-1] + 0.05)
            return not is_lost and await target.publish(payload)

        async with asyncio.TaskGroup() as tasks:
            context = target.dispatcher(tasks).context
            calls = CallDispatcher(context=context, tasks=tasks, publish=publish, clock=loop.time)
            began_at = loop.time()
            caller = await start_call(target, calls)
            received = 0
            while chunk := getattr(
                caller.channel.receive((await caller.receive()).content), "content", b""
            ):
                received += len(chunk)
                if credit := caller.channel.mark_chunk_read(chunk):
                    caller.send(frames.ENCRYPTED_FRAME, credit)
            assert received == 2_000_000
            results.extend((loop.time() - began_at, max(waits)))

    handler = HandlerSpec(serve=lambda _, stream: stream.send(bytes(2_000_000)))
    with mock.patch("node.remote.dispatcher.HANDLERS", {"restart": handler}):
        virtual_time.run(run())
    return results


@pytest.mark.parametrize("rate", [2_500_000, 30_000])
def test_a_download_fills_the_link_without_flooding_it(tmp_path, rate):
    seconds, longest_wait = download(tmp_path, rate)
    assert seconds < 2 * 2_000_000 / rate
    assert longest_wait < 0.05 + 17_000 / rate


def test_a_download_that_loses_a_frame_fails(tmp_path):
    with pytest.raises(ExceptionGroup) as raised:
        download(tmp_path, 2_500_000, lost_frame=50)
    assert raised.group_contains(WireError)
