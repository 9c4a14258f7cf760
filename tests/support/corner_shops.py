"""The hub state of a fictional fleet of shops and depots, for dashboard tests.

Nothing is signed, so thousands of devices can be created quickly. The fleet is healthy by default;
one variant has every kind of fault.
"""

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from edge.api.hub import Event
from edge.documents import DeviceKeys, Document, Member, Node, Report, Voucher
from edge.documents.upgrades import UpgradeStatus
from edge.model import MIB, Facts, Neighbour, ReplicaStatus
from edge.trust import Ledger
from hub.fleet.devices import DevicePresence
from hub.fleet.neighbours import ForwardedHeartbeat
from hub.store.state import HubState
from tests.support import builders

FLEET = "corner-shops"
NOW = 1_797_516_860.0  # 2026-12-17, 14:14:20 UTC
STORE = ("camera-1", "camera-2", "display-1", "gate", "till-1", "till-2", "till-3")
DEPOT = ("camera-1", "gate-1", "gate-2", "scanner-1", "spare-1", "spare-2")
EVERY = {"tills/till": "till", "counter/reader": "camera", "signs/player": "display"}
"""Workloads that belong to each device of a role."""
VERSIONS = {"tills": 11, "counter": 5, "signs": 7, "prices": 21, "payments": 4}
BOARD = Facts(
    architecture="arm64",
    memory=3789 * MIB,
    cpus=4,
    disk=9318 * MIB,
    disk_total=29696 * MIB,
    model="Raspberry Pi 4 Model B",
)
KEYS = DeviceKeys(sign="s", seal="s", mesh="m", wireguard="w", tls="t")


def at(clock: str) -> float:
    """Return a timestamp on the fleet's day: ``at("14:02:07")``."""
    hours, minutes, seconds = (int(each) for each in f"{clock}:00".split(":")[:3])
    return NOW - NOW % builders.DAY + hours * 3600 + minutes * 60 + seconds


def fingerprint_of(name: str) -> str:
    """Return the fingerprint of a device."""
    return f"d-{hashlib.sha256(name.encode()).hexdigest()[:24]}"


@dataclass
class Shops:
    """A builder of hub state."""

    now: float = NOW
    events: tuple[Event, ...] = ()
    state: HubState = field(
        default_factory=lambda: HubState(hub="h", ledger=Ledger(fleet=FLEET, anchor=""))
    )
    runs: dict[str, list[ReplicaStatus]] = field(default_factory=dict)
    """Device → the replicas that it reports."""
    sites: dict[str, list[str]] = field(default_factory=dict)
    """Site → the devices in its mesh."""
    where: dict[str, str] = field(default_factory=dict)
    """Device → its site."""
    lost: dict[str, str] = field(default_factory=dict)
    """Device → its state according to its neighbours."""
    _seq: int = 0

    def add_document(self, document: Document) -> None:
        """Add an unsigned document as if it had been verified."""
        self._seq += 1
        self.state.add_hub_signed_document(document, f"sha256:{self._seq:064x}", b"")

    def site(self, name: str, devices: Iterable[str] = STORE) -> list[str]:
        """Add a site whose devices run the workloads of their roles."""
        names = [f"{name}-{each}" for each in devices]
        for device in names:
            self.join(device, name)
            for workload, role in EVERY.items():
                if f"-{role}-" in device:
                    self.run(device, f"{workload}@{device}")
        return names

    def join(self, name: str, site: str, **changes: Any) -> None:
        """Add an approved device."""
        role = name.removeprefix(f"{site}-").partition("-")[0]
        member = Member(
            fleet=FLEET, device=fingerprint_of(name), name=name, version=1, voucher="", keys=KEYS
        )
        node = Node(
            fleet=FLEET,
            name=name,
            device=fingerprint_of(name),
            version=1,
            member=builders.MANIFEST,
            site=site,
            labels={"role": role},
            issued_at=at("8:00"),
        )
        self.add_document(member)
        self.add_document(builders._changed(node, changes))  # noqa: SLF001 - its own kind
        self.runs[name] = []
        self.sites.setdefault(site, []).append(name)
        self.where[name] = site

    def queue(self, name: str, site: str) -> None:
        """Add a device that awaits approval."""
        token = Voucher(
            fleet=FLEET,
            id=f"v-{site}",
            key="k",
            site=site,
            uses=20,
            opens_at=at("9:00"),
            closes_at=at("9:00") + builders.DAY,
            approve=True,
            issued_at=at("9:00"),
        )
        self.add_document(token)
        self.add_document(
            Member(
                fleet=FLEET,
                device=fingerprint_of(name),
                name=name,
                version=1,
                voucher=token.id,
                keys=KEYS,
            )
        )
        self.add_device_report(name, at=self.now)

    def run(self, name: str, slot: str, **changes: Any) -> None:
        """Run a replica on a device at the current revision; healthy by default."""
        version = VERSIONS.get(slot.partition("/")[0], 1)
        status = builders.status(slot, **{"version": version, **changes})
        kept = [each for each in self.runs[name] if each.slot != slot]
        self.runs[name] = [*kept, status]

    def assign(self, name: str, *gone: str) -> None:
        """Assign a device the replicas that it runs, except the slots in ``gone``."""
        places = tuple(
            builders.place(each.slot, each.version, term=each.term)
            for each in self.runs[name]
            if each.slot not in gone
        )
        self._seq += 1
        document = builders.assignment(builders.Device(name), self._seq, replicas=places)
        device = fingerprint_of(name)
        self.state.assignments[device] = builders._changed(  # noqa: SLF001
            document, {"device": device}
        )

    def add_device_report(self, name: str, at: float, upgrade: UpgradeStatus | None = None) -> None:
        """Record a device's report of its replicas and neighbours."""
        self._seq += 1
        device = self.state.ledger.names[name]
        report = Report(
            fleet=FLEET,
            node=name,
            device=device,
            boot=1,
            seq=self._seq,
            instance="i",
            schemas=builders.capabilities(),
            facts=BOARD,
            address="10.7.0.12",
            replicas=tuple(self.runs.get(name, ())),
            neighbours=tuple(self._neighbours(name)),
            upgrade=upgrade,
        )
        self.state.add_device_report(report, at, None)

    def settle(self) -> Shops:
        """Assign all running replicas, and record a fresh report from every device."""
        for name in self.runs:
            self.assign(name)
            self.add_device_report(name, self.now)
        return self

    def silence(self, name: str, since: float, state: str = "unknown") -> None:
        """Mark a device offline at the broker; its neighbours report it as ``state``."""
        self.add_device_report(name, since)
        self.lost[name] = state
        device = self.state.ledger.names[name]
        self.state.presence[device] = DevicePresence(is_online=False, at=since)
        for other in self.sites.get(self.where.get(name, ""), ()):
            if other not in self.lost:
                self.add_device_report(other, self.now)

    def relay(self, name: str, since: float) -> None:
        """Disconnect a device from the hub; its neighbours forward its heartbeats."""
        self.silence(name, since, "alive")
        self.state.heartbeats[fingerprint_of(name)] = ForwardedHeartbeat(
            sequence=2, text="b", at=self.now
        )

    def move(self, slot: str, source: str, target: str, since: float) -> None:
        """Have a neighbour take a slot over."""
        self.run(target, slot, term=2, since=since)
        self.assign(target)
        self.add_device_report(target, self.now)
        self.assign(source, slot)

    def _neighbours(self, name: str) -> Iterator[Neighbour]:
        for each in self.sites.get(self.where.get(name, ""), ()):
            if each != name:
                state = self.lost.get(each, "alive")
                why = "silent for 0.9 s" if state == "dead" else ""
                yield Neighbour(device=fingerprint_of(each), name=each, state=state, reason=why)


def deployments(shops: Shops) -> None:
    """Add the fleet's deployments."""
    for slot, role in EVERY.items():
        name, workload = slot.split("/")
        every = builders.workload(workload, every=f"role={role}")
        _deploy(shops, name, every)
    prices = builders.workload("prices", replicas=9, failover="available")
    _deploy(shops, "prices", prices)
    _deploy(shops, "payments", builders.workload("queue", replicas=8, failover="strict"))


def _deploy(shops: Shops, name: str, workload: Any) -> None:
    shops.add_document(
        builders.deployment(name, VERSIONS[name], workloads=(workload,), issued_at=at("8:00"))
    )


def healthy_fleet(stores: int = 8) -> Shops:
    """Return a fleet in which every replica is healthy."""
    shops = Shops()
    for number in range(1, stores + 1):
        shops.site(f"store-{number}")
        shops.run(f"store-{number}-till-2", f"prices/prices.{number}")
        shops.run(f"store-{number}-till-2", f"payments/queue.{number}")
        voters = tuple(shops.state.ledger.names[f"store-{number}-{each}"] for each in STORE[:3])
        shops.add_document(builders.voters(site=f"store-{number}", voters=voters))
    shops.site("depot", DEPOT)
    shops.run("depot-spare-1", f"prices/prices.{stores + 1}")
    deployments(shops)
    return shops.settle()


def faulty_fleet() -> Shops:
    """Return a fleet with one fault of each kind."""
    shops = healthy_fleet()
    lost = at("14:02:07")
    shops.silence("store-7-till-2", lost, "dead")
    shops.move("prices/prices.7", "store-7-till-2", "store-7-till-3", lost + 1.6)
    shops.move("payments/queue.7", "store-7-till-2", "store-7-till-1", lost + 8.1)
    shops.assign("store-7-till-2", "prices/prices.7", "payments/queue.7")
    player = {"state": "backing-off", "healthy": False, "restarts": 9}
    player["since"] = at("13:51")
    why = "cannot open /dev/dri/card0"
    shops.run("store-3-display-1", "signs/player@store-3-display-1", reason=why, **player)
    shops.add_device_report("store-3-display-1", shops.now)
    shops.silence("depot-spare-1", at("11:40"), "dead")
    shops.move("prices/prices.9", "depot-spare-1", "depot-spare-2", at("11:40"))
    for each in STORE:
        shops.silence(f"store-2-{each}", at("13:20:41"))
    shops.relay("store-5-camera-1", at("13:58"))
    for each in ("till-1", "till-2", "camera-1"):
        shops.queue(f"store-45-{each}", "store-45")
    shops.events = fault_events()
    return shops


def fault_events() -> tuple[Event, ...]:
    """Return the events that led to those faults."""
    site, lost = "store-7", "store-7-till-2"
    ids = count(1)

    def event(clock: float, kind: str, subject: str, text: str, **parts: Any) -> Event:
        return Event(id=next(ids), at=clock, kind=kind, subject=subject, text=text, **parts)

    def at_store(kind: str, node: str, after: float, **parts: Any) -> Event:
        return event(
            at("14:02:07") + after,
            kind,
            f"{node} {parts.get('slot', lost)}",
            parts.pop("text", ""),
            node=node,
            site=site,
            peer=lost,
            **parts,
        )

    prices: dict[str, Any] = {"slot": "prices/prices.7", "term": 2, "taken_after": 0.9}
    queue: dict[str, Any] = {"slot": "payments/queue.7", "term": 2, "taken_after": 7.4}
    reason = "silent for 0.9 s; unanswered probes: 9 directly, 10 through neighbours"
    dead: dict[str, Any] = {"dead_after": 0.9, "text": reason}
    others = [f"{site}-{each}" for each in STORE if each != "till-2"]
    return (
        event(at("2:14"), "rollout", "signs", "revision 8 failed, all are back at 7"),
        event(at("9:12:03"), "disconnected", "broker", "connection lost"),
        event(at("9:16:11"), "connected", "broker", "republishing all retained messages"),
        *(at_store("dead", each, 0.9, **dead) for each in others),
        at_store("takeover", f"{site}-till-3", 0.9, **prices),
        at_store("served", f"{site}-till-3", 1.6, **prices, served_after=1.6),
        at_store("takeover", f"{site}-till-1", 7.4, **queue),
        at_store("served", f"{site}-till-1", 8.1, **queue, served_after=8.1),
    )
