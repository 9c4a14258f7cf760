"""Dispatches remote calls (exec, logs…): handshake, authorisation, one task per call.

Handshakes are unauthenticated and each reply must be signed, so they are rate-limited and the
number of pending handshakes is bounded. A command is valid only if operators signed it for this
specific call. A replay fails because the call's ephemeral key no longer exists.

A call can stay open for days, so its permission is checked again while it runs.
"""

import asyncio
import os
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from edge.errors import ConfigError, EdgeError, RuntimeFailure, TrustError, Unreachable, WireError
from edge.events import audit
from edge.model import sickness
from edge.remote import bodies, frames, handshake, permission
from edge.remote.channel import RemoteCallChannel, RemoteCallResult
from edge.remote.frames import RemoteCallFrame
from edge.remote.handshake import EphemeralKey
from edge.remote.permission import RemoteCallTarget, VerifiedCommand
from edge.util.rate_limit import RateLimit, TokenBucket
from node.lazy_service import OptionalService
from node.remote import call as calls
from node.remote.call import HandlerContext, HandlerSpec, RemoteCall
from node.remote.handlers import HANDLERS
from node.remote.stream import CallStream, FramePublisher, run_in_background

HANDSHAKE_RATE_LIMIT = RateLimit(burst=64.0, per_second=8.0)
"""Rate limit for new remote calls. A web page behind a port-forward opens a dozen at once."""
MAX_PENDING_HANDSHAKES = 64
"""The most handshakes that may wait for their command. Beyond that, the oldest is dropped."""
COMMAND_TIMEOUT = 120.0
"""Seconds to wait for the command after a handshake. The operator may have to unlock a key."""
MAX_CALLS = 32
MAX_WIDE_CALLS = 4
"""The most uploads with a wide window. If their readers stall, each holds 672 KiB more."""
CALL_ENDED_MESSAGE = "the remote call was cancelled before it finished"
SEND_RESULT_TIMEOUT, CANCEL_TIMEOUT = 60.0, 1.0
"""Seconds allowed for sending a remote call's result: normally, and after cancellation."""
IDLE_TIMEOUT = 150.0
"""Seconds of silence after which a remote call is cancelled. edgectl pings every minute."""
ACCESS_CHECK_INTERVAL = 1.0
"""Seconds between permission checks of an open call. No signature is verified again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingCall:
    """A remote call (exec, logs…) that has finished its handshake and awaits its command."""

    operator: str
    """The operator's ephemeral public key."""
    own_key: str
    """This device's ephemeral public key, which the signed command must include as a nonce."""
    channel: RemoteCallChannel
    expires_at: float
    audit_digest: bytes
    """The digest of the call's entry in the hub's audit log; b"" if the client sent no record."""


@dataclass(slots=True, kw_only=True)
class ActiveCall:
    """A remote call (exec, logs…) that this device is serving."""

    stream: CallStream
    task: asyncio.Task[None] | None = None
    last_frame_at: float = 0.0


@dataclass(slots=True, kw_only=True)
class CallDispatcher(OptionalService):
    """Tracks and serves all remote calls to this device."""

    context: HandlerContext
    tasks: asyncio.TaskGroup
    publish: Callable[[bytes], Awaitable[bool]]
    clock: Callable[[], float]
    pending: dict[bytes, PendingCall] = field(default_factory=dict)
    active: dict[bytes, ActiveCall] = field(default_factory=dict)
    ended: deque[bytes] = field(default_factory=lambda: deque(maxlen=MAX_PENDING_HANDSHAKES))
    """Calls whose result has been sent; late frames for them are ignored."""
    _rate: TokenBucket = field(default_factory=lambda: TokenBucket(HANDSHAKE_RATE_LIMIT))
    _publisher: FramePublisher = field(init=False)

    def __post_init__(self) -> None:
        self._publisher = FramePublisher(self.publish, self.clock)

    def receive(self, payload: bytes) -> None:
        """Handle a frame; an invalid one is counted and otherwise ignored."""
        try:
            frame = frames.decode(payload)
            if frame.kind == frames.CLIENT_HELLO_FRAME:
                self._handshake(frame)
            elif frame.call in self.active:
                self._forward_frame(frame)
            elif frame.call in self.pending:
                self._start_call(frame)
            elif frame.call not in self.ended:
                self._send_unknown(frame.call)
        except (WireError, TrustError) as error:
            self.context.agent.intake.refusals[f"call: {_reason(error)}"] += 1

    def _handshake(self, frame: RemoteCallFrame) -> None:
        now = self.clock()
        if frame.call in self.pending or frame.call in self.active:
            return
        if not self._rate.take(now):
            raise TrustError("too-many", "cannot accept the remote call: rate limit exceeded")
        operator = handshake.decode_operator_hello(frame.content[: handshake.KEY_BYTES])
        ephemeral = EphemeralKey(os.urandom(handshake.KEY_BYTES))
        device = self.context.agent.device
        keys = device.identity
        content = handshake.encode_device_hello(frame.call, operator, ephemeral, keys.sign)
        if device.is_encrypted and not device.is_locked:
            content += handshake.encode_seal_proof(frame.call, operator, ephemeral, keys.seal)
        while len(self.pending) >= MAX_PENDING_HANDSHAKES:
            del self.pending[next(iter(self.pending))]
        self.pending[frame.call] = PendingCall(
            operator=operator,
            own_key=ephemeral.public,
            channel=RemoteCallChannel(key=ephemeral.shared_key(operator), is_device=True),
            expires_at=now + COMMAND_TIMEOUT,
            audit_digest=frame.content[handshake.KEY_BYTES :][: audit.DIGEST_BYTES],
        )
        answer = RemoteCallFrame(call=frame.call, kind=frames.DEVICE_HELLO_FRAME, content=content)
        self.tasks.create_task(self._send(answer))

    def _send_unknown(self, call: bytes) -> None:
        """Reply that a remote call is unknown, so that the client does not wait forever."""
        if self._rate.take(self.clock()):
            answer = RemoteCallFrame(call=call, kind=frames.UNKNOWN_CALL_FRAME, content=b"")
            self.tasks.create_task(self._send(answer))

    def _start_call(self, frame: RemoteCallFrame) -> None:
        """Decrypt the command in a remote call's first frame, and start the call's task."""
        pending = self.pending[frame.call]
        if self.clock() > pending.expires_at:
            del self.pending[frame.call]
            raise TrustError("expired", "cannot start the remote call: its handshake timed out")
        try:
            data = pending.channel.decrypt_record(frame.content)  # a forged frame leaves it pending
        except WireError:
            self._send_unknown(frame.call)  # or its command was lost
            raise
        if data is None:
            return
        del self.pending[frame.call]
        stream = CallStream(frame.call, pending.channel, self._publisher, self._may_widen)
        active = ActiveCall(stream=stream, last_frame_at=self.clock())
        is_full = len(self.active) >= MAX_CALLS
        self.active[frame.call] = active
        work = self._run(frame.call, active, pending, b"" if is_full else data)
        active.task = self.tasks.create_task(work)

    def _may_widen(self) -> bool:
        return sum(each.stream.is_wide for each in self.active.values()) < MAX_WIDE_CALLS

    def _forward_frame(self, frame: RemoteCallFrame) -> None:
        active = self.active[frame.call]
        active.last_frame_at = self.clock()
        try:
            is_over = active.stream.receive(frame.content) is not None
        except WireError:
            is_over = True
        if is_over and active.task is not None:
            active.task.cancel()

    async def _run(
        self, call_id: bytes, active: ActiveCall, pending: PendingCall, data: bytes
    ) -> None:
        """Serve one remote call, and always send its result to the client."""
        try:
            async with active.stream.tasks as group:
                watchdog = group.create_task(self._cancel_when_idle(active))
                result = await self._outcome(active.stream, pending, data)
                watchdog.cancel()
            await self._send_result(call_id, result, SEND_RESULT_TIMEOUT)
        except asyncio.CancelledError:
            result = RemoteCallResult(reason="ended", problem=CALL_ENDED_MESSAGE)
            await self._send_result(call_id, result, CANCEL_TIMEOUT)
            raise
        finally:
            del self.active[call_id]

    async def _cancel_when_idle(self, active: ActiveCall) -> None:
        """Cancel a remote call whose client has disappeared."""
        while True:
            left = active.last_frame_at + IDLE_TIMEOUT - self.clock()
            if left <= 0 and active.task is not None:
                active.task.cancel()
                return
            await asyncio.sleep(left)

    async def _outcome(
        self, stream: CallStream, pending: PendingCall, data: bytes
    ) -> RemoteCallResult:
        if not data:
            problem = f"cannot serve more than {MAX_CALLS} remote calls at once; close some"
            return RemoteCallResult(reason="busy", problem=problem)
        try:
            allowed = permission.verify_signed_command(
                data,
                self.context.agent.ledger,
                self.context.agent.device.clock(),
                nonce=pending.own_key,
                key=pending.operator,
            )
            self._check_audit_record(allowed, pending.audit_digest)
            self._check_support_request(allowed)
            handler, call = self._authorise(allowed)
            async with run_in_background(self._enforce_access(call)):
                await handler.serve(call, stream)
        except (EdgeError, OSError) as error:
            return RemoteCallResult(reason=_reason(error), problem=self._explain(error))
        except Exception as error:  # noqa: BLE001 - one call must not end the daemon
            self.context.agent.emit_event("failed", "call", f"{type(error).__name__}: {error}")
            problem = (
                f"the remote call failed because of a bug in edge-node ({type(error).__name__})"
            )
            return RemoteCallResult(reason="defect", problem=problem)
        return RemoteCallResult()

    def _explain(self, error: EdgeError | OSError) -> str:
        """Return an error's message, with the device's sickness if that may be its cause."""
        if not isinstance(error, Unreachable | RuntimeFailure | OSError):
            return str(error)
        if problem := sickness.find_problem(self.context.agent.problems.current()):
            return f"the device is sick: {problem.summary} ({error}); {problem.advice}"
        return str(error)

    def _check_audit_record(self, allowed: VerifiedCommand, digest: bytes) -> None:
        """Refuse a command that its operator described to the hub as something else."""
        if not digest:
            return
        agent = self.context.agent
        command = allowed.command
        summary = audit.summarise_call(command.call, command.body)
        if all(digest != audit.call_digest(key, *summary) for key in allowed.context.signers):
            problem = "it does not match its audit record"
            text = f"refused {command.call[:32]} of {allowed.operators}: {problem}"
            agent.emit_event("refused", agent.device.name, text)
            raise TrustError("not-authorised", f"remote call rejected: {problem}")

    def _check_support_request(self, allowed: VerifiedCommand) -> None:
        """Raise `TrustError` if a remote call is signed with a support key that may not make it.

        A support key allows only a few calls, such as reading logs and restarting. This check runs
        before the call's target is looked up, and logs a refusal as an event.
        """
        if not allowed.is_support:
            return
        try:
            permission.require_support_request(allowed)
        except TrustError as error:
            agent = self.context.agent
            text = f"refused {allowed.command.call[:32]} of {allowed.operators}: {error}"
            agent.emit_event("refused", agent.device.name, text)
            raise

    async def _enforce_access(self, call: RemoteCall) -> None:
        """Raise `TrustError` once a call's operator is removed, expires or loses the scope."""
        while (error := call.access_error()) is None:  # noqa: ASYNC110 - expiry sets no event
            await asyncio.sleep(ACCESS_CHECK_INTERVAL)
        agent = self.context.agent
        container = call.target_container
        text = f"ended {call.name} of {call.operators}: {error}"
        agent.emit_event("refused", container.slot if container else agent.device.name, text)
        raise error

    def _access_error(
        self, allowed: VerifiedCommand, handler: HandlerSpec, target: RemoteCallTarget | None
    ) -> TrustError | None:
        """Return why a command's signers may not access its target now, or None."""
        agent = self.context.agent
        current = permission.with_current_trust(allowed, agent.ledger, agent.device.clock())
        try:
            if allowed.is_support or not handler.filters_by_scope:
                permission.require_authorised(current, target)
            if handler.targets_host and handler.volume:
                permission.require_authorised(current, permission.HOST)
        except TrustError as error:
            return error
        return None

    def _authorise(self, allowed: VerifiedCommand) -> tuple[HandlerSpec, RemoteCall]:
        """Check the signers' permissions, log the remote call, and return it with its handler."""
        command = allowed.command
        context = self.context
        handler = HANDLERS.get(command.call)
        if handler is None:
            raise ConfigError(f"cannot {command.call[:32]}: this device's edge-node is too old")
        if (guard := context.agent.device.store_guard) and not handler.serves_locked:
            guard.check()
        container = target = None
        if handler.targets_container:
            container = calls.find_container(context, bodies.target_replica_id(command.body))
            target = calls.workload_to_authorize_container(context, container)
        elif handler.targets_job:
            slot = bodies.target_replica_id(command.body)
            target = calls.workload_to_authorize_job(context, slot)
        elif handler.targets_host:
            target = permission.HOST
        what = container.slot if container else context.agent.device.name
        action = command.call
        if handler.volume:
            volume = bodies.decode_request_body(command.body, handler.volume)
            target = calls.workload_to_authorize_volume(context, volume)
            action = f"{action} ({volume.title})"
        access_error = partial(self._access_error, allowed, handler, target)
        if error := access_error():
            text = f"refused {action} of {allowed.operators}: {error}"
            context.agent.emit_event("refused", what, text)
            raise error
        text = f"{action}, signed by {allowed.operators}"
        context.agent.emit_event("called", what, text, operator=allowed.operators)
        call = RemoteCall(
            name=command.call,
            body=command.body,
            operators=allowed.operators,
            context=context,
            target_container=container,
            may_access=lambda subject: permission.is_authorised(allowed, subject),
            access_error=access_error,
        )
        return handler, call

    async def _send_result(self, call_id: bytes, result: RemoteCallResult, seconds: float) -> None:
        with suppress(EdgeError, TimeoutError):  # the operator is gone
            async with asyncio.timeout(seconds):
                await self.active[call_id].stream.send_final_result(result)
                self.ended.append(call_id)

    async def _send(self, frame: RemoteCallFrame) -> bool:
        return await self._publisher.send(frame)


def _reason(error: Exception) -> str:
    return error.reason if isinstance(error, TrustError) else "failed"
