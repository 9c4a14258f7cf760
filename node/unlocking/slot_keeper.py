"""Keeps the key slots of an unlocked device in step with its unlockers, and rehearses them.

A rehearsal is a real unlock request. It passes if the reply opens the slot.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from edge import sealing
from edge.encryption import labels, reasons, slots, unlockers
from edge.encryption.protocol import Requester, UnlockReply
from edge.encryption.reasons import Reason
from edge.encryption.slots import KeySlot, SlotFile, Unlocker
from edge.errors import StoreError
from edge.model.encryption import EncryptionStatus
from edge.util.async_events import wait_for_event
from node.containers.podman_api import run_in_thread
from node.device import slot_store
from node.encryption import disk_key
from node.lazy_service import OptionalService
from node.unlocking.context import UnlockContext
from node.uplink import hub_slot

RETRY_MIN = 2.0
"""Seconds until a failed rehearsal is repeated. The delay doubles."""
NEIGHBOUR_INTERVAL = 300.0
REHEARSAL_MAX_AGE = 10.0
"""Seconds for which a rehearsal decides whether the device may reboot."""
PROBLEM_KIND = "key-slots"


class SlotKeeper(OptionalService):
    """Runs only on an unlocked device."""

    def __init__(self, context: UnlockContext, clock: Callable[[], float]) -> None:
        device = context.agent.device
        self._context = context
        self._clock = clock
        self._stored = slot_store.load(context.settings.state)
        self._requester = Requester(device.identity.device, device.identity.sign)
        self._working: set[Unlocker] = set()
        self._hub_reply = UnlockReply()
        self._ledger_revision = -1
        self._connection_count = 0
        self._alive: frozenset[str] = frozenset()
        self._hub_due = asyncio.Event()
        self._neighbours_due = asyncio.Event()
        self._hub_lock = asyncio.Lock()
        self._reboot_check = (-REHEARSAL_MAX_AGE, False)
        """When the unlockers were last rehearsed for a reboot, and whether one has passed."""
        self.status = self._build_status()

    def wake(self) -> None:
        context = self._context
        if self._ledger_revision != context.agent.ledger.revision:
            self._update_slots(self._stored)
        if self._connection_count != context.hub.connection_count:  # the address may be new
            self._connection_count = context.hub.connection_count
            self._hub_due.set()
        alive = context.mesh.view.alive_devices
        if alive - self._alive:
            self._neighbours_due.set()
        self._alive = alive

    async def run(self) -> None:
        interval = unlockers.ADDRESS_CHECK_INTERVAL
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_repeat(self._check_hub, self._hub_due, interval))
            due = self._neighbours_due
            tasks.create_task(_repeat(self._rehearse_neighbours, due, NEIGHBOUR_INTERVAL))

    async def find_reboot_blocker(self) -> str:
        """Return why the device would stay locked after a reboot now, or ""."""
        checked_at, can_unlock = self._reboot_check
        if self._clock() >= checked_at + REHEARSAL_MAX_AGE:
            await self._rehearse_neighbours()
            online = self._context.mesh.view.alive_devices
            can_unlock = any(each.device in online for each in self._working)
            if not can_unlock and self._stored.of_kind("hub") and self._context.hub.is_connected:
                await self._check_hub()
                can_unlock = self.status.has_hub
            self._reboot_check = (self._clock(), can_unlock)
        if can_unlock:
            return ""
        hub_problem = self.status.hub_problem or Reason.UNREACHABLE
        cause = reasons.describe_lock(replace(self.status, hub_problem=hub_problem))
        return f"waiting for an unlocker, or the device would stay locked: {cause}"

    @property
    def _labels(self) -> Mapping[str, str]:
        ledger = self._context.agent.ledger
        return ledger.labels_of(ledger.me)

    def _update_slots(self, stored: SlotFile) -> None:
        """Add and remove slots, and repair a damaged copy. A failure is tried again at `wake`."""
        agent = self._context.agent
        ledger = agent.ledger
        if agent.is_wiped:
            return
        try:
            key = disk_key.read(self._context.settings)
            wanted = unlockers.choose_unlockers(ledger, self._labels, stored)
            updated = slots.update_slots(stored, wanted, key, ledger.me)
            slot_store.save(self._context.settings.state, updated)
        except StoreError as error:
            self._ledger_revision = -1
            advice = "do not reboot the device before its disk works again"
            agent.problems.report(PROBLEM_KIND, f"cannot update the key slots: {error}", advice)
            return
        agent.problems.resolve(PROBLEM_KIND)
        self._ledger_revision = ledger.revision
        if updated.of_kind("neighbour") != self._stored.of_kind("neighbour"):
            self._neighbours_due.set()
        if updated.of_kind("hub") != self._stored.of_kind("hub"):
            self._hub_due.set()
        self._stored = updated
        self._working.intersection_update(wanted)
        self._publish_status()

    async def _rehearse_neighbours(self) -> bool:
        """Rehearse the slots of the online neighbours; return whether all have passed."""

        async def rehearse(slot: KeySlot) -> bool:
            pair = self._context.agent.device.identity.seal.pair_key(slot.unlocker.key)
            request = self._requester.request(slot, pair=pair)
            reply = await self._context.ask_neighbour(slot, request)
            return self._record_rehearsal(slot, reply)

        self._update_slots(self._stored)
        online = self._context.mesh.view.alive_devices
        due = (each for each in self._stored.of_kind("neighbour") if each.unlocker.device in online)
        async with asyncio.TaskGroup() as tasks:
            rehearsals = [tasks.create_task(rehearse(each)) for each in due]
        return all(each.result() for each in rehearsals)

    async def _check_hub(self) -> bool:
        """Rehearse the hub's slot, and follow a change of address; return whether it answered."""
        device = self._context.agent.device
        trust = device.ledger.trust
        if not (trust and trust.hubs):
            return False
        pair = device.identity.seal.pair_key(sealing.exchange_of(trust.hubs[0].key))
        async with self._hub_lock:
            slot = next(iter(self._stored.of_kind("hub")), None)
            answer = await self._context.ask_hub(self._requester.request(slot, pair=pair))
            hub, self._hub_reply = answer or (None, UnlockReply(refusal=Reason.UNREACHABLE))
            if slot:
                self._record_rehearsal(slot, self._hub_reply)
            if hub is None:
                return False
            route = await run_in_thread(hub_slot.inspect_route, device, hub, self._hub_reply)
            recorded = unlockers.record_route(self._stored, route, self._labels)
            self._update_slots(recorded)
            is_saved = self._ledger_revision >= 0
            return is_saved and self._hub_reply.refusal != Reason.UNKNOWN_DEVICE

    def _record_rehearsal(self, slot: KeySlot, reply: UnlockReply) -> bool:
        has_passed = self._requester.unwrap(slot, reply) is not None
        if has_passed and slot in self._stored.slots:
            self._working.add(slot.unlocker)
        else:
            self._working.discard(slot.unlocker)
        self._publish_status()
        return has_passed

    def _publish_status(self) -> None:
        if (status := self._build_status()) != self.status:
            self.status = status
            self._context.on_status_change()

    def _build_status(self) -> EncryptionStatus:
        neighbours = sorted(each.name for each in self._working if each.kind == "neighbour")
        return replace(
            self._context.describe_slots(self._stored),
            neighbours=tuple(neighbours),
            has_hub=any(each.kind == "hub" for each in self._working),
            boots_offline=any(labels.boots_offline_with(self._labels, e) for e in neighbours),
            hub_problem=self._stored.hub_problem or self._hub_reply.refusal,
            address=self._hub_reply.address,
        )


async def _repeat(
    check: Callable[[], Awaitable[bool]], due: asyncio.Event, interval: float
) -> None:
    """Run a check when it is due or after ``interval`` seconds, and sooner if it has failed."""
    delay = RETRY_MIN
    while True:
        due.clear()
        has_passed = await check()
        is_due = await wait_for_event(due, interval if has_passed else delay)
        delay = RETRY_MIN if has_passed or is_due else min(2 * delay, interval)
