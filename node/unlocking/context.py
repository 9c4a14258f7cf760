"""What a locked and an unlocked device both need to reach their unlockers."""

from collections.abc import Callable

from msgspec import Struct

from edge import sealing
from edge.encryption.protocol import UnlockReply, UnlockRequest
from edge.encryption.slots import KeySlot, SlotFile
from edge.model.encryption import EncryptionStatus
from netmesh.mesh import Mesh
from node.containers.podman_api import run_in_thread
from node.desired.agent import Agent
from node.images.hub_source import hub_sources
from node.settings import Settings
from node.unlocking import lan
from node.uplink import hub_slot
from node.uplink.https import HubApi
from node.uplink.hub_connection import HubConnection


class UnlockContext(Struct, frozen=True, kw_only=True):
    """The parts of the daemon that both services use."""

    agent: Agent
    settings: Settings
    mesh: Mesh
    hub: HubConnection
    on_status_change: Callable[[], None]

    async def ask_neighbour(self, slot: KeySlot, request: UnlockRequest) -> UnlockReply:
        port = self.settings.mesh_port
        neighbour = slot.unlocker.device
        address = lan.neighbour_address(self.agent.device, self.mesh.view, neighbour, port)
        return await lan.ask_neighbour(address, request)

    async def ask_hub(self, request: UnlockRequest) -> tuple[HubApi, UnlockReply] | None:
        """Call `hub_slot.ask_hub` in a thread that cannot delay the daemon's exit."""
        device = self.agent.device
        sources = hub_sources(device, self.hub.proxy_url or self.settings.hub)
        return await run_in_thread(hub_slot.ask_hub, device, sources, request)

    def describe_slots(self, stored: SlotFile) -> EncryptionStatus:
        """Return the part of the status that depends on no reply."""
        trust = self.agent.ledger.trust
        hub_keys = {sealing.exchange_of(each.key) for each in trust.hubs} if trust else set()
        hub_keys.update(each.unlocker.key for each in stored.of_kind("hub"))
        return EncryptionStatus(
            is_locked=self.agent.device.is_locked,
            operators=tuple(dict.fromkeys(e.unlocker.name for e in stored.of_kind("operator"))),
            hub_problem=stored.hub_problem,
            last_address=stored.address,
            hub_keys=tuple(sorted(hub_keys)),
        )
