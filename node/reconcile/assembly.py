"""Builds the reconciler and its collaborators when the daemon starts."""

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
    """What the reconciler needs from the rest of the daemon."""

    settings: Settings
    agent: Agent
    runtime: PodmanRuntime
    host: Host
    images: Callable[[], Path]
    """Returns the folder in which Podman keeps images."""
    clock: Callable[[], float]
    """Seconds since boot."""
    bell: Bell
    told: asyncio.Event
    admit: Admit
    write_down: Callable[[Slot, str], None]
    """Asks the site's voters to record the progress of a ``strict`` job."""
    dismiss: Dismiss

    @property
    def room(self) -> Room:
        return facts.room(self.images())


def work(deps: Supplies) -> Work:
    """Build the reconciler without starting it."""
    agent, runtime, settings = deps.agent, deps.runtime, deps.settings
    vault = Vault(settings.run / "secrets")
    warning = vault.open()
    if warning:
        agent.tell("weak", "vault", warning)
    puller = Fetching(
        runtime=runtime,
        relay=RelayProcess(deps.bell.plan),
        access=lambda image: permissions.registry_access(agent, image),
        is_confined=lambda image: permissions.is_image_confined(agent, image),
        room=lambda: deps.room,
        folder=settings.state,
    )
    collector = _image_collector(deps, puller)
    return Work(
        agent=agent,
        runtime=runtime,
        vault=vault,
        watch=EndWatch(deps.bell.look),
        probing=Probing(
            prober=Prober(runtime),
            agent=agent,
            bell=deps.bell,
            clock=deps.clock,
        ),
        collection=collector,
        fetching=puller,
        mending=Mending(
            runtime=runtime,
            fetching=puller,
            stock=collector.stock,
            folder=settings.state,
            tell=agent.tell,
            clock=lambda: max(agent.device.clock(), agent.ledger.floor),
        ),
        storage=StorageLimits(
            runtime=runtime,
            free=lambda: deps.room.disk_free,
            clock=deps.clock,
            on_excess=deps.bell.plan,
        ),
        runs=_runs(deps),
        host=deps.host,
        room=lambda: deps.room,
        clock=deps.clock,
        resync_every=settings.resync_every,
        bell=deps.bell,
        told=deps.told,
        admit=deps.admit,
        dismiss=deps.dismiss,
    )


def _image_collector(deps: Supplies, puller: Fetching) -> Collection:
    collector = Collection(
        agent=deps.agent,
        runtime=deps.runtime,
        stock=Stock(deps.settings.state),
        architecture=deps.agent.facts.architecture,
        sizes=puller.needed,
    )
    collector.load()
    return collector


def _runs(deps: Supplies) -> Runs:
    agent, device = deps.agent, deps.agent.device
    runs = Runs(
        folder=deps.settings.state / "runs",
        node=device.name,
        handed=deps.host.handed,
        wall=device.clock,
        floor=lambda: agent.ledger.floor,
        clock=deps.clock,
        tell=agent.tell,
        woken=deps.bell.plan,
        write_down=deps.write_down,
    )
    runs.only(agent.deployed())
    return runs
