"""Puts the work on containers together from its parts, for one start of the daemon."""

import asyncio
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct

from edge.names import Slot
from node.containers.container_spec import Host
from node.containers.podman_runtime import PodmanRuntime
from node.containers.probes import Prober
from node.containers.processes import EndWatch
from node.containers.vault import Vault
from node.desired.agent import Agent
from node.desired.wakeup import Bell
from node.device import facts
from node.device.disk_space import Room
from node.images.collection import Collection, Stock
from node.images.fetching import Fetching
from node.images.mending import Mending
from node.images.relay.process import RelayProcess
from node.network import permissions
from node.reconcile.loop import Admit, Dismiss, Work
from node.reconcile.probing import Probing
from node.reconcile.storage_limits import StorageLimits
from node.runs.runs import Runs
from node.settings import Settings


class Supplies(Struct, frozen=True, kw_only=True):
    """What the work on containers is given by the rest of the daemon."""

    settings: Settings
    agent: Agent
    runtime: PodmanRuntime
    host: Host
    images: Callable[[], Path]
    """Where images are kept."""
    clock: Callable[[], float]
    """Seconds since boot."""
    bell: Bell
    told: asyncio.Event
    admit: Admit
    write_down: Callable[[Slot, str], None]
    """Has the voters of the site write down how a ``strict`` job is."""
    dismiss: Dismiss

    @property
    def room(self) -> Room:
        """Return what disk and memory have left."""
        return facts.room(self.images())


def work(supplies: Supplies) -> Work:
    """Return the loop with its hands; nothing runs yet."""
    agent, runtime, settings = supplies.agent, supplies.runtime, supplies.settings
    vault = Vault(settings.run / "secrets")
    weakness = vault.open()
    if weakness:
        agent.tell("weak", "vault", weakness)
    fetching = Fetching(
        runtime=runtime,
        relay=RelayProcess(supplies.bell.plan),
        access=lambda image: permissions.registry_access(agent, image),
        is_confined=lambda image: permissions.is_image_confined(agent, image),
        room=lambda: supplies.room,
        folder=settings.state,
    )
    collection = _collection(supplies, fetching)
    return Work(
        agent=agent,
        runtime=runtime,
        vault=vault,
        watch=EndWatch(supplies.bell.look),
        probing=Probing(
            prober=Prober(runtime),
            agent=agent,
            bell=supplies.bell,
            clock=supplies.clock,
        ),
        collection=collection,
        fetching=fetching,
        mending=Mending(
            runtime=runtime,
            fetching=fetching,
            stock=collection.stock,
            folder=settings.state,
            tell=agent.tell,
            clock=lambda: max(agent.device.clock(), agent.ledger.floor),
        ),
        storage=StorageLimits(
            runtime=runtime,
            free=lambda: supplies.room.disk_free,
            clock=supplies.clock,
            on_excess=supplies.bell.plan,
        ),
        runs=_runs(supplies),
        host=supplies.host,
        room=lambda: supplies.room,
        clock=supplies.clock,
        resync_every=settings.resync_every,
        bell=supplies.bell,
        told=supplies.told,
        admit=supplies.admit,
        dismiss=supplies.dismiss,
    )


def _collection(supplies: Supplies, fetching: Fetching) -> Collection:
    collection = Collection(
        agent=supplies.agent,
        runtime=supplies.runtime,
        stock=Stock(supplies.settings.state),
        architecture=supplies.agent.facts.architecture,
        sizes=fetching.needed,
    )
    collection.load()
    return collection


def _runs(supplies: Supplies) -> Runs:
    agent, device = supplies.agent, supplies.agent.device
    runs = Runs(
        folder=supplies.settings.state / "runs",
        node=device.name,
        handed=supplies.host.handed,
        wall=device.clock,
        floor=lambda: agent.ledger.floor,
        clock=supplies.clock,
        tell=agent.tell,
        woken=supplies.bell.plan,
        write_down=supplies.write_down,
    )
    runs.only(agent.deployed())
    return runs
