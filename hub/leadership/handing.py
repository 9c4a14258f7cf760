"""What a follower does with its callers: it hands their bytes on to whoever leads.

While nobody leads they wait, and if this hub is the next, it hands them on to itself.
A connection ends with the term of its leader, which may have no power to end it.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import closing, suppress

from hub import settings
from hub.api.connections import passing, proxy
from hub.api.connections.passing import Line
from hub.fleet import rates
from hub.fleet.rates import Crowd, Shares
from hub.leadership import seats
from hub.leadership.pulse import Pulse

WAIT_MAX = 30.0
"""Seconds for which a caller waits for a leader."""
TAKEN_WITHIN = 1.0
"""Seconds until we look again who leads."""
AGAIN_AFTER = 0.1
CROWD = Crowd()


class Handing:
    """The callers of one follower; other hubs know it by the address ``seat``."""

    def __init__(self, pulse: Pulse, seat: str, say: Callable[[str], None]) -> None:
        self._say = say
        self._missed = ""
        self.is_at_door = True
        """Whether it takes this hub's callers, and so would take its own offers."""
        self._pulse = pulse
        self._seat = seat
        self._own = settings.place(seat, settings.API_PORT).host
        self._shares = Shares(all_max=CROWD.open_max, each_max=CROWD.address_max)
        self._open: set[asyncio.StreamWriter] = set()
        self._leader = ""

    async def watch(self) -> None:
        """End the connections to a hub that leads no more, until cancelled."""
        while True:
            await self._pulse.beat()
            found = seats.leader(self._pulse.seats)
            before, self._leader = self._leader, found.address if found else ""
            for each in tuple(self._open) if before != self._leader else ():
                each.transport.abort()

    async def hand_on(self, opened: socket.socket, address: str) -> None:
        """Serve one caller to its end."""
        with (
            opened,
            suppress(OSError),
            self._shares.hold(rates.sender(address)) as held,
        ):
            if not held.grow(1):
                return
            said = proxy.line(opened.getpeername(), opened.getsockname())
            there = await self._wait(said)
            with closing(there[1]):
                here = await asyncio.open_connection(sock=opened.dup())
                opened.close()
                await self._carry(here, there)

    async def _wait(self, said: bytes) -> Line:
        """Return a connection to the leader; raise `TimeoutError`, told once."""
        try:
            async with asyncio.timeout(WAIT_MAX):
                while (there := await self._offer(said)) is None:  # noqa: ASYNC110
                    await asyncio.sleep(AGAIN_AFTER)
                return there
        except TimeoutError:
            if self._leader not in {"", self._missed}:
                self._missed = self._leader
                problem = f"cannot hand callers on from {self._own} to {self._leader}"
                self._say(f"{problem}: check the firewall, and `listen` of both hubs")
            raise

    async def _carry(self, here: Line, there: Line) -> None:
        ends = {here[1], there[1]}
        self._open |= ends
        try:
            await passing.join(here, there)
        finally:
            self._open -= ends

    async def _offer(self, said: bytes) -> Line | None:
        """Return a connection that the leader took for a caller's, None for not now."""
        # That address may also be of our last life, whose connection has not ended.
        if not self._leader or (self.is_at_door and self._leader == self._seat):
            return None
        at, there = settings.place(self._leader, settings.API_PORT), None
        with suppress(OSError):
            async with asyncio.timeout(TAKEN_WITHIN):
                own = (self._own, 0)
                there = await asyncio.open_connection(at.host, at.port, local_addr=own)
                there[1].write(said)
                if await there[0].read(1) == proxy.TAKEN:
                    return there
        if there is not None:
            there[1].close()
        return None
