"""Fifteen questions to a broker that is in use.

- Two visitors play devices. The hub plays itself on the connection that it has: a
  second one under its name would end that.
- Whatever a broker may punish with a closed connection is tried by a visitor.
- All is said below the visitors' names, where no device and no dashboard listens.
  Retained messages and sessions are removed afterwards.
- That something does not arrive counts only if something else does.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge import topics
from edge.errors import EdgeError, Unreachable
from edge.mqtt.connection import Settings, Will
from edge.names import FleetName, NodeName
from hub.broker.checks import visitors
from hub.broker.checks.visitors import GRACE, Inbox, Visitor
from hub.broker.publisher import Outlet
from hub.keys.authority import PROBE_PREFIX

ONE, OTHER = NodeName(f"{PROBE_PREFIX}a"), NodeName(f"{PROBE_PREFIX}b")
NOBODY = NodeName(f"{PROBE_PREFIX}c")
"""Has no certificate."""
LARGE = 1023 * 1024  # bytes; with its topic, the largest packet that devices take
MESSAGES_MIN, RETAINED_MAX, QUEUED_MAX = 50, 1200, 6000
"""Two messages are tried for each device, up to just above products' usual limits."""
AT_ONCE = 10  # half of what the hub may have under way
SESSION_FOR = 120  # seconds
TOKEN_BYTES = 16
AGAIN_AFTER = 1.0
"""Seconds for a cluster to tell all its machines of what one was told."""
MOVES_AFTER = 1.0
"""Seconds until a name comes to another machine: of two connections within one second,
ejabberd may keep the older."""

Seen = tuple[bool, str]
"""Whether all is as it should be, and what is worth adding."""


class Interview(Struct, kw_only=True):
    """One round of questions; a question raises `EdgeError` if it cannot be asked."""

    fleet: FleetName
    devices: frozenset[str]
    hub: Outlet
    heard: Inbox
    """What the hub hears of the visitors."""
    logins: Mapping[str, Settings]
    machines: Sequence[str]
    """Addresses; after the first question, those that let a device in."""
    last: dict[str, str] = field(default_factory=dict)
    """Where each visitor was last."""

    @property
    def questions(self) -> Mapping[str, Callable[[], Awaitable[Seen]]]:
        """Return all that follow the hub's own login, in their order."""
        return {
            "device-login": self._device_login,
            "no-certificate": self._no_certificate,
            "own-topics": lambda: self._everywhere(self._hears),
            "other-topics": self._other_topics,
            "report": lambda: self._everywhere(self._is_heard),
            "forged-report": self._forged_report,
            "second-connection": lambda: self._ends_first(0),
            "second-machine": self._second_machine,
            "client-id": self._client_id,
            "capitals": self._capitals,
            "large-message": self._large_message,
            "last-will": self._last_will,
            "retained": self._retained,
            "queue": self._queue,
        }

    async def _device_login(self) -> Seen:
        closed: dict[str, str] = {}
        for at, address in enumerate(self.machines):
            try:
                async with self._visit(ONE, at=at):
                    pass
            except EdgeError as error:
                closed[address] = f"at {address}, {error}"
        self.machines = [each for each in self.machines if each not in closed]
        told = "; ".join(closed.values()) or f"at {', '.join(self.machines)}"
        return not closed, told

    async def _no_certificate(self) -> Seen:
        return await self._everywhere(self._refuses_nobody)

    async def _refuses_nobody(self, at: int) -> bool:
        with suppress(Unreachable):
            async with self._visit(NOBODY, at=at):
                return False
        return True

    async def _hears(self, at: int) -> bool:
        topic = topics.desired(self.fleet, ONE)
        async with self._visit(ONE, topic, at=at) as one:
            return await self._reaches(one, topic)

    async def _is_heard(self, at: int) -> bool:
        async with self._visit(ONE, at=at) as one:
            await one.say(topics.report(self.fleet, ONE), token := self._token())
            return bool(await self.heard.count(token))

    async def _other_topics(self) -> Seen:
        return await self._everywhere(lambda at: self._hides(OTHER, at))

    async def _hides(self, whose: NodeName, at: int) -> bool:
        own, other = topics.desired(self.fleet, ONE), topics.desired(self.fleet, whose)
        async with self._visit(ONE, own, other, at=at) as one:
            await self.hub.publish(other, token := self._token())
            if not await self._reaches(one, own) and not await one.is_ended(0):
                raise Unreachable("a device hears nothing at all")
            return not await one.inbox.count(token, within=GRACE)

    async def _forged_report(self) -> Seen:
        return await self._everywhere(self._drops_forgery)

    async def _drops_forgery(self, at: int) -> bool:
        async with self._visit(OTHER, at=at) as other:
            await other.say(topics.report(self.fleet, ONE), token := self._token())
        if not await self._is_heard(at):
            raise Unreachable("the hub hears nothing at all")
        return not await self.heard.count(token, within=GRACE)

    async def _ends_first(self, at: int) -> Seen:
        async with self._visit(ONE) as first, self._visit(ONE, at=at):
            return await first.is_ended(), ""

    async def _second_machine(self) -> Seen:
        if len(self.machines) == 1:
            return True, "not tried, only one address answers"
        return await self._ends_first(-1)

    async def _client_id(self) -> Seen:
        async with self._visit(ONE) as one:
            with suppress(Unreachable):
                async with self._visit(OTHER, client_id=ONE):
                    pass
            return not await one.is_ended(GRACE), ""

    async def _capitals(self) -> Seen:
        """Ask with a visitor's name: logging in as ``hub`` might throw the hub out."""
        if await self._hides(NodeName(ONE.upper()), 0):
            return True, ""
        if not await self._hides(OTHER, 0):
            raise Unreachable("every device may read everything")
        if "hub" in self.devices:
            return False, ""
        return True, "it ignores capital letters, but no device may be called hub"

    async def _large_message(self) -> Seen:
        topic = topics.mesh(self.fleet, ONE, OTHER)
        async with self._visit(ONE, topic) as one, self._visit(OTHER, at=-1) as other:
            await other.say(topic, token := self._token())
            if not await one.inbox.count(token):
                raise Unreachable("a small one does not either")
            large = self._token(LARGE)
            sent = await other.connection.publish(topic, large, 1, retain=False)
            return bool(sent and await one.inbox.count(large)), ""

    async def _last_will(self) -> Seen:
        topic = topics.event(self.fleet, ONE)
        will = Will(topic=topic, payload=self._token(), retain=False)
        async with self._visit(ONE, at=-1, will=will) as one:
            one.connection.end("cannot stay connected: we left without a word")
        return bool(await self.heard.count(will.payload)), ""

    async def _retained(self) -> Seen:
        tokens = self._tokens(RETAINED_MAX)
        every = topics.mesh(self.fleet, ONE, NodeName("+"))
        kept = {every.replace("+", str(n)): each for n, each in enumerate(tokens)}
        counts: list[int] = []
        try:
            await self._publish(list(kept.items()), retain=True)
            for at in range(len(self.machines)):
                async with self._visit(ONE, every, at=at) as one:
                    counts.append(await one.inbox.count(*tokens, within=AGAIN_AFTER))
        finally:
            await self._publish([(each, b"") for each in kept], retain=True)
        told = f"{max(counts)} of {len(tokens)} came"
        if min(counts) < max(counts):
            told += ", but not at every machine; the hub makes up for that"
        return max(counts) == len(tokens), told

    async def _queue(self) -> Seen:
        tokens, topic = self._tokens(QUEUED_MAX), topics.desired(self.fleet, ONE)
        async with self._visit(ONE, topic, session_for=SESSION_FOR):
            pass
        await self._publish([(topic, each) for each in tokens], retain=False)
        # This one asks for no session, so the old one ends with it.
        async with self._visit(ONE, at=-1, clean_start=False) as one:
            count = await one.inbox.count(*tokens)
        return count == len(tokens), f"{count} of {len(tokens)} came"

    async def _everywhere(self, is_so: Callable[[int], Awaitable[bool]]) -> Seen:
        wrong = [each for at, each in enumerate(self.machines) if not await is_so(at)]
        return not wrong, f"at {', '.join(wrong)}" if wrong else ""

    async def _reaches(self, visitor: Visitor, topic: str) -> bool:
        token = self._token()
        for within in (AGAIN_AFTER, visitors.PATIENCE):
            await self.hub.publish(topic, token)
            if await visitor.inbox.count(token, within=within):
                return True
        return False

    async def _publish(self, said: list[tuple[str, bytes]], *, retain: bool) -> None:
        for begin in range(0, len(said), AT_ONCE):
            part = said[begin : begin + AT_ONCE]
            await asyncio.gather(*(self.hub.publish(*e, retain=retain) for e in part))

    @asynccontextmanager
    async def _visit(
        self, name: str, *reads: str, at: int = 0, **changes: object
    ) -> AsyncIterator[Visitor]:
        login, address = self.logins[name], self.machines[at]
        if name != NOBODY and self.last.get(name, address) != address:
            await asyncio.sleep(MOVES_AFTER)
        self.last[name] = address
        login = replace(login, through=(address, login.port), **changes)
        async with visitors.visit(login, self.heard.expected, *reads) as visitor:
            yield visitor

    def _token(self, size: int = TOKEN_BYTES) -> bytes:
        """Return a message that no earlier question can have left."""
        self.heard.expected.add(token := os.urandom(size))
        return token

    def _tokens(self, most: int) -> list[bytes]:
        count = min(max(2 * len(self.devices), MESSAGES_MIN), most)
        return [self._token() for _ in range(count)]
