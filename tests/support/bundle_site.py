"""A site without a hub, in virtual time: real agents, state folders and bundle services.

The mesh and the containers are fakes. A replica is healthy at once, unless its revision is listed
in `Site.broken`.
"""

import asyncio
from collections.abc import Iterable
from pathlib import Path
from random import Random

from msgspec.structs import replace

from edge import envelope
from edge.bundles import reader, writer
from edge.bundles.reader import OfflineBundle
from edge.documents import Deployment, Report
from edge.model import ReplicaStatus
from edge.sim.device.disk import SimJournal
from netmesh.view import MeshView, Peer
from node.bundles import documents
from node.bundles.context import STAGING_FOLDER, BundleContext, is_needed
from node.bundles.service import BundleService
from node.bundles.staging import Staging
from node.desired.agent import Agent
from node.desired.report import build_report
from node.device.device import Device
from node.device.identity import Identity
from node.device.store import StateStore
from node.lazy_service import LazyService
from node.rollout.bake_time import HealthSample
from node.settings import Settings
from tests.support import builders as a

DEVICES = {name: a.Device(name) for name in ("n1", "n2", "n3")}
WORKLOAD = a.workload(every="*", failover="none")
FIRST = a.deployment(workloads=(WORKLOAD,))


def revision(version: int = 2, **rollout: object) -> Deployment:
    """Return a revision that n1 tries first."""
    policy = a.rollout(healthy_for=5.0, **rollout)
    return a.deployment("web", version, workloads=(WORKLOAD,), rollout=policy, fallback=1)


def assignment(name: str, version: int, *, ahead: bool = True, seq: int = 0) -> bytes:
    places = (a.place(f"web/web@{name}", version),)
    return a.signed(a.assignment(DEVICES[name], seq or version, replicas=places, ahead=ahead))


def export(root: Path, newest: Deployment, fleet: str = a.FLEET) -> OfflineBundle:
    """Write a bundle without images."""
    with writer.create_bundle(root, fleet, "home") as bundle:
        for name, device in DEVICES.items():
            batches = ([a.signed(newest)], [assignment(name, newest.version)])
            bundle.add_device(device.id, device.seal.public, [*map(envelope.bundle, batches)])
    return reader.find_bundle(root, fleet, "home")


class Node:
    """One run of a device's daemon, and its end of the mesh."""

    def __init__(self, site: "Site", name: str) -> None:
        self.site, self.name, self.id = site, name, DEVICES[name].id
        folder = site.folder / name
        self.settings = Settings(state=folder / "state", run=folder / "run")
        self.staging = Staging(self.settings.state)
        self.gossip: dict[str, bytes] = {}
        self.agent = open_agent(name, self.settings.state)
        self.boot, self.seq = self.agent.device.store.next_boot_number(), 0
        self.statuses: tuple[ReplicaStatus, ...] = ()
        context = BundleContext(
            agent=self.agent,
            settings=self.settings,
            mesh=self,
            statuses=lambda: self.statuses,
            build_report=self._report,
            on_desired_change=lambda: None,
            on_new_images=lambda: None,
            on_status_change=lambda: None,
        )
        self.bundles = LazyService(
            lambda: BundleService(context),
            is_needed=lambda: is_needed(self.agent, self.view),
            has_stored_state=(self.settings.state / STAGING_FOLDER).exists,
        )
        self.tasks = [asyncio.create_task(e) for e in (self.bundles.run(), self._reconcile())]

    def import_bundle(self, bundle: OfflineBundle, *, has_room: bool = True) -> None:
        record = documents.describe_import(bundle, self.agent.device, has_room=has_room)
        self.staging.stage(bundle, record)
        self.bundles.load().wake()

    @property
    def states(self) -> list[str]:
        """Return the progress of n1, n2 and n3, as this device sees it."""
        return [self.bundles.loaded.status["devices"][each.id] for each in DEVICES.values()]

    @property
    def has_copy(self) -> bool:
        return any(self.staging.folder.glob("*/*"))

    @property
    def view(self) -> MeshView:
        others = [each for each in self.site.nodes.values() if each is not self]
        peers = {e.id: Peer(device=e.id, name=e.name, state="alive") for e in others}
        return MeshView(at=0.0, peers=peers, gossip={e.id: dict(e.gossip) for e in others})

    def announce(self, key: str, body: bytes) -> None:
        assert len(body) <= 128
        self.gossip[key] = body
        self.site.changed()

    def withdraw(self, key: str) -> None:
        del self.gossip[key]
        self.site.changed()

    def send_message(self, device: str, body: bytes) -> None:
        assert len(body) <= 600
        self.site.sent += 1
        for node in self.site.nodes.values():
            if node.id == device and self.site.rng.random() >= self.site.loss:
                asyncio.get_running_loop().call_later(0.001, node.receive, self.id, body)

    def receive(self, device: str, body: bytes) -> None:
        if self.bundles.loaded:
            self.bundles.loaded.handle_message(device, body)

    async def _report(self) -> Report:
        self.seq += 1
        counter = (self.boot, self.seq)
        return build_report(
            self.agent, counter=counter, instance="i", address="", replicas=self.statuses
        )

    async def _reconcile(self) -> None:
        agent = self.agent
        while True:
            permits = frozenset((slot, e.version) for slot, e in agent.disruptive_updates.items())
            if permits != agent.site_decision.permits and self.site.has_budget:
                agent.site_decision = replace(agent.site_decision, permits=permits)
                agent.recompute_desired_state()
            self._run_replicas(asyncio.get_running_loop().time())
            await asyncio.sleep(1.0)

    def _run_replicas(self, now: float) -> None:
        agent, statuses = self.agent, []
        for slot, place in agent.assigned.items():
            history = self.site.history[self.name]
            history += [place.version] * (history[-1:] != [place.version])
            is_healthy = (self.name, place.version) not in self.site.broken
            sample = HealthSample(
                slot=slot,
                version=place.version,
                has_begun=True,
                is_healthy=is_healthy,
                is_unhealthy=not is_healthy,
                failures=0,
                reason="",
            )
            if agent.evaluate_rollout_health([sample], now).failing:
                agent.fail_revision(slot, "unhealthy", "")
            proved = agent.rollouts.bake.has_passed(slot, place.version)
            statuses.append(
                replace(a.status(slot, place.version), healthy=is_healthy, proved=proved)
            )
        if tuple(statuses) != self.statuses:
            self.statuses = tuple(statuses)
            self.bundles.wake()


class Site:
    """Three devices that run revision 1 of ``web``."""

    def __init__(self, folder: Path, broken: Iterable[tuple[str, int]] = ()) -> None:
        self.folder, self.broken = folder, set(broken)
        self.rng, self.loss, self.sent, self.has_budget = Random(1), 0.0, 0, True
        self.history: dict[str, list[int]] = {name: [] for name in DEVICES}
        """The revisions that each device has run, in order."""
        self.nodes: dict[str, Node] = {}
        for name in DEVICES:
            self.boot(name)

    def boot(self, name: str) -> Node:
        self.nodes[name] = Node(self, name)
        self.changed()
        return self.nodes[name]

    def kill(self, name: str) -> None:
        for task in self.nodes.pop(name).tasks:
            task.cancel()
        self.changed()

    def changed(self) -> None:
        self.sent += 1
        for node in self.nodes.values():
            node.bundles.wake()

    async def run(self, seconds: float) -> None:
        """Let time pass, and raise what a daemon's task raised."""
        await asyncio.sleep(seconds)
        for task in (task for node in self.nodes.values() for task in node.tasks if task.done()):
            task.result()


def open_agent(name: str, folder: Path) -> Agent:
    keys, store = DEVICES[name], StateStore(folder)
    ledger = a.empty_ledger(me=keys.id, counts_uses=False)
    store.load(ledger)
    identity = Identity(
        sign=keys.sign, seal=keys.seal, public=keys.keys, tls=keys.tls.seed, mesh=keys.mesh
    )
    is_new = ledger.trust is None
    for data in a.enrolled(*DEVICES.values()) if is_new else ():
        verdict = a.trust.judge(data, ledger, a.NOW)
        ledger.record(verdict)
        store.save_documents([verdict], ledger)
    device = Device(identity=identity, store=store, ledger=ledger, clock=lambda: a.NOW)
    agent = Agent(device=device, journal=SimJournal(lambda _: None), facts=a.facts())
    if is_new:
        agent.receive(envelope.bundle([a.signed(FIRST), assignment(name, 1, ahead=False)]))
    return agent
