"""Bounds the time for which a replica that has served is down, also while a fault lasts.

The clock of an outage starts again whenever a documented limit applies.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import combinations, product

from edge.documents import Deployment
from edge.model import Workload
from edge.model.replication import Replicate
from edge.names import deployment_of, parts_of, workload_of
from edge.placement.replica_revisions import is_superseded
from edge.tools.sim.device.runtime import IMAGE_PULL_SECONDS, SLOW_STOP_SECONDS, ContainerRun
from edge.tools.sim.network import BROKER, links_of_host
from tests.sim.combined import affected_sites, convergence, switches
from tests.sim.combined.convergence import Cause
from tests.sim.combined.facts import Facts, is_within_hours, signed_at
from tests.sim.combined.failures import Allowance, Limit, Rule
from tests.sim.combined.succession import is_same_replica

POLL_INTERVAL = 0.5
TAKEOVER_SECONDS = 12.0
"""To detect a failure after a stall, wait in an even split, and start a container."""
CHANGE_SECONDS = IMAGE_PULL_SECONDS[1] + SLOW_STOP_SECONDS[1]
"""The additional time for a replica that is being updated or moved."""
RETURN_SECONDS = 10.0
"""The additional time for which a device that has just started waits for a missing neighbour."""
RECENT_SECONDS = 30.0
"""A change that is this much older than an outage may have caused it."""
FIRST_SYNC_SECONDS = 10.0
"""From the stop on the source of a move until the target has synced; less than any ``max_lag``."""
NEW_COPY_SECONDS = 12.0
"""From the end of a needless takeover until the winner has a copy (reference/known-issues.md)."""
DOCUMENT_SYNC_SECONDS = 90.0
"""For a device to notice the loss of its uplink, and fetch the site's plan from a neighbour."""
LASTING_SECONDS = 120.0
BOOT_WAIT_SECONDS = 300.0
VOTER_WAIT_SECONDS = 62.0


@dataclass
class _Replica:
    run: ContainerRun
    """The container that served last."""
    served_at: float
    excused_at: float
    copy_holders: frozenset[str] = frozenset()
    """The standbys that have had a recent copy during this outage."""


@dataclass(frozen=True)
class _Request:
    """A replica as one revision asks for it."""

    revision: Deployment
    slot: str
    workload: Workload

    @property
    def group(self) -> list[Workload]:
        return convergence.placement_group(self.revision, self.workload)


class DowntimeMonitor:
    def __init__(self, facts: Facts) -> None:
        self.violations: dict[tuple[str, float], str] = {}
        """By replica and start of the outage."""
        self._facts = facts
        self._replicas: dict[str, _Replica] = {}
        self._silent: set[str] = set()
        self._heard_at: dict[str, float] = {}
        self._silent_at: dict[str, float] = {}
        self._polled_at = 0.0
        self._poll()

    @property
    def is_recovering(self) -> bool:
        """Return whether a replica is down without an excuse, and may still come back."""
        waits = (self._polled_at - each.excused_at for each in self._replicas.values())
        return any(0 < each <= LASTING_SECONDS for each in waits)

    def _poll(self) -> None:
        facts = self._facts
        self._polled_at = facts.now
        isolated = set(filter(self._is_isolated, facts.devices))
        self._silent = isolated | {name for name in facts.devices if not self._has_daemon(name)}
        self._heard_at |= dict.fromkeys(facts.devices.keys() - self._silent, facts.now)
        self._silent_at |= dict.fromkeys(self._silent, facts.now)
        services = (e for e in facts.running() if e.attempt is None and e.node not in isolated)
        serving = list(filter(facts.was_ready, services))
        for run in serving:
            self._replicas[run.slot] = _Replica(run, facts.now, facts.now)
        for replica in [each for each in self._replicas.values() if each.served_at < facts.now]:
            run = replica.run
            has_successor = any(is_same_replica(facts, run, e.slot, e.workload) for e in serving)
            if has_successor or not (requests := self._find_requests(replica)):
                del self._replicas[run.slot]
            else:
                self._check_outage(replica, requests)
        facts.simulation.kernel.after(POLL_INTERVAL, self._poll)

    def _has_daemon(self, name: str) -> bool:
        daemon = self._facts.simulation.nodes[name].daemon
        return daemon is not None and daemon.frozen_until <= self._facts.now

    def _is_isolated(self, name: str) -> bool:
        """Return whether no neighbour can hear a device, not even through the broker."""
        network = self._facts.simulation.network
        neighbours = self._facts.site_of(name) - self._facts.lost - {name}
        if not neighbours or not all(e in network.cuts for e in links_of_host(name, neighbours)):
            return False
        is_relayed = any(network.is_connected(each, BROKER) for each in neighbours)
        return not network.is_connected(name, BROKER) or (len(neighbours) > 1 and not is_relayed)

    def _find_requests(self, replica: _Replica) -> list[_Request]:
        """Return the replica in each revision that may govern it; nothing if one has dropped it."""
        facts = self._facts
        run = replica.run
        name = deployment_of(run.slot)
        since = replica.served_at - RECENT_SECONDS
        if name not in facts.newest or facts.deleted_at.get(name, 0) > signed_at(
            facts.revision(run)
        ):
            return []
        recent = [
            e for e in facts.history(name) if signed_at(e) > since and e.version > run.started_in
        ]
        revisions = [facts.revision(run), *self._superseded(run), *recent, facts.newest[name]]
        requests = []
        for revision in {
            e.version: e for e in (self._in_force(r, run) for r in revisions)
        }.values():
            if self._waits_at_gate(run, revision):
                continue
            same = [each for each in facts.slots(revision) if is_same_replica(facts, run, *each)]
            if not same or same[0][1].run:
                return []
            requests.append(_Request(facts.revision_at_site(revision, same[0][0]), *same[0]))
        return requests

    def _waits_at_gate(self, run: ContainerRun, revision: Deployment) -> bool:
        """Return whether a site keeps its layout, because a device was down before the deploy."""
        facts = self._facts
        own = facts.revision(run)
        if run.was_stopped or revision.version <= own.version:
            return False
        members = facts.site_of(run.node) - facts.revoked
        down = (each for each in members if not self._has_daemon(each))
        was_down = any(
            self._heard_at.get(e, 0.0) + POLL_INTERVAL < signed_at(revision) for e in down
        )
        is_gated = was_down and switches.needs_gate(own, revision)
        return is_gated and switches.is_outdated(facts, run, revision)

    def _superseded(self, run: ContainerRun) -> list[Deployment]:
        """Return the superseded revisions that a replica may be at without a new container."""
        facts = self._facts
        newest = facts.newest[deployment_of(run.slot)]
        later = (each for each in facts.history(newest.name) if each.version > run.started_in)
        superseded = [each for each in later if is_superseded(each.version, newest)]
        return [] if superseded and facts.is_rolled_out(newest) else superseded

    def _in_force(self, revision: Deployment, run: ContainerRun) -> Deployment:
        facts = self._facts
        if (fallback := facts.fallback(revision)) is None:
            return revision
        is_switch = switches.is_switch(facts, fallback, revision, run.node)
        is_left = is_switch and switches.left_at(facts, revision, run.node) <= facts.now
        return fallback if is_left or facts.is_rolled_back(revision) else revision

    def _check_outage(self, replica: _Replica, requests: list[_Request]) -> None:
        facts = self._facts
        usual = max(map(_failover_seconds, requests))
        extensions = dict(self._find_extensions(replica, requests))
        allowed = usual + sum(extensions.values())
        excuses = (excuse for each in requests for excuse in self._find_excuses(replica, each))
        if excuse := next(excuses, None):
            if facts.now - replica.served_at > allowed:
                facts.exemptions.add(excuse.name)
            replica.excused_at = facts.now
            return
        seconds = facts.now - replica.excused_at
        if seconds > allowed:
            rule = Rule.LASTING_OUTAGE if seconds > LASTING_SECONDS else Rule.DOWNTIME
            self.violations[replica.run.slot, replica.excused_at] = (
                f"{rule}: {replica.run.slot}, last on {replica.run.node}, was down for"
                f" {seconds:.0f} s from {replica.excused_at:.1f} s; {allowed:.0f} s are allowed"
            )
            return
        for extension, extra in extensions.items():
            if seconds > usual:
                facts.exemptions.add(extension.name)
            usual += extra
        if facts.now - replica.served_at > allowed:
            facts.exemptions.add(Allowance.CLOCK_RESTARTED.name)

    def _find_extensions(
        self, replica: _Replica, requests: list[_Request]
    ) -> Iterator[tuple[Allowance, float]]:
        """Yield the seconds that an outage may last beyond a failover, usual ones first."""
        if self._is_updating(replica) or self._is_moving(replica):
            yield Allowance.STOP_FIRST, CHANGE_SECONDS
        alive = self._facts.site_of(replica.run.node) - self._silent
        since = replica.served_at - RETURN_SECONDS
        if any(self._silent_at.get(each, 0.0) > since for each in alive):
            yield Allowance.NEIGHBOUR_AWAITED, RETURN_SECONDS
        if any(_awaits_cancelled_move(self._facts, each) for each in requests):
            yield Allowance.CANCELLED_MOVE, Replicate().failover_after

    def _is_updating(self, replica: _Replica) -> bool:
        newest = self._facts.newest[deployment_of(replica.run.slot)]
        is_recent = signed_at(newest) > replica.served_at - RECENT_SECONDS
        return is_recent or replica.run.was_stopped

    def _is_moving(self, replica: _Replica) -> bool:
        facts = self._facts
        run = replica.run
        subjects = (run.node, deployment_of(run.slot))
        is_asked = any(
            facts.move_asked_at.get(e, 0.0) > run.began_at - RECENT_SECONDS
            for e in subjects
            if e in facts.move_asked_at
        )
        return is_asked or any(self._must_leave(run, e) for e in self._find_requests(replica))

    def _must_leave(self, run: ContainerRun, request: _Request) -> bool:
        """Return whether a revision rules out a device, or forms a ``strict`` group elsewhere."""
        facts = self._facts
        if run.node not in facts.allowed_devices(request.slot, request.workload):
            return True
        if not (run.is_strict and request.revision.together) or facts.revision(run).together:
            return False
        others = (each for each in facts.runs(request.revision.name) if each.ended_at is None)
        suffix = parts_of(request.slot)[2]
        return any(e.node != run.node and parts_of(e.slot)[2] == suffix for e in others)

    def _find_excuses(self, replica: _Replica, request: _Request) -> Iterator[Limit | Cause]:
        facts = self._facts
        site = facts.site_of(replica.run.node)
        alive = site - self._silent
        workload = request.workload
        times = (facts.now + facts.simulation.nodes[each].clock_offset for each in site)
        if not all(is_within_hours(workload, each) for each in times):
            yield Cause.OUTSIDE_HOURS
        if not self._are_healthy(alive):
            yield Limit.NOT_DEAD
        has_quorum = workload.failover != "strict" or 2 * len(alive) > len(site)
        members = site.difference(*(facts.known_revocations[each] for each in alive))
        if not has_quorum or 2 * len(alive) < len(members):
            yield Limit.NO_MAJORITY
        if request.slot != replica.run.slot and self._joins_site_without_quorum(request):
            yield Limit.NO_MAJORITY
        if replica.run.node not in alive:
            yield from self._takeover_limits(replica, request, alive)
        if workload.failover == "strict" and self._has_booted_apart(site, VOTER_WAIT_SECONDS):
            yield Limit.BOOT_WAIT
        if any(each.replicate for each in request.group) and self._awaits_boot(request, site):
            yield Limit.BOOT_WAIT
        is_interrupted = self._is_move_interrupted(replica, request)
        needs_help = is_interrupted and not self._must_move_without_hub(replica)
        if needs_help and not self._must_survive_move(replica.run, request):
            yield Limit.MOVING
        if self._awaits_dependency(request, alive):
            yield Limit.DEPENDENCY
        yield from convergence.find_causes(facts, request.revision, request.slot, workload)
        yield from self._switch_limits(replica.run, request, alive)

    def _switch_limits(
        self, run: ContainerRun, request: _Request, alive: set[str]
    ) -> Iterator[Limit]:
        if self._awaits_rollback(run, alive):
            yield Limit.ROLLBACK_NEEDS_HUB
        if self._awaits_barrier(run, request.revision):
            yield Limit.BARRIER

    def _awaits_rollback(self, run: ContainerRun, alive: set[str]) -> bool:
        """Return whether a failed layout keeps a replica down at a site that lacks the hub."""
        facts = self._facts
        failed = facts.newest[deployment_of(run.slot)]
        target = facts.fallback(failed)
        if target is None or all(map(facts.reaches_hub, alive)):
            return False
        if not (
            facts.is_rolled_back(failed) and switches.is_switch(facts, target, failed, run.node)
        ):
            return False
        local = [each for each in facts.runs(failed.name) if each.node in facts.site_of(run.node)]
        edited = [e.began_at for e in local if switches.is_outdated(facts, e, target)]
        reachable = (each for each in local if each.node in alive)
        restored = [e.began_at for e in reachable if switches.is_outdated(facts, e, failed)]
        if max(edited, default=0.0) <= max(restored, default=0.0):
            return False
        same = [each for each in facts.slots(failed) if is_same_replica(facts, run, *each)]
        return not same or any(convergence.find_causes(facts, failed, *same[0]))

    def _awaits_barrier(self, run: ContainerRun, revision: Deployment) -> bool:
        """Return whether a switch may have removed a replica, and must wait for a silent device."""
        facts = self._facts
        runs = facts.runs(revision.name)
        site = facts.site_of(run.node)
        # A rollback may remove a container of the failed revision that has never served.
        last = next(e for e in reversed(runs) if is_same_replica(facts, run, e.slot, e.workload))
        if not switches.is_outdated(facts, last, revision):
            return False
        before = facts.revision(last)
        awaited = site
        if switches.switches_all_sites(before, revision):
            awaited = site.union(*(facts.site_of(each.node) for each in runs))
        revoked = set[str]().union(*(facts.known_revocations[e] for e in site - self._silent))
        return switches.is_blocked_by(facts, before, revision, (awaited & self._silent) - revoked)

    def _is_move_interrupted(self, replica: _Replica, request: _Request) -> bool:
        """Return whether a replica has stopped for a move, and one of its sites has a fault."""
        facts = self._facts
        sites = affected_sites.move_sites(facts, replica.run, request.slot, request.workload)
        faulty = affected_sites.sites_of(facts, facts.disturbed_since(facts.now))
        return bool(sites & faulty) and replica.run.was_stopped and self._is_moving(replica)

    def _must_move_without_hub(self, replica: _Replica) -> bool:
        """Return whether an edit moves a ``strict`` replica within a site whose devices work."""
        facts = self._facts
        run = replica.run
        site = facts.site_of(run.node)
        requests = self._find_requests(replica)
        if site & self._silent or any(each.workload.failover != "strict" for each in requests):
            return False
        plans = [facts.simulation.nodes[each].daemon.agent.ledger.plan for each in site]
        is_syncing = any(each != plans[0] for each in plans)
        if is_syncing and facts.now < replica.served_at + DOCUMENT_SYNC_SECONDS:
            return False
        moving = [each for each in requests if self._must_leave(run, each)]
        return bool(moving) and all(
            convergence.suitable_devices(facts, each.revision, each.slot) <= site for each in moving
        )

    def _must_survive_move(self, source: ContainerRun, request: _Request) -> bool:
        """Return whether a move of replicated data must survive the loss of one device."""
        facts = self._facts
        if not (request.workload.replicate and source.ended_at is not None):
            return False
        site = facts.site_of(source.node)
        lost = site & self._silent
        is_only_fault = len(lost) == 1 and site & facts.disturbed_since(source.ended_at) == lost
        if not is_only_fault or request.workload.failover == "none":
            return False
        is_expected = any(facts.now < facts.grace_ends_at.get(each, 0.0) for each in lost)
        suitable = convergence.suitable_devices(facts, request.revision, request.slot)
        return not is_expected and bool(suitable & (site - lost))

    def _has_recent_source(self, replica: _Replica, request: _Request) -> bool:
        """Return whether a replica has just moved, so that its source still has a recent copy."""
        run = replica.run
        runs = (e for e in self._facts.runs(request.revision.name) if e.slot == run.slot)
        return any(
            each.was_stopped and self._must_survive_move(each, request)
            for each in runs
            if each.ended_at is not None and each.node not in self._silent
            if 0 <= replica.served_at - each.ended_at < FIRST_SYNC_SECONDS
        )

    def _has_just_won(self, replica: _Replica) -> bool:
        """Return whether a rival has just yielded, whose takeover has used up the copy."""
        run = replica.run
        return any(
            each.node != run.node and each.slot == run.slot and each.was_stopped
            for each in self._facts.runs(deployment_of(run.slot))
            if run.began_at < each.began_at and each.ended_at is not None
            if 0 <= replica.served_at - each.ended_at < NEW_COPY_SECONDS
        )

    def _are_healthy(self, devices: set[str]) -> bool:
        simulation = self._facts.simulation
        network = simulation.network
        is_linked = all(network.is_connected(*pair) for pair in combinations(devices, 2))
        has_room = not any(simulation.nodes[each].disk.is_full for each in devices)
        return is_linked and has_room and not network.link_quality.loss

    def _takeover_limits(
        self, replica: _Replica, request: _Request, alive: set[str]
    ) -> Iterator[Limit]:
        facts = self._facts
        run = replica.run
        if request.workload.failover == "none" or "@" in request.slot:
            yield Limit.NO_FAILOVER
        if facts.now < facts.grace_ends_at.get(run.node, 0.0):
            yield Limit.RESTART_GRACE
        suitable = convergence.suitable_devices(facts, request.revision, request.slot)
        standbys = alive & suitable
        if not standbys:
            yield Limit.NO_STANDBY
        if any(each.replicate for each in request.group):
            # Only an `available` copy ages while the site is down.
            at = replica.served_at if request.workload.failover == "strict" else replica.excused_at
            holders = {each for each in standbys if self._has_copy(each, request, at)}
            replica.copy_holders |= holders
            former = standbys & replica.copy_holders
            has_data = holders or any(self._has_promoted(each, request) for each in former)
            has_copy = has_data or self._has_recent_source(replica, request)
            if not has_copy or self._has_just_won(replica):
                yield Limit.NO_COPY
            return
        has_state = any(each.volumes or each.run for each in request.group)
        if has_state and self._has_booted_apart({run.node, *standbys}, BOOT_WAIT_SECONDS):
            yield Limit.BOOT_WAIT

    def _joins_site_without_quorum(self, request: _Request) -> bool:
        """Return whether a ``strict`` replica's group is at a site that cannot grant a lease."""
        if request.workload.failover != "strict" or not request.revision.together:
            return False
        requested = dict(self._facts.slots(request.revision))
        members = (each.run for each in self._replicas.values() if each.run.slot in requested)
        sites = (self._facts.site_of(each.node) for each in members)
        return any(2 * len(site - self._silent) <= len(site) for site in sites)

    def _has_copy(self, device: str, request: _Request, at: float) -> bool:
        facts = self._facts
        storage = facts.simulation.nodes[device].storage
        names = {volume.source for each in request.group for volume in each.volumes}
        max_lag = min(each.replicate.max_lag for each in request.group if each.replicate)
        return any(
            each.snapshot.unit.deployment == request.revision.name and names <= each.files.keys()
            for each in storage.copies.values()
            if each.snapshot and at - each.taken_at < max_lag
        )

    def _has_promoted(self, device: str, request: _Request) -> bool:
        """Return whether a standby has turned its copy into volumes, which uses the copy up."""
        volumes = self._facts.simulation.nodes[device].storage.volumes
        names = (volume.source for each in request.group for volume in each.volumes)
        return all((request.revision.name, each) in volumes for each in names)

    def _awaits_boot(self, request: _Request, site: set[str]) -> bool:
        """Return whether a device with replicated data has just booted, and another one has not."""
        name = request.revision.name
        disks = {each: self._facts.simulation.nodes[each].storage for each in site}
        holders = {
            device
            for device, disk in disks.items()
            if any(deployment == name for deployment, _ in disk.volumes)
            or any(e.snapshot and e.snapshot.unit.deployment == name for e in disk.copies.values())
        }
        pairs = product(holders - self._silent, holders & self._silent)
        return any(self._has_booted_apart({*each}, BOOT_WAIT_SECONDS) for each in pairs)

    def _has_booted_apart(self, devices: set[str], seconds: float) -> bool:
        """Return whether the working devices have all booted recently, without the others."""
        facts = self._facts
        missing = [self._heard_at.get(each, 0.0) for each in devices & self._silent]
        boots = [facts.off_at.get(each, 0.0) for each in devices - self._silent]
        if not (missing and boots):
            return False
        return min(boots) + TAKEOVER_SECONDS > min(missing) and facts.now < max(boots) + seconds

    def _awaits_dependency(self, request: _Request, alive: set[str]) -> bool:
        """Return whether a needed job is unfinished, or a needed service is down.

        A job of the replica's own group that has not started needs an excuse itself.
        """
        facts = self._facts
        runs = [each for each in facts.runs(request.revision.name) if each.node in alive]
        for name in {*request.workload.needs, *request.workload.site_needs}:
            own = [each for each in runs if workload_of(each.slot) == name]
            needed = request.revision.workloads_by_name[name]
            if needed.run and request.revision.together and not own:
                is_ready = not self._awaits_dependency(replace(request, workload=needed), alive)
            elif needed.run:
                is_ready = bool(own) and own[-1].exit_code == 0
            else:
                is_ready = any(each.is_running and facts.was_ready(each) for each in own)
            if not is_ready:
                return True
        return False


def _awaits_cancelled_move(facts: Facts, request: _Request) -> bool:
    """Return whether unreplicated data has a copy from a move (guides/replication.md)."""
    if any(e.replicate for e in request.group) or not any(e.volumes for e in request.group):
        return False
    lines = facts.simulation.trace.lines
    recent = (each for each in lines if each.at > facts.now - TAKEOVER_SECONDS)
    is_promoted = any(each.kind == "replication" for each in recent)  # which uses up the copy
    has_drained = any(each.text.startswith("node drain") for each in lines)
    return has_drained and (is_promoted or convergence.has_copy(facts, request.revision))


def _failover_seconds(request: _Request) -> float:
    waits = (each.replicate.failover_after for each in request.group if each.replicate)
    lease = request.workload.lease if request.workload.failover == "strict" else 0.0
    return TAKEOVER_SECONDS + lease + max(waits, default=0.0)
