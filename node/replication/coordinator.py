"""Runs every unit's state machine within the failover loop: decide, save, and only then act."""

from collections.abc import Callable, Collection
from random import Random
from typing import Protocol

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import ConfigError, StoreError, TemporaryError
from edge.model import ReplicaStatus
from edge.model.replication import DataStatus
from edge.names import Slot
from edge.placement import Load
from edge.remote.bodies import PromoteVolumeRequest
from node.containers.stored_volumes import StoredVolume
from node.desired.decide import DataDecision
from node.failover import takeover_order
from node.failover.loop import FailoverLoop
from node.failover.models import FailoverInput
from node.replication import admission, records, takeover, units
from node.replication.inputs import MoveRequest, RecordChange, UnitDecision, UnitInput
from node.replication.machine import CANNOT_SAVE, UnitMachine
from node.replication.models import Unit
from node.replication.observation import SiteObservation
from node.replication.orders import (
    DeleteOrder,
    Driver,
    InspectOrder,
    Order,
    OrderResult,
    ReceiveOrder,
    SyncOffer,
)
from node.replication.records import UnitRecord
from node.replication.standby import DAMAGED, StandbyRules
from node.replication.units import UnitSpec

MAX_CHANGES_PER_STEP = 8
MOVE_POLL_INTERVAL, POLL_INTERVAL = 0.1, 1.0
NOT_OBSERVED = "checking its data"


class VolumeDriver(Driver, Protocol):
    """A driver that also knows Podman's volumes."""

    def stored_volumes(self) -> Collection[StoredVolume] | None:
        """Return the last listing of the volumes, and refresh it if it may be out of date."""


class DataCoordinator(Struct, kw_only=True):
    """Connects the units' state machines to the disk, the mesh, the driver and failover."""

    loop: FailoverLoop
    driver: VolumeDriver
    rng: Random
    has_hub: Callable[[], bool]
    report_every: float
    """Seconds between reports that only update the age of copies."""
    decision: DataDecision = field(default_factory=DataDecision)
    wake_at: float | None = None
    stuck: frozenset[Slot] = frozenset()
    """This device's replicas that no neighbour will take, because their data is not moving."""
    machines: dict[str, UnitMachine] = field(default_factory=dict)
    records: dict[str, UnitRecord] = field(default_factory=dict)
    inputs: dict[str, UnitInput] = field(default_factory=dict)
    """The last input of each unit, by its ID."""
    _site: SiteObservation | None = None
    _announced: dict[str, bytes] = field(default_factory=dict)
    _reported: tuple[object, float] = ((), 0.0)

    def __post_init__(self) -> None:
        try:
            content = self.loop.store.read_replication() or b"[]"
            stored = msgspec.json.decode(content, type=list[UnitRecord])
        except (StoreError, msgspec.MsgspecError, UnicodeError) as error:
            # The neighbours' notices still keep this device from starting with old data.
            self.loop.agent.emit_event("damaged", "replication.json", str(error))
            stored = []
        self.records = {each.unit.id: each for each in stored}

    def step(self, failover: FailoverInput, now: float) -> FailoverInput:
        """Decide about all units, and return the failover input that follows from that."""
        loop = self.loop
        self._site = site = SiteObservation(
            agent=loop.agent,
            failover=failover,
            now=now,
            uptime=now - loop.failover.started_at,
            has_hub=self.has_hub(),
            stored=self.driver.stored_volumes(),
        )
        specs, requests, offered = self._find_units(site)
        for name in self.machines.keys() - specs.keys():
            if self.machines[name].order is None:
                del self.machines[name], self.inputs[name]
        for name, spec in sorted(specs.items()):
            self._step_unit(site, spec, requests.get(name))
        self._announce()
        self._decide(specs)
        self._request_report(now)
        return self._constrain(site, specs, offered)

    def finish(self, unit: Unit, result: OrderResult) -> None:
        """Record the end of a unit's order."""
        inputs = replace(self.inputs[unit.id], now=self.loop.clock())
        machine, copy = self.machines[unit.id], result.snapshot
        if copy and copy.is_damaged and copy != machine.standby.copy:
            self._emit_event(unit, f"the copy {DAMAGED}")
        machine.finish(inputs, result)
        for note in result.notes:
            self._emit_event(unit, note)
        self.loop.wakeup.set()

    def accept(self, sender: str, offer: SyncOffer, connection: object) -> None:
        """Start receiving a sync, or raise to refuse it: `TemporaryError` if only for now."""
        site, unit = self._site, offer.snapshot.unit
        if site is None or site.stored is None or not site.agent.observed.is_complete:
            raise TemporaryError("is still starting")
        spec = units.describe_unit(unit, site.agent.ledger.deployments)
        inputs = self._refresh_input(site, spec, None)
        if problem := admission.offer_problem(spec, offer.snapshot) or self._sender_problem(
            site, spec, inputs, sender
        ):
            raise TemporaryError(problem)  # the documents may be on their way
        if problem := self._capacity_problem(site, spec, inputs, offer):
            raise ConfigError(problem)
        machine = self.machines[unit.id]
        if isinstance(machine.order, ReceiveOrder):
            self.driver.cancel(unit)  # its sender has given up
        change = machine.admit(inputs, sender, offer)
        self.loop.wakeup.set()
        if isinstance(change, str):
            raise TemporaryError(change)
        if not self._save(inputs, change):
            raise ConfigError(CANNOT_SAVE)
        if inputs.record is None or self.records[unit.id].role != "copy":
            raise TemporaryError("is preparing its copy")
        self.inputs[unit.id] = replace(inputs, record=self.records[unit.id])
        self._start(machine, unit, ReceiveOrder(offer, connection))

    def inspect_copy(self, deployment: str, volume: str) -> UnitMachine | None:
        """Check the files of a copy whose original is lost; return its machine, if there is one."""
        inputs = self.find_unit(deployment, volume)
        if inputs is None or inputs.record is None or inputs.record.role != "copy":
            return None
        machine = self.machines[inputs.unit.id]
        if machine.standby.lost_at is None:
            return None
        if machine.order is None:
            self._start(machine, inputs.unit, InspectOrder())
        return machine

    def promote(self, request: PromoteVolumeRequest) -> str:
        """Make this device's version of a volume the original; raise `ConfigError` if it cannot."""
        deployment, volume = request.deployment, request.volume
        inputs = self.find_unit(deployment, volume) or self._find_stopped_unit(request)
        if inputs is None:
            problem = f"cannot promote {deployment}/{volume}"
            raise ConfigError(f"{problem}: no replicated workload at this site uses it now")
        change = self.machines[inputs.unit.id].promote(inputs, request)
        if not self._save(inputs, change):
            raise ConfigError(
                f"cannot promote {inputs.volume_name}: the device cannot save its state"
            )
        self.loop.wakeup.set()
        return change.event

    def delete_copy(self, deployment: str, volume: str) -> bool:
        """Begin to delete the copy that contains a volume; return False if there is none."""
        inputs = self.find_unit(deployment, volume)
        if inputs is None or inputs.record is None or inputs.record.role != "copy":
            return False
        if inputs.record.has_moved or self.machines[inputs.unit.id].order is not None:
            raise ConfigError(
                f"cannot remove {inputs.volume_name}: the copy is in use; try again shortly"
            )
        self._start(self.machines[inputs.unit.id], inputs.unit, DeleteOrder())
        return True

    def find_unit(self, deployment: str, volume: str) -> UnitInput | None:
        """Return the current input of the unit that has a volume."""
        for name, inputs in self.inputs.items():
            copy = self.machines[name].standby.copy
            names = (*inputs.unit.volumes, *(each.name for each in (copy.volumes if copy else ())))
            if inputs.unit.deployment == deployment and volume in names:
                return replace(inputs, record=self.records.get(name), new_epoch=self._new_epoch())
        return None

    def _find_stopped_unit(self, request: PromoteVolumeRequest) -> UnitInput | None:
        if (site := self._site) is None or site.stored is None:
            return None
        for spec in units.replicated_units(site.agent.ledger.deployments, request.slots):
            if spec.unit.deployment == request.deployment and request.volume in spec.unit.volumes:
                return self._refresh_input(site, spec, None)
        return None

    def statuses(self) -> tuple[DataStatus, ...]:
        """Return the units' entries for the status report."""
        now = self.loop.clock()
        units_now = (
            (self.machines[k], replace(v, now=now)) for k, v in sorted(self.inputs.items())
        )
        return tuple(filter(None, (machine.status(inputs) for machine, inputs in units_now)))

    def annotate(self, statuses: tuple[ReplicaStatus, ...]) -> tuple[ReplicaStatus, ...]:
        """Add to each replica's status why its data is behind or has not moved."""
        notes = {slot: each.note for each in self.statuses() for slot in each.slots}
        return tuple(replace(e, reason=e.reason or notes.get(e.slot, "")) for e in statuses)

    def _find_units(
        self, site: SiteObservation
    ) -> tuple[dict[str, UnitSpec], dict[str, MoveRequest], frozenset[Slot]]:
        """Return the units, their move requests, and the drained replicas that have no data."""
        agent, ledger = site.agent, site.agent.ledger
        deployments, node = ledger.deployments, ledger.nodes.get(ledger.me)
        specs = {k: units.describe_unit(v.unit, deployments) for k, v in self.records.items()}
        slots = (*site.failover.planned, *agent.assigned)
        replicated = {each.unit.id: each for each in units.replicated_units(deployments, slots)}
        requests: dict[str, MoveRequest] = {}
        offered: set[str] = set()
        anonymous = site.anonymous_volume_users()
        for local in units.local_units(deployments, agent.assigned):
            name = local.unit.id
            spec, deployment = replicated.get(name, local), deployments[local.unit.deployment]
            request = units.find_move_request(spec, deployment, node, agent.assigned, ledger.names)
            is_leaving = self.loop.is_leaving and ledger.me not in site.failover.in_downtime
            if (
                not (request and request.is_due)
                and is_leaving
                and spec.settings
                and spec.anchors[0] in site.failover.movable
            ):
                request = MoveRequest(number=0)
            if request is None:
                continue
            if units.has_data(spec, anonymous):
                specs[name], requests[name] = spec, request
            elif site.stored is not None and node and units.is_drained_with_data(spec, node):
                offered.update(spec.unit.slots)
        return specs | replicated, requests, frozenset(map(Slot, offered))

    def _refresh_input(
        self, site: SiteObservation, spec: UnitSpec, request: MoveRequest | None
    ) -> UnitInput:
        name = spec.unit.id
        self.machines.setdefault(name, UnitMachine(standby=StandbyRules(lost_at=site.now)))
        inputs = site.unit_input(spec, self.records.get(name), self._owner(site, spec))
        self.inputs[name] = replace(inputs, request=request, new_epoch=self._new_epoch())
        return self.inputs[name]

    def _owner(self, site: SiteObservation, spec: UnitSpec) -> str:
        slot = Slot(spec.anchors[0])
        owner = self.loop.failover.ownership.owner_device_id(slot)
        return owner or site.failover.planned.get(slot, ("", 0))[0]

    def _new_epoch(self) -> int:
        return self.rng.getrandbits(63)

    def _step_unit(
        self, site: SiteObservation, spec: UnitSpec, request: MoveRequest | None
    ) -> None:
        inputs, name = self._refresh_input(site, spec, request), spec.unit.id
        machine = self.machines[name]
        if not site.agent.observed.is_complete:
            machine.decision = UnitDecision(wait=NOT_OBSERVED)
            return
        for _ in range(MAX_CHANGES_PER_STEP):
            result = machine.step(inputs)
            if isinstance(result, UnitDecision):
                machine.decision = result
                break
            if not self._save(inputs, result):
                if self._is_stored_unchanged():
                    machine.abandon_move(inputs)
                wait = (
                    ""
                    if inputs.record and inputs.record.role == "primary"
                    else "cannot save the state of its data"
                )
                machine.decision = replace(
                    machine.decision, order=None, wait=machine.decision.wait or wait
                )
                break
            machine.decision = UnitDecision(wait=NOT_OBSERVED)
            inputs = self.inputs[name] = replace(inputs, record=result.record)
        if machine.order is None and machine.decision.order is not None:
            self._start(machine, spec.unit, machine.decision.order)
        elif not machine.is_order_wanted(inputs):
            self.driver.cancel(spec.unit)

    def _start(self, machine: UnitMachine, unit: Unit, order: Order) -> None:
        machine.order = order
        self.driver.start(unit, order)

    def _save(self, inputs: UnitInput, change: RecordChange) -> bool:
        """Save a unit's record and log the change; return False if the disk refuses."""
        unit, agent = inputs.unit, self.loop.agent
        new = {k: v for k, v in self.records.items() if k != unit.id}
        new |= {unit.id: change.record} if change.record else {}
        try:
            if new != self.records:
                self.loop.store.write_replication(_encode_records(new.values()))
        except StoreError as error:
            agent.emit_event("failed", "store", str(error))
            return False
        self.records = new
        if change.event:
            cause = "" if change.lag is None else f"lag {change.lag:.1f}"
            self._emit_event(unit, change.event, cause)
        return True

    def _is_stored_unchanged(self) -> bool:
        """Return whether a failed write has left the old records. It may fail after its rename."""
        try:
            return self.loop.store.read_replication() == _encode_records(self.records.values())
        except StoreError:
            return False

    def _emit_event(self, unit: Unit, text: str, cause: str = "") -> None:
        agent = self.loop.agent
        service = units.describe_unit(unit, agent.ledger.deployments).anchors[0]
        agent.emit_event("replication", service, text, cause=cause)

    def _sender_problem(
        self, site: SiteObservation, spec: UnitSpec, inputs: UnitInput, sender: str
    ) -> str:
        """Only the replicas' device may send, or the one that had the data before.

        Stopped replicas have no device, so the one that announces the original may send.
        """
        owner = self._owner(site, spec) or (inputs.primary.device if inputs.primary else "")
        is_known = sender in {owner, inputs.record.peer if inputs.record else ""}
        is_awaited = inputs.local.is_assigned and admission.may_have_data(
            site.agent.ledger, spec, sender
        )
        return "" if is_known or is_awaited else "has not learned yet where the workload runs"

    def _capacity_problem(
        self, site: SiteObservation, spec: UnitSpec, inputs: UnitInput, offer: SyncOffer
    ) -> str:
        agent, failover = site.agent, site.failover
        if problem := admission.volume_conflict(spec, agent.replicas()):
            return problem
        is_return = bool(offer.return_reason)
        if inputs.local.is_assigned or is_return:
            return ""
        if offer.mode == "snapshot" and (
            problem := admission.diverged_limit(spec, site.stored or (), inputs.name(inputs.me))
        ):
            return problem
        node = failover.nodes.get(inputs.me)
        if (
            node is None
            or self.loop.is_leaving
            or (offer.mode != "snapshot" and inputs.me in failover.in_downtime)
        ):
            return "is shutting down or not in the site's plan"
        owners = {k: v.device for k, v in self.loop.failover.ownership.owners.items()}
        load = takeover_order.loads_by_device(owners, failover.movable).get(inputs.me)
        sealed = frozenset(agent.device.secret_versions())
        return admission.fit_problem(spec.workloads, replace(node, sealed=sealed), load or Load())

    def _announce(self) -> None:
        notices = ((v.unit.key, self.machines[k].notice(v)) for k, v in self.inputs.items())
        bodies = {records.NOTICE_KEY_PREFIX + k: msgspec.msgpack.encode(v) for k, v in notices if v}
        for key in sorted(self._announced.keys() - bodies.keys()):
            self.loop.mesh.withdraw(key)
        for key, body in sorted(bodies.items()):
            if body != self._announced.get(key):
                self.loop.mesh.announce(key, body)
        self._announced = bodies

    def _decide(self, specs: dict[str, UnitSpec]) -> None:
        """Combine the units' decisions for the reconciler, and find the next time to decide."""
        pairs = [(s, self.machines[k].decision) for k, e in specs.items() for s in e.unit.slots]
        copies = (
            self.inputs[k] for k, e in self.records.items() if e.role == "copy" and k in specs
        )
        self.decision = DataDecision(
            checked=frozenset(self.loop.agent.assigned),
            waits={slot: each.wait for slot, each in pairs if each.wait},
            stops={slot: each.stop for slot, each in pairs if each.stop},
            handed_over=frozenset(slot for slot, each in pairs if each.hand_to),
            standby=frozenset(slot for e in copies if e.exists for slot in e.unit.slots),
            stored=frozenset(slot for e in self.records.values() for slot in e.unit.slots),
        )
        now, times = self.loop.clock(), []
        for machine in (self.machines[name] for name in specs):
            decision, is_idle = machine.decision, machine.order is None
            if is_idle and decision.move in {"copying", "stopping"}:
                times.append(now + MOVE_POLL_INTERVAL)
            elif decision.is_timed:
                times.append(now + POLL_INTERVAL)
            elif is_idle and decision.wake_at is not None:
                times.append(max(decision.wake_at, now + MOVE_POLL_INTERVAL))
        self.wake_at = min(times, default=None)

    def _constrain(
        self, site: SiteObservation, specs: dict[str, UnitSpec], offered: frozenset[Slot]
    ) -> FailoverInput:
        """Keep the failover rules from moving replicas away from their data."""
        held: set[Slot] = set()
        stuck: set[Slot] = set()
        released: set[Slot] = set()
        received: set[Slot] = set()
        holders: dict[Slot, tuple[str, ...]] = {}
        for name, spec in specs.items():
            machine, inputs = self.machines[name], self.inputs[name]
            slots, owner = [Slot(each) for each in spec.unit.slots], self._owner(site, spec)
            received.update(slots if machine.has_received(inputs) else ())
            if machine.decision.hand_to:
                released.update(slots)
            elif owner == inputs.me and machine.primary and (spec.settings or inputs.request):
                held.update(slots)
                stuck.update(() if machine.primary.move else slots)
            elif owner != inputs.me and spec.settings:
                takeover_at = machine.standby.takeover_at(inputs)
                order = takeover.takeover_candidates(
                    inputs, machine.notice(inputs), owner, takeover_at
                )
                held.update(slots if order is None else ())
                holders |= dict.fromkeys(slots, order or ())
        self.stuck, failover = frozenset(stuck), site.failover
        return replace(
            failover,
            held=failover.held | held,
            offered=failover.offered | offered,
            released=frozenset(released),
            received=frozenset(received),
            copy_holders=holders,
        )

    def _request_report(self, now: float) -> None:
        statuses = self.statuses()
        essence = [
            replace(each, copies=tuple(replace(e, age=e.age and 1.0) for e in each.copies))
            for each in statuses
        ]
        is_due = (
            any(each.copies for each in statuses) and now >= self._reported[1] + self.report_every
        )
        if is_due or essence != self._reported[0]:
            self._reported = (essence, now)
            self.loop.request_report()


def _encode_records(unit_records: Collection[UnitRecord]) -> bytes:
    return msgspec.json.encode([*unit_records]) if unit_records else b""
