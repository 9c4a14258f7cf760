"""Leader election: a hub follows until it gets the database lock, then leads.

- Its port is open whenever it can reach the database, whatever its role. Otherwise it
  is closed, so that clients try the next address.
- A follower that loses the database waits for it. A leader exits and is restarted as a
  follower, so nothing from its memory is used again.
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
"""Seconds between attempts to reach the database."""
READ_EVERY = 2.0
NOBODY = "waiting for the leader lock; no hub of this database user holds it"
Say = Callable[[str], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Mandate:
    """The resources that a newly elected leader starts with."""

    store: Store
    state: State
    listening: socket.socket
    pulse: Pulse

    def is_hub(self, address: str) -> bool:
        """Return whether an address belongs to a hub connected to the database."""
        peers = (settings.place(each.address, 0) for each in self.pulse.seats)
        return any(each.host == proxy.plain(address) for each in peers)

    async def tell(self, writer: Desk) -> None:
        """Keep the writer's list of hubs current and emit events, until cancelled."""
        meta = {key: writer.kept(key) for key in (TERM, LEADS_SINCE)}
        while True:
            before, writer.hubs = writer.hubs, seats.rows(self.pulse.seats, meta)
            for address, text in seats.news(before, writer.hubs):
                writer.tell("leadership", address, text)
            await self.pulse.beat()


Lead = Callable[[Mandate], Awaitable[bool]]


@dataclass(slots=True, kw_only=True)
class Candidate:
    """A hub that follows until it is elected and runs ``lead``, or until ``stop``."""

    chosen: Settings
    lead: Lead
    check: Callable[[State, float], None]
    """Raises if this hub could not lead, so that it is not counted on as a standby."""
    stop: asyncio.Event
    say: Say
    _has_led: bool = False
    _last_message: str = ""

    async def run(self) -> bool:
        """Return the result of ``lead``, or False if stopped before being elected."""
        while not self.stop.is_set():
            try:
                return await self._run_session()
            except* StoreAway as lost:
                first: BaseException = lost
                while isinstance(first, BaseExceptionGroup):
                    first = first.exceptions[0]
                problem = str(first)
            if self._has_led:
                raise StoreAway(f"lost leadership, exiting: {problem}")
            self._log_once(f"waiting for the database: {problem}")
            await asyncio.sleep(AGAIN_AFTER)
        return False

    async def _run_session(self) -> bool:
        """Follow, then lead, for the lifetime of one database connection."""
        postgres, api = opening.server(self.chosen), self.chosen.api
        with closing(Store(postgres)) as store:
            follower = Along(store, self._check(store))
            host = _own_address(api.host, postgres.own_address)
            with server.bind(api.host, api.port) as listener:
                address = f"{settings.bracketed(host)}:{api.port}"
                postgres.sit_down(address)
                pulse = Pulse(postgres)
                forwarder = Handing(pulse, address, self.say)
                async with _background_tasks() as tasks:
                    tasks.create_task(pulse.run())
                    tasks.create_task(forwarder.watch())
                    accept_loop = entrance.accept(listener, tasks, forwarder.hand_on)
                    accepting = tasks.create_task(accept_loop)
                    if not await self._follow(follower, pulse):
                        return False
                    state = await asyncio.to_thread(self._begin_term, store, follower)
                    accepting.cancel()
                    await asyncio.wait({accepting})
                    forwarder.is_at_door = False
                    return await self.lead(
                        Mandate(
                            store=store, state=state, listening=listener, pulse=pulse
                        )
                    )

    async def _follow(self, follower: Along, pulse: Pulse) -> bool:
        """Sync state until this hub gets the lock; return False if stopped first."""
        read_at = -READ_EVERY
        while not pulse.has_lock and not self.stop.is_set():
            if time.monotonic() - read_at >= READ_EVERY:
                self.check(await asyncio.to_thread(follower.read_on), time.time())
                read_at, pulse.is_willing = time.monotonic(), True
                continue
            await pulse.beat()
            leader = seats.leader(pulse.seats)
            if not pulse.has_lock:
                self._log_once(f"following {leader.address}" if leader else NOBODY)
        return not self.stop.is_set()

    def _begin_term(self, store: Store, follower: Along) -> State:
        """Load the remaining state and store a term higher than all earlier ones."""
        self._check(store)
        state = follower.whole()
        state.term = min(state.term + 1, TERM_MAX)
        meta = {TERM: str(state.term), LEADS_SINCE: str(time.time())}
        store.commit(Batch(meta={**meta, opening.STANDING: opening.LIVE}))
        self._has_led = True
        self._log_once(f"elected leader in term {state.term}")
        return state

    def _check(self, store: Store) -> str:
        """Return the hub's key; raise `StoreError` if the database is another hub's."""
        store.is_current()
        return check_own(store, self.chosen)

    def _log_once(self, text: str) -> None:
        if text != self._last_message:
            self.say(text)
        self._last_message = text


def check_own(store: Store, config: Settings) -> str:
    """Return the hub's key; raise `StoreError` if the database is another hub's."""
    key, meta = identity.load(config.state).key.public, store.meta()
    if restored_keys := meta.get(adoption.KEYS):  # they may be installed already
        is_installed = hubkeys.parse(restored_keys).public == key
        meta |= {opening.OWNER: key} if is_installed else {}
    opening.check_own(store.engine.name, meta, key)
    return key


class _CancelGroupError(Exception):
    """Raised to cancel the tasks of a task group."""


@asynccontextmanager
async def _background_tasks() -> AsyncIterator[asyncio.TaskGroup]:
    """Yield a task group whose tasks are cancelled when the block ends."""
    try:
        async with asyncio.TaskGroup() as tasks:
            yield tasks
            raise _CancelGroupError  # noqa: TRY301 - a group has no other way to end
    except* _CancelGroupError:
        pass


def _own_address(listen_host: str, database_side: str) -> str:
    """Return the address at which other hubs reach this one, preferring IPv4."""
    if listen_host not in EVERYWHERE:
        try:
            return proxy.plain(str(socket.getaddrinfo(listen_host, None)[0][4][0]))
        except (OSError, UnicodeError) as error:
            advice = "set `listen` to an address of this machine"
            raise ConfigError(f"cannot listen on {listen_host!r}; {advice}") from error
    candidates = [*addresses.reachable(netlink.machine())]
    if database_side and not ip_address(database_side).is_loopback:
        candidates.insert(0, proxy.plain(database_side))
    return min(candidates, key=lambda each: ":" in each, default=settings.LOOPBACK[1])
