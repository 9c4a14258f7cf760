"""The barrier of a layout switch: no new replica starts until the site's old ones are gone.

This keeps invariant 2 of `edge.placement.layouts`, and needs no hub. Each device gossips the number
of its last switch, and how far it has come. A device that is silent or sick counts as in a
failover. The new replicas then start at a time that depends on the old ones' ``failover``:

- ``strict``: when most voters are *fenced*. Their promises to the old replicas have ended, and they
  make no more.
- ``available``: when the device is dead. But a new ``strict`` replica waits until the device
  confirms or is revoked, because the old one needs no lease.
- ``none``: when its owner confirms or is revoked.
"""

from collections.abc import Container, Mapping

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.model.switches import LayoutStatus
from edge.names import Counter, deployment_of, workload_of
from edge.placement.quorum import quorum_size
from edge.util import decoding
from edge.util.text_utils import join_truncated
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.desired.layout_records import Barrier, SiteLayout
from node.failover.update_permits import GossipPublisher
from node.lease.manager import LeaseManager
lazy from node.failover import switch_readiness

GOSSIP_PREFIX = "layout:"
POLL_INTERVAL = 0.25
"""Seconds between checks while this device prepares for a switch, or has a promise to outlast."""


class SwitchProgress(Struct, frozen=True, array_like=True):
    """A device's gossip about a deployment's last switch."""

    number: Counter
    is_stopped: bool = False
    is_fenced: bool = False
    is_finished: bool = False


class SiteProgress(Struct, frozen=True, kw_only=True):
    """How far the other devices of a site have come in one switch."""

    view: MeshView
    sick: Container[str]
    peers: Mapping[str, SwitchProgress]
    """Only those that have accepted this very switch."""
    fenced_voters: int
    voters: int


def awaited_devices(barrier: Barrier, site: SiteProgress) -> dict[str, list[str]]:
    """Return the workloads that must still wait, each with the names of the devices it waits for.

    A neighbour that has finished has proved the same for the silent devices.
    """
    if not barrier.has_old_replicas:
        return {}
    peers = site.view.peers
    late = [e for e in peers if e not in site.peers or not site.peers[e].is_stopped]
    awaited = [e for e in late if peers[e].state not in {"dead", "leaving"} and e not in site.sick]
    if any(each.is_finished for each in site.peers.values()):
        late = awaited = [e for e in awaited if peers[e].is_reachable]
    if barrier.ends_leases and site.voters and site.fenced_voters < quorum_size(site.voters):
        awaited = late
    result = {}
    for workload in barrier.waiting:
        owners = barrier.owners if workload in barrier.added else ()
        is_exclusive = workload in barrier.exclusive
        devices = [e for e in late if e in awaited or e in owners or is_exclusive]
        if devices:
            result[workload] = sorted(peers[each].name for each in devices)
    return result


class SwitchBarrier(Struct):
    """Advances this device's switches, and publishes its progress to neighbours and the hub."""

    agent: Agent
    leasing: LeaseManager
    gossip: GossipPublisher
    wake_at: float | None = None
    _awaiting_leases: set[str] = field(default_factory=set)
    """The deployments whose switch waits only for the voters that this device can reach."""

    def __post_init__(self) -> None:
        self.leasing.voter.is_outdated = self._is_outdated
        self.leasing.site_revision = self._site_revision
        self.leasing.is_stopping = self._is_stopping

    def step(self, view: MeshView, sick: Container[str], now: float) -> bool:
        """Advance every switch; return whether anything has changed for the replicas or the hub."""
        agent = self.agent
        layouts = agent.layouts
        before = (layouts.records, agent.layout_statuses, agent.switch_waits)
        heard = _read_gossip(view)
        layouts.accepted_elsewhere = {
            name: {device: each.number for device, each in peers.items()}
            for name, peers in heard.items()
        }
        listed = layouts.listed_switches()
        if any(layouts.is_unaccepted(each) for each in listed.values()):
            agent.follow_site_layouts()
        agent.switch_waits = {}
        self._awaiting_leases.clear()
        for name, record in layouts.records.items():
            if barrier := record.barrier:
                if name in listed and listed[name].number == record.number:
                    barrier = replace(barrier, owners=listed[name].owners)
                own = {d: e for d, e in heard.get(name, {}).items() if e.number == record.number}
                self._advance(name, barrier, self._site_progress(view, sick, own), now)
        self._publish(listed, heard)
        agent.layout_statuses = self._statuses()
        is_active = agent.preparations() or layouts.waiting_workloads()
        self.wake_at = now + POLL_INTERVAL if is_active else None
        return before != (layouts.records, agent.layout_statuses, agent.switch_waits)

    def _site_progress(
        self, view: MeshView, sick: Container[str], peers: Mapping[str, SwitchProgress]
    ) -> SiteProgress:
        voters = self.leasing.voter.voters
        fenced = sum(each.is_fenced for device, each in peers.items() if device in voters)
        return SiteProgress(
            view=view, sick=sick, peers=peers, fenced_voters=fenced, voters=len(voters)
        )

    def _advance(self, name: str, barrier: Barrier, site: SiteProgress, now: float) -> None:
        agent = self.agent
        record = agent.layouts.records[name]
        voter = self.leasing.voter
        barrier = replace(
            barrier,
            is_stopped=barrier.is_stopped or agent.observed.cleared.get(name) == record.number,
            is_fenced=barrier.is_fenced or self._may_fence(name, record, now),
        )
        if not agent.layouts.update_barrier(name, barrier) or not barrier.is_stopped:
            return
        own_vote = barrier.is_fenced and voter.me in voter.voters
        awaited = awaited_devices(
            barrier, replace(site, fenced_voters=site.fenced_voters + own_vote)
        )
        agent.layouts.update_barrier(
            name, replace(barrier, waiting=(*awaited,)) if awaited else None
        )
        for workload, devices in awaited.items():
            agent.switch_waits[f"{name}/{workload}"] = join_truncated(devices)
        reachable = {device for device, peer in site.view.peers.items() if peer.is_reachable}
        once_fenced = replace(site, fenced_voters=len({voter.me, *reachable} & {*voter.voters}))
        if awaited and not awaited_devices(barrier, once_fenced):
            self._awaiting_leases.add(name)

    def _may_fence(self, name: str, record: SiteLayout, now: float) -> bool:
        """Return whether this voter knows that none of its promises to an old replica is left."""
        voter = self.leasing.voter
        return voter.knows_its_promises(now) and not any(
            now < vote.until and record.at_layout(vote.revision or record.newest) != vote.revision
            for slot, vote in voter.promises.items()
            if deployment_of(slot) == name and workload_of(slot) in record.changed
        )

    def _is_outdated(self, slot: str, revision: int) -> bool:
        """Return whether a lease request is for a replica that a switch has ended."""
        record = self.agent.layouts.records.get(deployment_of(slot))
        if record is None or workload_of(slot) not in record.changed:
            return False
        is_fenced = record.barrier is None or record.barrier.is_fenced
        return is_fenced and record.at_layout(revision) != revision

    def _site_revision(self, slot: str) -> int:
        """Return the revision for a lease request: the old one until the old containers stop."""
        record = self.agent.layouts.records.get(deployment_of(slot))
        if record is None:
            return 0
        barrier = record.barrier
        return barrier.previous if barrier and not barrier.is_stopped else record.revision

    def _is_stopping(self, slot: str) -> bool:
        record = self.agent.layouts.records.get(deployment_of(slot))
        if record is None or record.barrier is None:
            return False
        return workload_of(slot) in record.changed and not record.barrier.is_stopped

    def _publish(
        self, listed: Container[str], heard: Mapping[str, Mapping[str, SwitchProgress]]
    ) -> None:
        """Gossip each switch for as long as the hub lists it, or any device has yet to finish."""
        entries = {}
        for name, record in self.agent.layouts.records.items():
            is_needed = any(not each.is_finished for each in heard.get(name, {}).values())
            if record.number and (record.barrier or name in listed or is_needed):
                entries[GOSSIP_PREFIX + name] = msgspec.msgpack.encode(_progress(record))
        self.gossip.publish(entries)

    def _statuses(self) -> tuple[LayoutStatus, ...]:
        agent = self.agent
        preparations = agent.preparations()
        statuses = []
        for name, newest in sorted(agent.ledger.deployments.items()):
            record = agent.layouts.records.get(name) or SiteLayout(revision=newest.version)
            if not (record.number or record.revision != newest.version or name in preparations):
                continue
            progress = _progress(record)
            status = LayoutStatus(
                deployment=name,
                revision=record.revision,
                number=record.number,
                first=record.first,
                newest=record.newest,
                is_stopping=not progress.is_stopped,
                is_waiting=not progress.is_finished,
                is_awaiting_leases=name in self._awaiting_leases,
            )
            if preparation := preparations.get(name):
                status = replace(status, prepared_for=preparation.target.version)
                if hold := switch_readiness.find_hold(agent, preparation):
                    status = replace(status, hold=hold.code, reason=hold.reason)
            statuses.append(status)
        return tuple(statuses)


def _progress(record: SiteLayout) -> SwitchProgress:
    if barrier := record.barrier:
        return SwitchProgress(record.number, barrier.is_stopped, barrier.is_fenced)
    return SwitchProgress(record.number, is_stopped=True, is_fenced=False, is_finished=True)


def _read_gossip(view: MeshView) -> dict[str, dict[str, SwitchProgress]]:
    """Return the neighbours' progress, by deployment and then by device."""
    heard: dict[str, dict[str, SwitchProgress]] = {}
    for device in view.peers:
        entries = view.gossip.get(device, {})
        for key in (each for each in entries if each.startswith(GOSSIP_PREFIX)):
            if progress := decoding.try_decode(
                entries[key], SwitchProgress, codec=decoding.MSGPACK
            ):
                heard.setdefault(key.removeprefix(GOSSIP_PREFIX), {})[device] = progress
    return heard
