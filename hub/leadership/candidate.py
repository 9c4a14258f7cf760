"""How a hub at a shared database follows, and then leads.

- Its port is open while it reaches the database, whatever its role: callers of a hub
  that knows nothing go to the next address.
- A follower that loses the database waits for it. A leader ends, and is started again
  as a follower: nothing that it had in memory is used any more.
"""

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from ipaddress import ip_address

from edge.errors import ConfigError, StoreAway
from edge.trust import hubkeys
from hub import settings
from hub.api import server
from hub.api.connections import entrance, proxy
from hub.intake import adoption
from hub.intake.writer import Desk
from hub.keys import identity
from hub.leadership import seats
from hub.leadership.handing import Handing
from hub.leadership.pulse import Pulse
from hub.settings import EVERYWHERE, Settings
from hub.store import opening
from hub.store.along import Along
from hub.store.database import Store
from hub.store.records import Batch
from hub.store.state import LEADS_SINCE, TERM, TERM_MAX, State
from netmesh import addresses, netlink

AGAIN_AFTER = 0.5
"""Seconds between tries to reach the database."""
READ_EVERY = 2.0
NOBODY = "waits for the lock; no hub of this database user has it"
Say = Callable[[str], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Mandate:
    """What a hub has when it begins to lead."""

    store: Store
    state: State
    listening: socket.socket
    pulse: Pulse

    def is_hub(self, address: str) -> bool:
        """Return whether one of the hubs that the database names has an address."""
        places = (settings.place(each.address, 0) for each in self.pulse.seats)
        return any(each.host == proxy.plain(address) for each in places)

    async def tell(self, desk: Desk) -> None:
        """Have the desk know who leads and follows, until cancelled."""
        meta = {key: desk.kept(key) for key in (TERM, LEADS_SINCE)}
        while True:
            before, desk.hubs = desk.hubs, seats.rows(self.pulse.seats, meta)
            for address, text in seats.news(before, desk.hubs):
                desk.tell("leadership", address, text)
            await self.pulse.beat()


Lead = Callable[[Mandate], Awaitable[bool]]


@dataclass(slots=True, kw_only=True)
class Candidate:
    """A hub that follows until it can ``lead``, or is to ``stop``."""

    chosen: Settings
    lead: Lead
    check: Callable[[State, float], None]
    """Raises what would keep it from leading: nobody should count on it then."""
    stop: asyncio.Event
    say: Say
    _has_led: bool = False
    _said: str = ""

    async def run(self) -> bool:
        """Return what ``lead`` returned, False if it never came to that."""
        while not self.stop.is_set():
            try:
                return await self._attend()
            except* StoreAway as lost:
                first: BaseException = lost
                while isinstance(first, BaseExceptionGroup):
                    first = first.exceptions[0]
                problem = str(first)
            if self._has_led:
                raise StoreAway(f"cannot lead any more, and ends: {problem}")
            self._tell(f"waits for its database: {problem}")
            await asyncio.sleep(AGAIN_AFTER)
        return False

    async def _attend(self) -> bool:
        """Live as long as one connection."""
        shared, api = opening.server(self.chosen), self.chosen.api
        with closing(Store(shared)) as store:
            along = Along(store, self._check(store))
            own = _own_address(api.host, shared.own_address)
            with server.bind(api.host, api.port) as listening:
                seat = f"{settings.bracketed(own)}:{api.port}"
                shared.sit_down(seat)
                pulse = Pulse(shared)
                handing = Handing(pulse, seat, self.say)
                async with _beside() as tasks:
                    tasks.create_task(pulse.run())
                    tasks.create_task(handing.watch())
                    door = entrance.accept(listening, tasks, handing.hand_on)
                    receiving = tasks.create_task(door)
                    if not await self._follow(along, pulse):
                        return False
                    state = await asyncio.to_thread(self._begin, store, along)
                    receiving.cancel()
                    await asyncio.wait({receiving})
                    handing.is_at_door = False
                    return await self.lead(
                        Mandate(
                            store=store, state=state, listening=listening, pulse=pulse
                        )
                    )

    async def _follow(self, along: Along, pulse: Pulse) -> bool:
        """Read along until we have the lock; return False if we are to stop first."""
        read_at = -READ_EVERY
        while not pulse.has_lock and not self.stop.is_set():
            if time.monotonic() - read_at >= READ_EVERY:
                self.check(await asyncio.to_thread(along.read_on), time.time())
                read_at, pulse.is_willing = time.monotonic(), True
                continue
            await pulse.beat()
            leader = seats.leader(pulse.seats)
            if not pulse.has_lock:
                self._tell(f"follows {leader.address}" if leader else NOBODY)
        return not self.stop.is_set()

    def _begin(self, store: Store, along: Along) -> State:
        """Read the rest, and write down a term above all that there were."""
        self._check(store)
        state = along.whole()
        state.term = min(state.term + 1, TERM_MAX)
        told = {TERM: str(state.term), LEADS_SINCE: str(time.time())}
        store.commit(Batch(meta={**told, opening.STANDING: opening.LIVE}))
        self._has_led = True
        self._tell(f"leads in term {state.term}")
        return state

    def _check(self, store: Store) -> str:
        """Return the hub's key; raise `StoreError` for another one's database."""
        store.is_current()
        return check_own(store, self.chosen)

    def _tell(self, text: str) -> None:
        if text != self._said:
            self.say(text)
        self._said = text


def check_own(store: Store, chosen: Settings) -> str:
    """Return the hub's key; raise `StoreError` unless a shared database is its own."""
    key, meta = identity.load(chosen.state).key.public, store.meta()
    if brought := meta.get(adoption.KEYS):  # it may have taken them up already
        is_taken = hubkeys.parse(brought).public == key
        meta |= {opening.OWNER: key} if is_taken else {}
    opening.check_own(store.engine.name, meta, key)
    return key


class _OverError(Exception):
    """Ends the tasks of a group."""


@asynccontextmanager
async def _beside() -> AsyncIterator[asyncio.TaskGroup]:
    """Give a group whose tasks end with the block."""
    try:
        async with asyncio.TaskGroup() as tasks:
            yield tasks
            raise _OverError  # noqa: TRY301 - a group has no other way to end
    except* _OverError:
        pass


def _own_address(listens: str, towards_database: str) -> str:
    """Return where other hubs reach this one; in IPv4 if there is any, as they do."""
    if listens not in EVERYWHERE:
        try:
            return proxy.plain(str(socket.getaddrinfo(listens, None)[0][4][0]))
        except (OSError, UnicodeError) as error:
            advice = "write an address of this machine as `listen`"
            raise ConfigError(f"cannot listen on {listens!r}; {advice}") from error
    found = [*addresses.reachable(netlink.machine())]
    if towards_database and not ip_address(towards_database).is_loopback:
        found.insert(0, proxy.plain(towards_database))
    return min(found, key=lambda each: ":" in each, default=settings.LOOPBACK[1])
