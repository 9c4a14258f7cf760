"""``edge-hub run``: settings, keys, database, API, broker, and the loops between them.

Before an operator adopts the hub it only answers who it is and takes the first trust
documents; afterwards the broker's side starts, without a restart. Every loop looks at
the state anew, so whatever a crash interrupted is done after the next start. With a
shared database, all of this is what the leader does (`hub.leadership`).
"""

import asyncio
import fcntl
import gc
import hashlib
import os
import shlex
import signal
import ssl
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from random import SystemRandom
from urllib.parse import urlsplit

from edge import __version__
from edge.errors import ConfigError, EdgeError
from edge.names import FleetName
from edge.trust import hubkeys
from edge.trust.judge import AHEAD_MAX
from hub.alerts import loop as alerts
from hub.api import packages, server
from hub.api.connections import passing
from hub.api.routes import Api, Word
from hub.broker import child
from hub.broker.link import Link
from hub.dashboard.front import Front
from hub.intake import adoption
from hub.intake.writer import Desk
from hub.keys import identity
from hub.leadership.candidate import Candidate, Mandate
from hub.placement.doors import Meeting
from hub.relay import loop as relay
from hub.settings import EVERYWHERE, Settings, command
from hub.store import opening
from hub.store.database import Store
from hub.store.records import Batch
from hub.store.state import State
from hub.store.thread import Archive
from hub.telemetry import keeping
from netmesh import addresses, netlink
from netmesh.mdns import discovery
from netmesh.mdns.discovery import Announcement

LOCK = "hub.lock"
FILES_MAX = 65_536
"""Files and connections at a time, as in the unit; a shell's 1,024 are what one address
may have of connections alone (`hub.fleet.rates.Crowd`)."""
GARBAGE_AFTER = 10_000
"""Objects; at Python's 700 a decision has a large fleet searched several times."""
FLUSH_EVERY = 1.0
"""Seconds until what devices said is on disk; they would say it again."""
DECIDE_EVERY = 60.0
"""Seconds after which the fleet is looked at although nothing seems to have changed."""
DECIDE_AFTER = 0.1
"""Seconds after a decision until the next that a rollout asks for, at the earliest."""
WAIT_LOOK = 1.0
"""Seconds between looks whether a restored hub may go on."""
REST = 2.0
"""Times as long as a decision took, until the next that nobody waits for."""
UPKEEP_EVERY = 24 * 3600.0
AGAIN_AFTER = 1.0
DAY = 24 * 3600.0


def say(text: str) -> None:
    """Tell the log."""
    print(text, file=sys.stderr, flush=True)  # noqa: T201 - the journal reads it


async def run(settings: Settings) -> None:
    """Run the hub until SIGTERM or SIGINT; raise `ConfigError` if it cannot start."""
    child.raise_descriptors(os.getpid(), FILES_MAX)
    with locked(settings.state):
        stop = _stop_signal()
        live = partial(_live, settings, stop)
        while await (
            Candidate(
                chosen=settings, lead=live, check=check_clock, stop=stop, say=say
            ).run()
            if settings.database
            else live(None)
        ):
            say("starts anew with the keys of the hub that the fleet had lost")


async def _live(
    settings: Settings, stop: asyncio.Event, mandate: Mandate | None
) -> bool:
    """Run the hub until it has to end; return whether it is another one by then."""
    # First the database: if a newer release left it, nothing may be written.
    store = mandate.store if mandate else opening.store(settings)
    async with Archive(store) as archive:
        take_keys(store, settings.state)
        me = identity.load(settings.state)
        if store.meta().get(opening.STANDING):
            opening.check_own(store.engine.name, store.meta(), me.key.public)
        own = addresses.reachable(netlink.machine())
        me = identity.with_server(me, settings.names(own), time.time())
        life = settings.certificate_days * DAY
        desk = Desk(me, archive, time.time, life)
        is_known = mandate and mandate.state.hub == me.key.public
        await desk.open(mandate.state if mandate and is_known else None)
        at = settings.relay_at
        desk.state.relay = Meeting(host=at.host, port=at.port) if at else None
        check_clock(desk.state, time.time())
        keeping.load(desk.history, settings.state, time.time(), say)
        # What is here now stays: looking for garbage among it holds up every answer.
        gc.freeze()
        gc.set_threshold(GARBAGE_AFTER)
        await _serve(settings, desk, stop, mandate)
        await desk.flush()
        return desk.replaced.is_set()


def take_keys(store: Store, folder: Path) -> None:
    """Become the hub whose keys an operator brought; they leave the database."""
    meta = store.meta()
    if not meta.get(adoption.KEYS):
        return
    identity.replace(folder, hubkeys.parse(meta[adoption.KEYS]), meta[adoption.CA])
    owner = {opening.OWNER: identity.load(folder).key.public}
    store.commit(Batch(meta={adoption.KEYS: "", adoption.CA: "", **owner}))


async def pass_on(settings: Settings, target: str) -> None:
    """Hand connections on to the hub's new machine, until SIGTERM or SIGINT."""
    child.raise_descriptors(os.getpid(), FILES_MAX)
    places = [settings.api]
    if settings.is_supervising:
        places.append(settings.own_broker)
    await passing.run(places, target, _stop_signal())


@contextmanager
def locked(state: Path) -> Iterator[None]:
    """Hold the state folder; raise `ConfigError` while another hub does."""
    try:
        with (state / LOCK).open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield
    except BlockingIOError as error:
        problem = f"cannot run a hub from {state}: one is running already"
        raise ConfigError(problem) from error
    except FileNotFoundError as error:
        begin = command("init", state)
        problem = f"cannot find a hub in {state}; run `{begin}`"
        raise ConfigError(problem) from error


def check_clock(state: State, now: float) -> None:
    """Refuse to start in a past that the fleet has left; a broker there lets nobody in.

    A day is granted: so far may an operator's clock be ahead.
    """
    floor = state.ledger.floor - AHEAD_MAX
    if now < floor:
        here, there = (datetime.fromtimestamp(at, UTC).date() for at in (now, floor))
        problem = f"cannot start: this clock says {here}, the fleet had {there} already"
        raise ConfigError(f"{problem}; set the clock (is NTP running?), then start")


async def _serve(
    settings: Settings, desk: Desk, stop: asyncio.Event, mandate: Mandate | None
) -> None:
    said = Word(
        url=settings.url,
        broker=settings.broker_url,
        version=__version__,
        dashboard=settings.dashboard,
        packages=(settings.state / packages.FOLDER, packages.INSTALLED),
    )
    api = Api(desk, said)
    front = Front(desk, api, said)
    context = identity.server_context(desk.identity)
    at, counters = settings.api, desk.backlog.counters
    listening = mandate.listening if mandate else server.bind(at.host, at.port)
    is_hub = mandate.is_hub if mandate else None
    async with server.serving(api.app, listening, context, counters, is_hub=is_hub):
        say(f"serving {settings.url} from {settings.state}")
        if not desk.state.is_adopted:
            shown = identity.fingerprint(desk.identity)
            shown += f":{desk.code}" if desk.code else ""
            url = shlex.quote(settings.url)
            say(f"adopt it: edgectl hub adopt {url} --fingerprint {shown}")
        link = Link(desk=desk, settings=settings, rng=SystemRandom(), say=say)
        link.check = mandate.pulse.confirm if mandate else None
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(each)
                for each in (
                    _flushing(desk),
                    _deciding(desk),
                    _upkeep(desk, settings, context),
                    _announcing(desk, settings),
                    alerts.run(desk, settings.state, say),
                    keeping.keep(desk.history, settings.state, time.time, say),
                    link.run(),
                    front.receive(settings, say),
                    relay.run(desk, say),
                    *([mandate.tell(desk)] if mandate else ()),
                )
            ]
            await _either(stop, desk.replaced)
            api.poll.close()
            for task in tasks:
                task.cancel()


def _stop_signal() -> asyncio.Event:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    return stop


async def _either(*events: asyncio.Event) -> None:
    """Return when one of these is set."""
    waiting = [asyncio.ensure_future(each.wait()) for each in events]
    try:
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for each in waiting:
            each.cancel()


async def _flushing(desk: Desk) -> None:
    while True:
        await asyncio.sleep(FLUSH_EVERY)
        await _tried(desk.flush)


async def _deciding(desk: Desk) -> None:
    """Decide when asked to, and now and then; never more than a third of the time."""
    loop = asyncio.get_running_loop()
    due = desk.agenda.to_decide
    while True:
        try:
            async with asyncio.timeout(patience(desk)):
                await due.wait()
        except TimeoutError:
            pass
        due.clear()
        began = loop.time()
        if not await _tried(desk.decide):
            due.set()
        await asyncio.sleep((loop.time() - began) * REST)


def patience(desk: Desk) -> float:
    """Return the seconds until the next decision that nobody asks for."""
    if desk.state.recovery.is_asking:
        return WAIT_LOOK
    at = desk.state.decides_at
    left = DECIDE_EVERY if at is None else at - desk.clock()
    return min(max(left, DECIDE_AFTER), DECIDE_EVERY)


async def _upkeep(desk: Desk, settings: Settings, context: ssl.SSLContext) -> None:
    """Once a day: a fresh server certificate if due, and no certificates of old.

    A name that root signed is taken up at once: devices will ask for it.
    """
    due = desk.agenda.to_certify
    while True:
        with suppress(TimeoutError):
            async with asyncio.timeout(UPKEEP_EVERY):
                await due.wait()
        due.clear()
        names = settings.names(addresses.reachable(netlink.machine()))
        names += signed_names(desk.state)
        desk.identity = identity.with_server(desk.identity, names, time.time())
        identity.show(context, desk.identity)
        desk.agenda.to_admit.set()
        await _tried(lambda: desk.archive.forget_certificates(time.time()))


def signed_names(state: State) -> tuple[str, ...]:
    """Return the names and addresses at which root says that this hub is."""
    hubs = state.ledger.trust.hubs if state.ledger.trust else ()
    urls = [
        url for hub in hubs if hub.key == state.hub for url in (hub.url, hub.broker)
    ]
    return tuple(filter(None, (urlsplit(url).hostname for url in urls)))


async def _announcing(desk: Desk, settings: Settings) -> None:
    await desk.adopted.wait()
    if not settings.announce:
        return
    place = settings.api
    key = desk.identity.key.public.encode()
    announcement = Announcement(
        fleet=FleetName(desk.state.ledger.fleet),
        instance=hashlib.sha256(key).hexdigest()[:8],
        port=place.port,
        addresses=() if place.host in EVERYWHERE else (place.host,),
    )
    await discovery.advertise(announcement)


async def _tried(step: Callable[[], Awaitable[None]]) -> bool:
    """Take a step that may fail for the world's reasons; the loop goes on."""
    try:
        await step()
    except EdgeError as error:
        say(str(error))
        await asyncio.sleep(AGAIN_AFTER)
        return False
    return True
