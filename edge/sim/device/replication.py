"""Performs the orders of the real replication rules on simulated volumes."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random

from msgspec.structs import replace

from edge.errors import EdgeError, TemporaryError
from edge.placement import data_moves
from edge.sim.device.context import DaemonContext
from edge.sim.device.volumes import SimVolumes
from node.containers.stored_volumes import StoredVolume
from node.replication import orders, standbys
from node.replication.coordinator import DataCoordinator
from node.replication.models import Unit, VolumeSpec
from node.replication.orders import Order, OrderResult, SendOrder

DEPLOYMENT, VOLUME, SLOT = "db", "data", "db/db.1"
"""The only volume that a scenario may have, and the replica that writes to it."""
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
    _transfer: SimTransfer | None = None

    @property
    def data(self) -> SimVolumes:
        return self.context.data.devices[self.context.spec.name]

    def stored_volumes(self) -> list[StoredVolume]:
        numbers = range(1, len(self.data.diverged) + 1)
        names = [data_moves.diverged_volume_name(VOLUME, each) for each in numbers]
        names += [] if self.data.volume is None else [VOLUME]
        return [StoredVolume(DEPLOYMENT, each) for each in names]

    def start(self, unit: Unit, order: Order) -> None:
        if isinstance(order, SendOrder):
            self._after_step(partial(self._offer, unit, order, ADMISSION_ATTEMPTS))
        elif isinstance(order, orders.ReceiveOrder):
            assert isinstance(order.connection, SimTransfer)  # noqa: S101 - from `_offer`
            self._transfer = order.connection
        else:
            self._after_step(lambda: self.finish(unit, self._maintain(order)))

    def cancel(self, unit: Unit) -> None:  # noqa: ARG002 - there is only one
        if self._transfer is not None:
            self._transfer.is_cancelled = True

    def _after_step(self, action: Callable[[], None]) -> None:
        self.later(self.rng.uniform(*STEP_SECONDS), action)

    def finish(self, unit: Unit, result: OrderResult) -> None:
        """Report a result later, so that the daemon can die between the effect and the report."""

        def report() -> None:
            self._transfer = None
            self.coordinator.finish(unit, result)
            self.wake()

        self._after_step(report)

    def _maintain(self, order: Order) -> OrderResult:
        data = self.data
        is_running = any(each.slot == SLOT for each in self.context.containers.running.values())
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
        if self.data.volume is None and order.offer.mode == "snapshot":
            self.finish(unit, OrderResult(problem=standbys.NO_VOLUMES))
            return
        receiver = self.context.connect(order.peer)
        if receiver is None:
            self.finish(unit, BROKEN)
            return
        snapshot = replace(order.offer.snapshot, volumes=(VolumeSpec(name=VOLUME),))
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
            self._transfer = transfer
            kernel = self.context.kernel
            rows, delay = self.data.volume or (), self.rng.uniform(*STEP_SECONDS)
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
            self.context.data.commit(receiver.context.spec.name, offer.snapshot, rows, taken_at)
        copied = OrderResult(
            snapshot=receiver.data.snapshot,
            taken_at=receiver.local_time(taken_at) if is_commit else None,
        )
        receiver.finish(unit, copied)
        is_lost = self.rng.random() < self.context.loss() / 4
        sent = OrderResult(snapshot=offer.snapshot, taken_at=self.local_time(taken_at))
        self.finish(unit, BROKEN if is_lost else sent)
