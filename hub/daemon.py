"""The hub daemon (``edge-hub run``): starts the API, broker and background loops.

Until an operator adopts the hub, it only serves its identity and accepts the first
trust documents. The broker connection starts after adoption, without a restart. Every
loop re-reads the current state, so work that a crash interrupted is finished after the
next start. With a shared database, only the leader runs all this
(`hub.leader_election`).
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
"""Same limit as in the systemd unit.

A shell's default of 1,024 could be used up by the connections of one address
(`hub.fleet.rate_limits.ConnectionLimits`).
"""
GARBAGE_AFTER = 10_000
"""In objects. At Python's default of 700, one decision scans a large fleet repeatedly.
"""
FLUSH_EVERY = 1.0
"""Seconds between writes of device reports to disk; devices resend lost ones."""
DECIDE_EVERY = 60.0
"""Seconds between scheduling decisions when nothing has changed."""
DECIDE_AFTER = 0.1
"""Minimum seconds between a decision and the next one that a rollout requests."""
WAIT_LOOK = 1.0
"""Seconds between checks whether a restored hub may resume signing."""
REST = 2.0
"""The pause after a background decision, as a multiple of the time it took."""
UPKEEP_EVERY = 24 * 3600.0
AGAIN_AFTER = 1.0
DAY = 24 * 3600.0


def say(text: str) -> None:
    """Write a line to stderr, which systemd sends to the journal."""
    print(text, file=sys.stderr, flush=True)  # noqa: T201 - the journal reads it


async def run(settings: Settings) -> None:
    """Run the hub until SIGTERM or SIGINT; raise `ConfigError` if it cannot start."""
    child.raise_descriptors(os.getpid(), FILES_MAX)
    with locked(settings.state):
        stop = _stop_signal()
        run_hub = partial(_run_hub, settings, stop)
        while await (
            Candidate(
                chosen=settings, lead=run_hub, check=check_clock, stop=stop, say=say
            ).run()
            if settings.database
            else run_hub(None)
        ):
            say("restarting with the keys of the hub that this one replaces")


async def _run_hub(
    settings: Settings, stop: asyncio.Event, leadership: Mandate | None
) -> bool:
    """Run the hub until it stops; return whether to restart with a lost hub's keys."""
    # Open the database first: if a newer release wrote it, nothing may be written.
    store = leadership.store if leadership else opening.store(settings)
    async with Archive(store) as database:
        take_keys(store, settings.state)
        hub_keys = identity.load(settings.state)
        if store.meta().get(opening.STANDING):
            opening.check_own(store.engine.name, store.meta(), hub_keys.key.public)
        local = addresses.reachable(netlink.machine())
        hub_keys = identity.with_server(hub_keys, settings.names(local), time.time())
        lifetime = settings.certificate_days * DAY
        writer = Desk(hub_keys, database, time.time, lifetime)
        is_preloaded = leadership and leadership.state.hub == hub_keys.key.public
        await writer.open(leadership.state if leadership and is_preloaded else None)
        relay_at = settings.relay_at
        writer.state.relay = (
            Meeting(host=relay_at.host, port=relay_at.port) if relay_at else None
        )
        check_clock(writer.state, time.time())
        keeping.load(writer.history, settings.state, time.time(), say)
        # Exclude long-lived objects from garbage collection, which delays every
        # response.
        gc.freeze()
        gc.set_threshold(GARBAGE_AFTER)
        await _serve(settings, writer, stop, leadership)
        await writer.flush()
        return writer.replaced.is_set()


def take_keys(store: Store, folder: Path) -> None:
    """Install the lost hub's keys sent by an operator; erase them in the database."""
    meta = store.meta()
    if not meta.get(adoption.KEYS):
        return
    identity.replace(folder, hubkeys.parse(meta[adoption.KEYS]), meta[adoption.CA])
    owner = {opening.OWNER: identity.load(folder).key.public}
    store.commit(Batch(meta={adoption.KEYS: "", adoption.CA: "", **owner}))


async def pass_on(settings: Settings, target: str) -> None:
    """Forward connections to the hub's new machine until SIGTERM or SIGINT."""
    child.raise_descriptors(os.getpid(), FILES_MAX)
    listeners = [settings.api]
    if settings.is_supervising:
        listeners.append(settings.own_broker)
    await passing.run(listeners, target, _stop_signal())


@contextmanager
def locked(state: Path) -> Iterator[None]:
    """Lock the state folder; raise `ConfigError` if another hub holds the lock."""
    try:
        with (state / LOCK).open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield
    except BlockingIOError as error:
        problem = f"cannot run a hub from {state}: one is running already"
        raise ConfigError(problem) from error
    except FileNotFoundError as error:
        init_command = command("init", state)
        problem = f"cannot find a hub in {state}; run `{init_command}`"
        raise ConfigError(problem) from error


def check_clock(state: State, now: float) -> None:
    """Refuse to start if the clock is behind the latest time the fleet has seen.

    With such a clock the broker rejects every client. One day is tolerated, because an
    operator's clock may be that far ahead.
    """
    floor = state.ledger.floor - AHEAD_MAX
    if now < floor:
        today, latest = (datetime.fromtimestamp(at, UTC).date() for at in (now, floor))
        problem = (
            f"cannot start: the clock shows {today}, but the fleet has seen {latest}"
        )
        raise ConfigError(f"{problem}; set the clock (is NTP running?), then start")


async def _serve(
    settings: Settings, writer: Desk, stop: asyncio.Event, leadership: Mandate | None
) -> None:
    hub_info = Word(
        url=settings.url,
        broker=settings.broker_url,
        version=__version__,
        dashboard=settings.dashboard,
        packages=(settings.state / packages.FOLDER, packages.INSTALLED),
    )
    api = Api(writer, hub_info)
    dashboard = Front(writer, api, hub_info)
    context = identity.server_context(writer.identity)
    address, counters = settings.api, writer.backlog.counters
    listener = (
        leadership.listening if leadership else server.bind(address.host, address.port)
    )
    is_hub = leadership.is_hub if leadership else None
    async with server.serving(api.app, listener, context, counters, is_hub=is_hub):
        say(f"serving {settings.url} from {settings.state}")
        if not writer.state.is_adopted:
            fingerprint = identity.fingerprint(writer.identity)
            fingerprint += f":{writer.code}" if writer.code else ""
            url = shlex.quote(settings.url)
            say(f"adopt it: edgectl hub adopt {url} --fingerprint {fingerprint}")
        link = Link(desk=writer, settings=settings, rng=SystemRandom(), say=say)
        link.check = leadership.pulse.confirm if leadership else None
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(coroutine)
                for coroutine in (
                    _flush_loop(writer),
                    _decide_loop(writer),
                    _certificate_loop(writer, settings, context),
                    _announce_mdns(writer, settings),
                    alerts.run(writer, settings.state, say),
                    keeping.keep(writer.history, settings.state, time.time, say),
                    link.run(),
                    dashboard.receive(settings, say),
                    relay.run(writer, say),
                    *([leadership.tell(writer)] if leadership else ()),
                )
            ]
            await _wait_for_any(stop, writer.replaced)
            api.poll.close()
            for task in tasks:
                task.cancel()


def _stop_signal() -> asyncio.Event:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    return stop


async def _wait_for_any(*events: asyncio.Event) -> None:
    tasks = [asyncio.ensure_future(task.wait()) for task in events]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()


async def _flush_loop(writer: Desk) -> None:
    while True:
        await asyncio.sleep(FLUSH_EVERY)
        await _try_step(writer.flush)


async def _decide_loop(writer: Desk) -> None:
    """Decide on request and periodically, using at most a third of the time."""
    loop = asyncio.get_running_loop()
    due = writer.agenda.to_decide
    while True:
        try:
            async with asyncio.timeout(patience(writer)):
                await due.wait()
        except TimeoutError:
            pass
        due.clear()
        started = loop.time()
        if not await _try_step(writer.decide):
            due.set()
        await asyncio.sleep((loop.time() - started) * REST)


def patience(writer: Desk) -> float:
    """Return the seconds until the next periodic scheduling decision."""
    if writer.state.recovery.is_asking:
        return WAIT_LOOK
    at = writer.state.decides_at
    remaining = DECIDE_EVERY if at is None else at - writer.clock()
    return min(max(remaining, DECIDE_AFTER), DECIDE_EVERY)


async def _certificate_loop(
    writer: Desk, settings: Settings, context: ssl.SSLContext
) -> None:
    """Daily, renew the server certificate if due and delete expired certificates.

    A host name that root signed is added at once, because devices will connect to it.
    """
    due = writer.agenda.to_certify
    while True:
        with suppress(TimeoutError):
            async with asyncio.timeout(UPKEEP_EVERY):
                await due.wait()
        due.clear()
        names = settings.names(addresses.reachable(netlink.machine()))
        names += signed_names(writer.state)
        writer.identity = identity.with_server(writer.identity, names, time.time())
        identity.show(context, writer.identity)
        writer.agenda.to_admit.set()
        await _try_step(lambda: writer.archive.forget_certificates(time.time()))


def signed_names(state: State) -> tuple[str, ...]:
    """Return this hub's host names and addresses from the trust document."""
    hubs = state.ledger.trust.hubs if state.ledger.trust else ()
    urls = [
        url for hub in hubs if hub.key == state.hub for url in (hub.url, hub.broker)
    ]
    return tuple(filter(None, (urlsplit(url).hostname for url in urls)))


async def _announce_mdns(writer: Desk, settings: Settings) -> None:
    await writer.adopted.wait()
    if not settings.announce:
        return
    api = settings.api
    key = writer.identity.key.public.encode()
    announcement = Announcement(
        fleet=FleetName(writer.state.ledger.fleet),
        instance=hashlib.sha256(key).hexdigest()[:8],
        port=api.port,
        addresses=() if api.host in EVERYWHERE else (api.host,),
    )
    await discovery.advertise(announcement)


async def _try_step(step: Callable[[], Awaitable[None]]) -> bool:
    """Run a loop step; on `EdgeError`, log it, wait and return False."""
    try:
        await step()
    except EdgeError as error:
        say(str(error))
        await asyncio.sleep(AGAIN_AFTER)
        return False
    return True
