"""Gathers the input for a unit's decision from the daemon's documents, mesh and containers."""

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from edge.placement import volumes
from edge.placement.takeover_order import rendezvous_hash
from netmesh.view import MeshView, Peer
from node.containers.stored_volumes import StoredVolume
from node.desired.agent import Agent
from node.failover import takeover_order
from node.failover.models import FailoverInput
from node.failover.state_machine import GOSSIP_PROPAGATION_DELAY, STARTUP_WAIT
from node.replication import admission, records
from node.replication.inputs import LocalReplicas, PeerData, UnitInput
from node.replication.models import Unit
from node.replication.records import UnitRecord
from node.replication.units import UnitSpec

LEAVING_SILENCE = 5.0
"""Seconds without a datagram after which a device that is shutting down counts as off."""


class SiteObservation(Struct, frozen=True, kw_only=True):
    """What the units of one step have in common."""

    agent: Agent
    failover: FailoverInput
    now: float
    uptime: float
    has_hub: bool
    stored: Collection[StoredVolume] | None
    """Podman's volumes, or None until they have been listed."""

    def unit_input(self, spec: UnitSpec, record: UnitRecord | None, owner: str) -> UnitInput:
        """Return the input for a unit whose replicas belong to the device ``owner``."""
        ledger, view, unit = self.agent.ledger, self.failover.view, spec.unit
        refusals = {e: admission.receiver_refusal(ledger, spec, e) for e in view.peers}
        allowed = (device for device, why in refusals.items() if not why)
        reachable = frozenset(e for e, peer in view.peers.items() if _is_reachable(peer, self.now))
        anchor = spec.workloads.get(spec.anchors[0])
        return UnitInput(
            me=ledger.me,
            now=self.now,
            unit=unit,
            record=record,
            settings=spec.settings,
            exists=bool(spec.workloads),
            failover=anchor.failover if anchor else "none",
            owner=owner,
            local=self._local(spec),
            peers=self._peers(spec, reachable, {owner, record.peer if record else ""}),
            receivers=tuple(sorted(allowed, key=lambda each: rendezvous_hash(unit.id, each))),
            refusals={device: why for device, why in refusals.items() if why},
            reachable=reachable,
            absent_on_purpose=self.failover.in_downtime,
            shut_down=frozenset(e for e, peer in view.peers.items() if peer.state == "leaving"),
            leaving_data=frozenset(
                k for k, v in self.failover.nodes.items() if volumes.may_leave_data_behind(v)
            ),
            names={ledger.me: self.agent.device.name} | {k: v.name for k, v in view.peers.items()},
            uptime=self.uptime,
            has_met_peers=self.uptime >= STARTUP_WAIT or self._has_met_all(view),
            is_isolated=takeover_order.network_partition_state(view) == "held",
            has_hub=self.has_hub,
        )

    def anonymous_volume_users(self) -> set[str]:
        """Return the replicas that have a volume for a ``VOLUME`` path of their image here."""
        containers = self.agent.observed.containers
        mounted = {each.slot for each in containers if each.volumes and each.attempt is None}
        return {*mounted, *(each.slot for each in self.stored or ())}

    def _has_met_all(self, view: MeshView) -> bool:
        is_listed = self.failover.nodes.keys() <= {*view.peers, self.agent.ledger.me}
        return is_listed and all(
            each.state == "alive" and self.now - each.since >= GOSSIP_PROPAGATION_DELAY
            for each in view.peers.values()
        )

    def _peers(
        self, spec: UnitSpec, reachable: Collection[str], trusted: Collection[str]
    ) -> tuple[PeerData, ...]:
        view, key, peers = self.failover.view, records.NOTICE_KEY_PREFIX + spec.unit.key, []
        for device, entries in sorted(view.gossip.items()):
            notice = records.decode_notice(entries[key]) if key in entries else None
            if notice is None or device not in view.peers:
                continue
            if device in trusted or admission.may_have_data(self.agent.ledger, spec, device):
                node = self.failover.nodes.get(device)
                is_broken = node is not None and bool(node.trouble) and not notice.is_running
                is_present = device in reachable and not is_broken
                peers.append(PeerData(device=device, notice=notice, is_present=is_present))
        return tuple(peers)

    def _local(self, spec: UnitSpec) -> LocalReplicas:
        agent, slots = self.agent, spec.unit.slots
        observed, places = agent.observed, agent.assigned
        running = [e for e in observed.containers if e.slot in slots and e.is_running]
        statuses = {each.slot: each for each in observed.statuses if each.slot in slots}
        services = [e for e, w in spec.workloads.items() if w.run is None and e in places]
        stops = agent.site_decision.data.stops
        is_confirmed = all(
            e in statuses and statuses[e].state == "waiting" and statuses[e].reason == stops.get(e)
            for e in services
        )
        failing = (e for e in statuses.values() if e.state in {"backing-off", "failed"})
        checks = (each.health for each in spec.workloads.values() if each.health)
        local = LocalReplicas(
            is_assigned=any(each in places for each in spec.anchors),
            is_fully_assigned=all(each in places for each in spec.anchors),
            term=max((places[each].term for each in slots if each in places), default=0),
            is_running=bool(running),
            is_stopped=not running and is_confirmed and observed.busy.isdisjoint(slots),
            is_healthy=all(observed.healthy_revision(each) for each in services),
            has_running_job=any(each.attempt is not None for each in running)
            or not observed.busy.isdisjoint(e for e, w in spec.workloads.items() if w.run),
            problem=next((e.reason or e.state for e in failing if e.slot in services), ""),
            is_prepared=agent.could_start_replicas(spec.anchors),
            stop_time=max((each.stop_after for each in spec.workloads.values()), default=0.0),
            start_time=max((each.start_period for each in checks), default=0.0),
        )
        return local if self.stored is None else _with_volumes(local, spec.unit, self.stored)


def _with_volumes(
    local: LocalReplicas, unit: Unit, stored: Collection[StoredVolume]
) -> LocalReplicas:
    present = {each.volume for each in stored if each.deployment == unit.deployment}
    missing = tuple(each for each in unit.volumes if each not in present)
    return replace(local, has_volumes=missing != unit.volumes, missing_volumes=missing)


def _is_reachable(peer: Peer, now: float) -> bool:
    if peer.state == "leaving":
        return now - peer.heard_at < LEAVING_SILENCE
    return peer.state in {"alive", "suspect"}
