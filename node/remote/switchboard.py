"""Dispatches remote calls: handshake, authorisation, and one task for each call.

Anyone gets an answer to a handshake. That costs a signature, so handshakes are
rate-limited and their table is bounded. A command is valid only if operators signed it
for this very call; a replay fails because the call's key is gone.
"""

import asyncio
import os
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

from edge.errors import ConfigError, EdgeError, TrustError, WireError
from edge.rates import Bucket, Rate
from edge.remote import bodies, frames, greeting, permission
from edge.remote.frames import Frame
from edge.remote.greeting import FreshKey
from edge.remote.line import End, Line
from edge.remote.permission import Permission
from node.remote import call as calls
from node.remote.call import Place, RemoteCall, Service
from node.remote.handlers import HANDLERS
from node.remote.stream import Stream

GREETINGS = Rate(burst=64.0, per_second=8.0)
"""Loading a page through `edgectl port-forward` opens a dozen calls at once."""
WAITING_MAX = 64
"""Handshakes kept while they await a command; older ones must start again."""
GOOD_FOR = 120.0
"""Seconds for the command to follow; the operator may have to unlock a key."""
CALLS_MAX = 32
HUNG_UP = "cannot continue: the call was ended"
GOODBYE_WITHIN, LEFT_WITHIN = 60.0, 1.0
"""Seconds to send a call's result; short when cancelled, so shutdown is not held up."""
SILENT_FOR = 150.0
"""Seconds without a frame from edgectl, which sends a keepalive every minute."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Greeted:
    """A call that has finished its handshake and awaits its command."""

    operator: str
    """The operator's ephemeral public key."""
    mine: str
    """This device's ephemeral public key, which the command must quote."""
    line: Line
    ends_at: float


@dataclass(slots=True, kw_only=True)
class Open:
    """A call that is being served."""

    stream: Stream
    task: asyncio.Task[None] | None = None
    heard_at: float = 0.0


@dataclass(slots=True, kw_only=True)
class Switchboard:
    """Tracks and serves all remote calls to this device."""

    place: Place
    tasks: asyncio.TaskGroup
    publish: Callable[[bytes], Awaitable[bool]]
    clock: Callable[[], float]
    greeted: dict[bytes, Greeted] = field(default_factory=dict)
    open: dict[bytes, Open] = field(default_factory=dict)
    ended: deque[bytes] = field(default_factory=lambda: deque(maxlen=WAITING_MAX))
    """Calls whose result has been sent; late frames for them are ignored."""
    _rate: Bucket = field(default_factory=lambda: Bucket(GREETINGS))

    def receive(self, payload: bytes) -> None:
        """Handle a frame; an invalid one is counted and otherwise ignored."""
        try:
            frame = frames.decode(payload)
            if frame.kind == frames.GREETING:
                self._handshake(frame)
            elif frame.call in self.open:
                self._forward_frame(frame)
            elif frame.call in self.greeted:
                self._start_call(frame)
            elif frame.call not in self.ended:
                self._send_unknown(frame.call)
        except (WireError, TrustError) as error:
            self.place.agent.intake.refusals[f"call: {_reason(error)}"] += 1

    def _handshake(self, frame: Frame) -> None:
        now = self.clock()
        if frame.call in self.greeted or frame.call in self.open:
            return
        if not self._rate.take(now):
            raise TrustError("too-many", "cannot answer so many handshakes")
        operator = greeting.greeted(frame.content)
        ephemeral = FreshKey(os.urandom(greeting.KEY_BYTES))
        signer = self.place.agent.device.identity.sign
        content = greeting.introduce(frame.call, operator, ephemeral, signer)
        while len(self.greeted) >= WAITING_MAX:
            del self.greeted[next(iter(self.greeted))]
        self.greeted[frame.call] = Greeted(
            operator=operator,
            mine=ephemeral.public,
            line=Line(key=ephemeral.agree(operator), is_device=True),
            ends_at=now + GOOD_FOR,
        )
        answer = Frame(call=frame.call, kind=frames.INTRODUCTION, content=content)
        self.tasks.create_task(self._send(answer))

    def _send_unknown(self, call: bytes) -> None:
        """Reply that a call is unknown, or its operator would wait forever."""
        if self._rate.take(self.clock()):
            answer = Frame(call=call, kind=frames.UNKNOWN, content=b"")
            self.tasks.create_task(self._send(answer))

    def _start_call(self, frame: Frame) -> None:
        """Decrypt a call's first frame, the command, and start its task."""
        pending = self.greeted[frame.call]
        if self.clock() > pending.ends_at:
            del self.greeted[frame.call]
            raise TrustError("expired", "cannot run the command: its handshake expired")
        try:
            data = pending.line.open(frame.content)  # a forged frame leaves it pending
        except WireError:
            self._send_unknown(frame.call)  # or its command was lost
            raise
        if data is None:
            return
        del self.greeted[frame.call]

        async def publish(part: bytes) -> bool:
            return await self._send(
                Frame(call=frame.call, kind=frames.SEALED, content=part)
            )

        active = Open(stream=Stream(pending.line, publish), heard_at=self.clock())
        is_full = len(self.open) >= CALLS_MAX
        self.open[frame.call] = active
        work = self._run(frame.call, active, pending, b"" if is_full else data)
        active.task = self.tasks.create_task(work)

    def _forward_frame(self, frame: Frame) -> None:
        active = self.open[frame.call]
        active.heard_at = self.clock()
        try:
            is_over = active.stream.hear(frame.content) is not None
        except WireError:
            is_over = True
        if is_over and active.task is not None:
            active.task.cancel()

    async def _run(
        self, call_id: bytes, active: Open, pending: Greeted, data: bytes
    ) -> None:
        """Serve one call and always send its result."""
        try:
            async with asyncio.TaskGroup() as group:
                watchdog = group.create_task(self._cancel_when_idle(active))
                result = await self._outcome(active.stream, pending, data)
                watchdog.cancel()
            await self._send_result(call_id, result, GOODBYE_WITHIN)
        except asyncio.CancelledError:
            result = End(reason="ended", problem=HUNG_UP)
            await self._send_result(call_id, result, LEFT_WITHIN)
            raise
        finally:
            del self.open[call_id]

    async def _cancel_when_idle(self, active: Open) -> None:
        """Cancel a call whose client has disappeared."""
        while True:
            left = active.heard_at + SILENT_FOR - self.clock()
            if left <= 0 and active.task is not None:
                active.task.cancel()
                return
            await asyncio.sleep(left)

    async def _outcome(self, stream: Stream, pending: Greeted, data: bytes) -> End:
        if not data:
            problem = f"cannot serve more than {CALLS_MAX} calls at once; close some"
            return End(reason="busy", problem=problem)
        try:
            allowed = permission.read(
                data,
                self.place.agent.ledger,
                self.place.agent.device.clock(),
                nonce=pending.mine,
                key=pending.operator,
            )
            handler, call = self._authorise(allowed)
            await handler.serve(call, stream)
        except (EdgeError, OSError) as error:
            return End(reason=_reason(error), problem=str(error))
        except Exception as error:  # noqa: BLE001 - one call must not end the daemon
            self.place.agent.tell("failed", "call", f"{type(error).__name__}: {error}")
            problem = f"cannot continue: a bug in edge-node ({type(error).__name__})"
            return End(reason="defect", problem=problem)
        return End()

    def _authorise(self, allowed: Permission) -> tuple[Service, RemoteCall]:
        """Check the signers' scope, log the call, and return it with its handler."""
        command, context = allowed.command, self.place
        handler = HANDLERS.get(command.call)
        if handler is None:
            problem = f"cannot {command.call[:32]}: this device's edge-node is too old"
            raise ConfigError(problem)
        container = target = None
        if handler.is_of_container:
            container = calls.find(context, bodies.slot_of(command.body))
            target = calls.subject(context, container)
        elif handler.is_of_job:
            target = calls.job(context, bodies.slot_of(command.body))
        what = container.slot if container else context.agent.device.name
        action = command.call
        if handler.volume:
            volume = bodies.read(command.body, handler.volume)
            target, action = calls.keeper(context, volume), f"{action} ({volume.title})"
        try:
            if not handler.is_sifted:
                permission.demand(allowed, target)
        except TrustError as error:
            text = f"refused {action} of {allowed.operators}: {error}"
            context.agent.tell("refused", what, text)
            raise
        text = f"{action}, signed by {allowed.operators}"
        context.agent.tell("called", what, text, operator=allowed.operators)
        call = RemoteCall(
            name=command.call,
            body=command.body,
            operators=allowed.operators,
            place=context,
            found=container,
            reaches=lambda subject: permission.reaches(allowed, subject),
        )
        return handler, call

    async def _send_result(self, call_id: bytes, result: End, seconds: float) -> None:
        with suppress(EdgeError, TimeoutError):  # the operator is gone
            async with asyncio.timeout(seconds):
                await self.open[call_id].stream.end(result)
                self.ended.append(call_id)

    async def _send(self, frame: Frame) -> bool:
        return await self.publish(frames.encode(frame))


def _reason(error: Exception) -> str:
    return error.reason if isinstance(error, TrustError) else "failed"
