"""Asks every neighbour that has a slot, and the hub, until one of them unlocks the device."""

import asyncio

from msgspec.structs import replace

from edge.encryption import reasons
from edge.encryption.protocol import Requester, UnlockReply, UnlockRequest
from edge.encryption.reasons import Reason
from edge.encryption.slots import KeySlot
from edge.errors import EdgeError
from edge.model.sickness import Cause
from edge.util.async_events import wait_for_event
from node.device import slot_store
from node.encryption import disk_key
from node.lazy_service import OptionalService
from node.unlocking.context import UnlockContext

RETRY_MIN = 0.5
"""Seconds until the first retry. The delay grows slowly, because a whole site may be booting."""
RETRY_FACTOR = 1.25
NEIGHBOUR_RETRY_MAX = 3.0
HUB_RETRY_MAX = 120.0
"""Spares a metered uplink. A new connection to the broker ends the wait."""


class UnlockService(OptionalService):
    """Runs only on a locked device. The daemon restarts once the kernel has the key."""

    def __init__(self, context: UnlockContext) -> None:
        device = context.agent.device
        self._context = context
        self._stored = slot_store.load(context.settings.state)
        self._requester = Requester(device.identity.device, device.identity.sign)
        self._is_unlocked = False
        self._connection_count = 0
        self._hub_due = asyncio.Event()
        self.status = context.describe_slots(self._stored)
        self._set_hub_result(UnlockReply(refusal=Reason.UNREACHABLE))

    def wake(self) -> None:
        if self._connection_count != self._context.hub.connection_count:
            self._connection_count = self._context.hub.connection_count
            self._hub_due.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_asking_hub())
            for slot in self._stored.of_kind("neighbour"):
                tasks.create_task(self._keep_asking_neighbour(slot))

    def operator_requests(self) -> tuple[UnlockRequest, ...]:
        """Return a request for each operator's slot, for `edgectl node unlock`."""
        return tuple(map(self._requester.request, self._stored.of_kind("operator")))

    def accept_reply(self, reply: UnlockReply, by: str) -> bool:
        """Unlock the device if a reply opens one of its slots; ``by`` names the unlocker.

        Raises `StoreError` or `TrustError` if the kernel does not take the key.
        """
        keys = (self._requester.unwrap(each, reply) for each in self._stored.slots)
        key = next(filter(None, keys), None)
        if key and not self._is_unlocked:
            disk_key.unlock(self._context.settings, key)
            self._is_unlocked = True
            agent = self._context.agent
            agent.emit_event("unlocked", agent.device.name, f"unlocked by {by}")
        return key is not None

    async def _keep_asking_neighbour(self, slot: KeySlot) -> None:
        request = self._requester.request(slot)
        delay = RETRY_MIN
        while not self._is_unlocked:
            self._try_reply(await self._context.ask_neighbour(slot, request), slot.unlocker.name)
            await asyncio.sleep(delay)
            delay = min(RETRY_FACTOR * delay, NEIGHBOUR_RETRY_MAX)

    async def _keep_asking_hub(self) -> None:
        """Ask even without a slot, so that the hub can tell an operator where the device is."""
        requests = [self._requester.request(e) for e in self._stored.of_kind("hub") or (None,)]
        delay = RETRY_MIN
        while not self._is_unlocked:
            self._hub_due.clear()
            for request in requests:
                answer = await self._context.ask_hub(request)
                reply = answer[1] if answer else UnlockReply(refusal=Reason.UNREACHABLE)
                self._try_reply(reply, "the hub")
                self._set_hub_result(reply)
            if await wait_for_event(self._hub_due, delay):
                delay = RETRY_MIN
            delay = min(RETRY_FACTOR * delay, HUB_RETRY_MAX)

    def _try_reply(self, reply: UnlockReply, by: str) -> None:
        try:
            self.accept_reply(reply, by)
        except EdgeError as error:
            advice = "see `edgectl logs --system`"
            self._context.agent.problems.report("unlock", str(error), advice)

    def _set_hub_result(self, reply: UnlockReply) -> None:
        problem = reply.refusal
        if not self._stored.of_kind("hub") and problem != Reason.REVOKED:
            problem = self._stored.hub_problem if self._stored.slots else Reason.NO_SLOTS
        status = replace(
            self.status,
            neighbours=tuple(each.unlocker.name for each in self._stored.of_kind("neighbour")),
            hub_problem=problem,
            address=reply.address,
        )
        if status != self.status:
            self.status = status
            self._context.on_status_change()
        self._context.agent.sickness.explain(Cause.LOCKED, reasons.describe_lock(status))
