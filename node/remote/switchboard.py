"""Answers greetings, checks commands, and has each served by a task of its own.

A greeting is answered to anybody: it costs a signature, so there is a rate, and a table
with an end. What follows counts only if operators signed it for this very call; a
command that comes again finds its key gone.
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
"""A page through `edgectl port-forward` makes a dozen at once."""
WAITING_MAX = 64
"""Greetings without their command, the newest; others have to begin anew."""
GOOD_FOR = 120.0
"""Seconds in which a command has to follow: a person may have to unlock a key."""
CALLS_MAX = 32
HUNG_UP = "cannot go on: the call was ended"
GOODBYE_WITHIN, LEFT_WITHIN = 60.0, 1.0
"""Seconds to say how a call ended; a daemon that ends does not wait for its calls."""
SILENT_FOR = 150.0
"""Seconds without a word of the operator's program, which speaks each minute."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Greeted:
    """A call that has keys and no command yet."""

    operator: str
    """The operator's fresh key."""
    mine: str
    """Ours, which the command quotes."""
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
    """All calls of this device."""

    place: Place
    tasks: asyncio.TaskGroup
    publish: Callable[[bytes], Awaitable[bool]]
    clock: Callable[[], float]
    greeted: dict[bytes, Greeted] = field(default_factory=dict)
    open: dict[bytes, Open] = field(default_factory=dict)
    ended: deque[bytes] = field(default_factory=lambda: deque(maxlen=WAITING_MAX))
    """Calls whose operators were told the end: late words of theirs mean nothing."""
    _rate: Bucket = field(default_factory=lambda: Bucket(GREETINGS))

    def receive(self, payload: bytes) -> None:
        """Take in a frame; what makes no sense is counted and changes nothing."""
        try:
            frame = frames.decode(payload)
            if frame.kind == frames.GREETING:
                self._greet(frame)
            elif frame.call in self.open:
                self._pass_on(frame)
            elif frame.call in self.greeted:
                self._begin(frame)
            elif frame.call not in self.ended:
                self._disown(frame.call)
        except (WireError, TrustError) as error:
            self.place.agent.intake.refusals[f"call: {_reason(error)}"] += 1

    def _greet(self, frame: Frame) -> None:
        now = self.clock()
        if frame.call in self.greeted or frame.call in self.open:
            return
        if not self._rate.take(now):
            raise TrustError("too-many", "cannot answer so many greetings")
        operator = greeting.greeted(frame.content)
        fresh = FreshKey(os.urandom(greeting.KEY_BYTES))
        signer = self.place.agent.device.identity.sign
        content = greeting.introduce(frame.call, operator, fresh, signer)
        while len(self.greeted) >= WAITING_MAX:
            del self.greeted[next(iter(self.greeted))]
        self.greeted[frame.call] = Greeted(
            operator=operator,
            mine=fresh.public,
            line=Line(key=fresh.agree(operator), is_device=True),
            ends_at=now + GOOD_FOR,
        )
        answer = Frame(call=frame.call, kind=frames.INTRODUCTION, content=content)
        self.tasks.create_task(self._send(answer))

    def _disown(self, call: bytes) -> None:
        """Say that a call is unknown here: its operator would wait for ever."""
        if self._rate.take(self.clock()):
            answer = Frame(call=call, kind=frames.UNKNOWN, content=b"")
            self.tasks.create_task(self._send(answer))

    def _begin(self, frame: Frame) -> None:
        """Check the command that a call begins with, and have it served."""
        greeted = self.greeted[frame.call]
        if self.clock() > greeted.ends_at:
            del self.greeted[frame.call]
            raise TrustError("expired", "cannot obey: it took too long")
        try:
            data = greeted.line.open(frame.content)  # others' words leave it waiting
        except WireError:
            self._disown(frame.call)  # or its command was lost
            raise
        if data is None:
            return
        del self.greeted[frame.call]

        async def publish(part: bytes) -> bool:
            return await self._send(
                Frame(call=frame.call, kind=frames.SEALED, content=part)
            )

        opened = Open(stream=Stream(greeted.line, publish), heard_at=self.clock())
        is_full = len(self.open) >= CALLS_MAX
        self.open[frame.call] = opened
        work = self._run(frame.call, opened, greeted, b"" if is_full else data)
        opened.task = self.tasks.create_task(work)

    def _pass_on(self, frame: Frame) -> None:
        opened = self.open[frame.call]
        opened.heard_at = self.clock()
        try:
            is_over = opened.stream.hear(frame.content) is not None
        except WireError:
            is_over = True
        if is_over and opened.task is not None:
            opened.task.cancel()

    async def _run(
        self, number: bytes, opened: Open, greeted: Greeted, data: bytes
    ) -> None:
        """Serve one call and say how it ended, whatever happens to it."""
        try:
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(self._watch(opened))
                how = await self._outcome(opened.stream, greeted, data)
                watching.cancel()
            await self._part(number, how, GOODBYE_WITHIN)
        except asyncio.CancelledError:
            how = End(reason="ended", problem=HUNG_UP)
            await self._part(number, how, LEFT_WITHIN)
            raise
        finally:
            del self.open[number]

    async def _watch(self, opened: Open) -> None:
        """End a call whose operator's program is gone without a word."""
        while True:
            left = opened.heard_at + SILENT_FOR - self.clock()
            if left <= 0 and opened.task is not None:
                opened.task.cancel()
                return
            await asyncio.sleep(left)

    async def _outcome(self, stream: Stream, greeted: Greeted, data: bytes) -> End:
        if not data:
            problem = f"cannot serve more than {CALLS_MAX} calls at once; end some"
            return End(reason="busy", problem=problem)
        try:
            allowed = permission.read(
                data,
                self.place.agent.ledger,
                self.place.agent.device.clock(),
                nonce=greeted.mine,
                key=greeted.operator,
            )
            service, call = self._find(allowed)
            await service.serve(call, stream)
        except (EdgeError, OSError) as error:
            return End(reason=_reason(error), problem=str(error))
        except Exception as error:  # noqa: BLE001 - one call must not end the daemon
            self.place.agent.tell("failed", "call", f"{type(error).__name__}: {error}")
            problem = f"cannot go on: a defect of edge-node ({type(error).__name__})"
            return End(reason="defect", problem=problem)
        return End()

    def _find(self, allowed: Permission) -> tuple[Service, RemoteCall]:
        """Return who serves a command, once its signers may have it done here."""
        command, place = allowed.command, self.place
        service = HANDLERS.get(command.call)
        if service is None:
            problem = f"cannot {command.call[:32]}: this device's edge-node is too old"
            raise ConfigError(problem)
        found = target = None
        if service.is_of_container:
            found = calls.find(place, bodies.slot_of(command.body))
            target = calls.subject(place, found)
        elif service.is_of_job:
            target = calls.job(place, bodies.slot_of(command.body))
        what, deed = found.slot if found else place.agent.device.name, command.call
        if service.volume:
            volume = bodies.read(command.body, service.volume)
            target, deed = calls.keeper(place, volume), f"{deed} ({volume.title})"
        try:
            if not service.is_sifted:
                permission.demand(allowed, target)
        except TrustError as error:
            text = f"refused {deed} of {allowed.operators}: {error}"
            place.agent.tell("refused", what, text)
            raise
        text = f"{deed}, signed by {allowed.operators}"
        place.agent.tell("called", what, text, operator=allowed.operators)
        call = RemoteCall(
            name=command.call,
            body=command.body,
            operators=allowed.operators,
            place=place,
            found=found,
            reaches=lambda subject: permission.reaches(allowed, subject),
        )
        return service, call

    async def _part(self, number: bytes, how: End, within: float) -> None:
        with suppress(EdgeError, TimeoutError):  # nobody is there to hear it
            async with asyncio.timeout(within):
                await self.open[number].stream.end(how)
                self.ended.append(number)

    async def _send(self, frame: Frame) -> bool:
        return await self.publish(frames.encode(frame))


def _reason(error: Exception) -> str:
    return error.reason if isinstance(error, TrustError) else "failed"
