"""Performs the orders of the real replication rules on simulated volumes."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random

from msgspec.structs import replace

from edge.errors import EdgeError, TemporaryError
from edge.sim.device.context import DaemonContext
from edge.sim.device.volumes import SimCopy
from node.containers.stored_volumes import StoredVolume
from node.replication import orders, standbys
from node.replication.coordinator import DataCoordinator
from node.replication.models import Unit, VolumeSpec
from node.replication.orders import Order, OrderResult, SendOrder

STEP_SECONDS = (0.01, 0.6)
"""Range of seconds for each step of an order."""
ADMISSION_ATTEMPTS = 6
BROKEN = OrderResult(problem="the connection was closed", is_remote=True)


@dataclass(slots=True, kw_only=True)
class SimTransfer:
    """A sync that the receiver has accepted."""

    sender: "SimDriver"
    receiver: "SimDriver"
    order: SendOrder
    is_cancelled: bool = False


@dataclass(slots=True, kw_only=True)
class SimDriver:
    """One daemon's driver. Its orders take time, and end with the daemon at any step."""

    context: DaemonContext
    rng: Random
    later: Callable[[float, Callable[[], None]], None]
    """Runs an action after so many seconds, if the daemon is still alive."""
    wake: Callable[[], None]
    is_alive: Callable[[], bool]
    on_volumes_changed: Callable[[], None]
    coordinator: DataCoordinator = field(init=False)
    _transfers: dict[str, SimTransfer] = field(default_factory=dict)
    """The sync in progress for each unit ID."""

    def stored_volumes(self) -> list[StoredVolume]:
        return self.context.storage.listing()

    def start(self, unit: Unit, order: Order) -> None:
        if isinstance(order, SendOrder):
            self._after_step(partial(self._offer, unit, order, ADMISSION_ATTEMPTS))
        elif isinstance(order, orders.ReceiveOrder):
            assert isinstance(order.connection, SimTransfer)  # noqa: S101 - from `_offer`
            self._transfers[unit.id] = order.connection
        else:
            self._after_step(partial(self._perform, unit, order))

    def cancel(self, unit: Unit) -> None:
        if transfer := self._transfers.get(unit.id):
            transfer.is_cancelled = True

    def _after_step(self, action: Callable[[], None]) -> None:
        self.later(self.rng.uniform(*STEP_SECONDS), action)

    def finish(self, unit: Unit, result: OrderResult) -> None:
        """Report a result later, so that the daemon can die between the effect and the report."""

        def report() -> None:
            self._transfers.pop(unit.id, None)
            self.coordinator.finish(unit, result)
            self.wake()

        self._after_step(report)

    def _perform(self, unit: Unit, order: Order) -> None:
        self.finish(unit, self._maintain(unit, order))
        self.context.oracle.audit(self.context.spec.name, type(order).__name__)
        if isinstance(order, orders.RoleOrder):
            self.on_volumes_changed()

    def _maintain(self, unit: Unit, order: Order) -> OrderResult:
        storage = self.context.storage
        now = self.context.kernel.now
        if isinstance(order, orders.PromoteOrder | orders.DemoteOrder | orders.DiscardOrder):
            specs = order.snapshot.volumes if order.snapshot else ()
            names = {*unit.volumes, *(each.name for each in specs)}
            if not self.context.containers.remove_volume_users(unit.deployment, names):
                return OrderResult(problem="a container is using the volume")
        match order:
            case orders.InspectOrder():
                return self._inspect(unit)
            case orders.PromoteOrder():
                storage.promote(unit, order.snapshot, now)
            case orders.DemoteOrder():
                storage.demote(unit, order.snapshot, now)
            case orders.DiscardOrder():
                storage.discard(unit, order.snapshot)
            case orders.DivergeOrder():
                storage.diverge_copy(unit, order.snapshot, now)
            case orders.DeleteOrder():
                storage.copies.pop(unit.key, None)
            case _:
                raise AssertionError(order)
        return OrderResult()

    def _inspect(self, unit: Unit) -> OrderResult:
        copy = self.context.storage.copies.get(unit.key, SimCopy())
        is_dated = copy.snapshot is not None and not copy.snapshot.is_damaged
        taken_at = self.local_time(copy.taken_at) if is_dated else None
        return OrderResult(snapshot=copy.snapshot, taken_at=taken_at)

    def local_time(self, simulated: float) -> float:
        return simulated - self.context.booted_at

    def _offer(self, unit: Unit, order: SendOrder, attempts: int) -> None:
        local = self.context.storage.find_volumes(unit.deployment, unit.volumes)
        created = {name: volume.identity for name, volume in local.items()}
        if created != order.created:
            self.coordinator.finish(unit, OrderResult(created=created))
            self.wake()
            return
        if not local and order.offer.mode == "snapshot":
            self.finish(unit, OrderResult(problem=standbys.NO_VOLUMES))
            return
        receiver = self.context.connect(order.peer)
        if receiver is None:
            self.finish(unit, BROKEN)
            return
        volumes = tuple(VolumeSpec(name=each) for each in local)
        snapshot = replace(order.offer.snapshot, volumes=volumes)
        order = replace(order, offer=replace(order.offer, snapshot=snapshot))
        transfer = SimTransfer(sender=self, receiver=receiver, order=order)
        try:
            receiver.coordinator.accept(self.context.spec.id, order.offer, transfer)
        except EdgeError as error:
            if isinstance(error, TemporaryError) and attempts:
                self._after_step(partial(self._offer, unit, order, attempts - 1))
            else:
                refused = replace(BROKEN, is_refused=not isinstance(error, TemporaryError))
                self.finish(unit, replace(refused, problem=str(error)))
        else:
            self._transfers[unit.id] = transfer
            kernel = self.context.kernel
            files = {name: volume.files for name, volume in local.items()}
            copy = SimCopy(files=files, snapshot=snapshot, taken_at=kernel.now)
            delay = self.rng.uniform(*STEP_SECONDS)
            kernel.after(delay, partial(self._complete, unit, transfer, copy))
        receiver.wake()

    def _complete(self, unit: Unit, transfer: SimTransfer, copy: SimCopy) -> None:
        """Commit a sync if both ends are still there. The acknowledgement may be lost."""
        receiver, offer = transfer.receiver, transfer.order.offer
        is_connected = self.is_alive() and self.context.connect(transfer.order.peer) is receiver
        if transfer.is_cancelled or not is_connected or receiver.context.disk.is_full:
            self.finish(unit, BROKEN)
            receiver.finish(unit, BROKEN)
            return
        receiver.finish(unit, receiver.receive(unit, offer, copy))
        if self.rng.random() < self.context.loss() / 4:
            self.finish(unit, BROKEN)
            return
        if offer.mode == "final":
            self.context.storage.copies.pop(unit.key, None)
            self.context.oracle.audit(self.context.spec.name, "a final sync")
        taken_at = self.local_time(copy.taken_at)
        self.finish(unit, OrderResult(snapshot=offer.snapshot, taken_at=taken_at))

    def receive(self, unit: Unit, offer: orders.SyncOffer, copy: SimCopy) -> OrderResult:
        """Store the data of a sync that has arrived in full."""
        copies = self.context.storage.copies
        before = copies.get(unit.key, SimCopy())
        if offer.mode == "precopy":
            return OrderResult(snapshot=before.snapshot)
        copies[unit.key] = copy
        self.context.oracle.audit_sync(self.context.spec.name, before.files, copy.files)
        return OrderResult(snapshot=copy.snapshot, taken_at=self.local_time(copy.taken_at))
