"""Performs the orders of the real replication rules on simulated volumes."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random

from msgspec.structs import replace

from edge.errors import EdgeError, TemporaryError
from edge.placement import data_moves
from edge.sim.device.context import DaemonContext
from edge.sim.device.volumes import DataMonitor, SimVolumes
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
    coordinator: DataCoordinator = field(init=False)
    _transfers: dict[str, SimTransfer] = field(default_factory=dict)
    """The sync in progress for each unit ID."""

    def _monitor(self, unit: Unit) -> DataMonitor:
        empty = DataMonitor(kernel=self.context.kernel, unit=unit)
        return self.context.data.setdefault(unit.id, empty)

    def volumes(self, unit: Unit) -> SimVolumes:
        return self._monitor(unit).devices[self.context.spec.name]

    def stored_volumes(self) -> list[StoredVolume]:
        stored = []
        for monitor in self.context.data.values():
            unit, data = monitor.unit, monitor.devices[self.context.spec.name]
            numbers = range(1, len(data.diverged) + 1)
            names = [data_moves.diverged_volume_name(e, n) for e in unit.volumes for n in numbers]
            names += [] if data.volume is None else unit.volumes
            stored += [StoredVolume(unit.deployment, each) for each in names]
        return stored

    def start(self, unit: Unit, order: Order) -> None:
        if isinstance(order, SendOrder):
            self._after_step(partial(self._offer, unit, order, ADMISSION_ATTEMPTS))
        elif isinstance(order, orders.ReceiveOrder):
            assert isinstance(order.connection, SimTransfer)  # noqa: S101 - from `_offer`
            self._transfers[unit.id] = order.connection
        else:
            self._after_step(lambda: self.finish(unit, self._maintain(unit, order)))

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

    def _maintain(self, unit: Unit, order: Order) -> OrderResult:
        data, writers = self.volumes(unit), self._monitor(unit).writers
        is_running = any(each.slot in writers for each in self.context.containers.running.values())
        if isinstance(order, orders.InspectOrder):
            is_damaged = data.snapshot is not None and data.snapshot.is_damaged
            taken_at = None if is_damaged else self.local_time(data.taken_at)
            return OrderResult(snapshot=data.snapshot, taken_at=taken_at)
        if is_running and isinstance(order, orders.PromoteOrder | orders.DemoteOrder):
            return OrderResult(problem="a container is using the volume")
        if isinstance(order, orders.PromoteOrder) and data.copy is not None:
            data.diverged += [data.volume] if data.volume else []
            data.volume = data.copy
        elif isinstance(order, orders.DiscardOrder):
            data.volume = None
        elif isinstance(order, orders.DivergeOrder):
            data.diverged += [data.copy] if data.copy else []
        elif isinstance(order, orders.DemoteOrder) and order.snapshot is None:
            data.diverged += [data.volume] if data.volume else []
            data.volume = None
        elif isinstance(order, orders.DemoteOrder):
            data.copy = data.copy if data.volume is None else data.volume
            data.volume, data.snapshot, data.taken_at = None, order.snapshot, 0.0
            return OrderResult()
        data.copy = data.snapshot = None
        return OrderResult()

    def local_time(self, simulated: float) -> float:
        return simulated - self.context.booted_at

    def _offer(self, unit: Unit, order: SendOrder, attempts: int) -> None:
        if self.volumes(unit).volume is None and order.offer.mode == "snapshot":
            self.finish(unit, OrderResult(problem=standbys.NO_VOLUMES))
            return
        receiver = self.context.connect(order.peer)
        if receiver is None:
            self.finish(unit, BROKEN)
            return
        volumes = tuple(VolumeSpec(name=each) for each in unit.volumes)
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
            rows, delay = self.volumes(unit).volume or (), self.rng.uniform(*STEP_SECONDS)
            kernel.after(delay, partial(self._complete, unit, transfer, rows, kernel.now))
        receiver.wake()

    def _complete(
        self, unit: Unit, transfer: SimTransfer, rows: tuple[int, ...], taken_at: float
    ) -> None:
        """Commit a sync if both ends are still there. The acknowledgement may be lost."""
        receiver, offer = transfer.receiver, transfer.order.offer
        is_connected = self.is_alive() and self.context.connect(transfer.order.peer) is receiver
        if transfer.is_cancelled or not is_connected or receiver.context.disk.is_full:
            self.finish(unit, BROKEN)
            receiver.finish(unit, BROKEN)
            return
        is_commit = offer.mode != "precopy"
        if is_commit:
            self._monitor(unit).commit(receiver.context.spec.name, offer.snapshot, rows, taken_at)
        copied = OrderResult(
            snapshot=receiver.volumes(unit).snapshot,
            taken_at=receiver.local_time(taken_at) if is_commit else None,
        )
        receiver.finish(unit, copied)
        is_lost = self.rng.random() < self.context.loss() / 4
        sent = OrderResult(snapshot=offer.snapshot, taken_at=self.local_time(taken_at))
        self.finish(unit, BROKEN if is_lost else sent)
