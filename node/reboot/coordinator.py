"""Takes the device down in agreement with its workloads and its neighbours."""

import asyncio
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec import Struct

from edge.errors import StoreError
from edge.model import DeviceProblem, sickness
from edge.model.sickness import DISK_CAUSES, Cause
from edge.names import Slot
from edge.placement.disk_space import NO_RESERVE_PROBLEM
from edge.services import policy
from node.containers import probes
from node.containers.probes import ProbeContext, Prober
from node.containers.replica import Container, Replica
from node.desired import leader_updates
from node.device.state_files import RunFolder, StateFile
from node.failover import conflicts, downtime
from node.failover.downtime import DowntimeNotice
from node.failover.downtime_exchange import DowntimeExchange
from node.failover.models import replica_hash
from node.failover.service import FailoverService
from node.network import permissions
from node.reboot import rules
from node.reboot.rules import BusyWait

POLL_INTERVAL = 0.2
ACK_TIMEOUT = 5.0
"""Seconds to wait for the neighbours' acknowledgements; releases before 0.3 send none."""
HANDOVER_TIMEOUT = 120.0
FORCED_HANDOVER_TIMEOUT = 15.0
GATEWAY_TIMEOUT = 15.0
ADDRESS_TIMEOUT = 5.0
SUCCESSOR_TIMEOUT = 15.0
LATE_JOB_TIMEOUT = 30.0
"""Seconds to wait for a job that started during the handover."""
STOP_MARGIN = 30.0
"""Seconds beyond a workload's ``stop_after`` for draining its connections, and for Podman."""


class Coordinator(Struct, kw_only=True):
    """Coordinates this device's planned downtime with its workloads and its neighbours.

    Its state is kept in the failover loop and in files. If the device is sick, a reboot is the
    repair, so the reboot skips every step that needs the failed disk or Podman.
    """

    failover: FailoverService
    prober: Prober
    purpose: str
    """``upgrade``, ``reboot`` or ``network trial``. One cannot end another's downtime."""
    request: str = ""
    """Identifies the upgrade or the call. A new one restarts the limit of the busy probes."""
    is_forced: bool = False
    """Whether to go down whatever objects."""
    grace: int = 0
    """See `DowntimeNotice.grace`."""

    async def find_blocker(self, *, reboots: bool) -> str:
        """Return why the device must not go down now, or "". Poll this only while it wants to."""
        if self.is_forced:
            return ""
        own = ""
        if reboots:
            own = self._disk_blocker() or self._job_blocker() or await self._busy_blocker()
        self._step()
        if reboots:
            own = own or self._copies_blocker()
        blocker = own or self._site_blocker() or self._respread_blocker()
        if reboots and not blocker and self.failover.find_unlock_blocker:
            return await self.failover.find_unlock_blocker()
        return blocker

    async def begin(self, *, reboots: bool, seconds: float) -> str:
        """Prepare to go down for at most ``seconds``; return "", or why it cannot go now.

        It gets the neighbours' permit, and asks them to leave its replicas with data alone. With
        ``reboots``, it also hands over the other replicas.
        """
        if blocker := await self.find_blocker(reboots=reboots):
            return blocker
        tracker = self.site.tracker
        is_recovering = self.is_down and not tracker.timers.has_begun_this_boot
        if self.purpose == "reboot" and self._current_downtime and not is_recovering:
            return f"waiting for the end of this device's {self._current_downtime}"
        is_ready = False
        try:
            blocker = await self._prepare(reboots=reboots, seconds=seconds)
            is_ready = not blocker
            return blocker
        finally:
            if not is_ready:
                self.end()

    def resume(self, seconds: float) -> None:
        """Announce the downtime with a new deadline."""
        containers = self.failover.agent.observed.containers
        hashes = {replica_hash(each.slot) for each in containers if each.volumes}
        if before := self.site.tracker.active.get(self.site.tracker.me):
            hashes.update(before.image_volumes)
        volumes = tuple(sorted(hashes)[: downtime.MAX_IMAGE_VOLUMES])
        seconds = min(seconds, downtime.MAX_DOWNTIME)
        notice = DowntimeNotice(secrets.randbits(32), seconds, volumes, self.grace)
        self.site.tracker.begin(notice, self.purpose)
        self._step()

    def end(self) -> None:
        """End or cancel the downtime. It does nothing if there is none."""
        if self.is_down:
            self.site.tracker.end()
            self._step()
            self.failover.report_due.set()

    @property
    def is_down(self) -> bool:
        """Return whether the device is in a downtime of this purpose."""
        return self.site.tracker.saved.purpose == self.purpose

    @property
    def is_recovering(self) -> bool:
        """Return whether the device is still starting its replicas after a boot.

        This looks at the replicas themselves, because a device with a failed disk could not save a
        record of its downtime before the reboot.
        """
        started_at = self.failover.failover_loop.failover.started_at
        if self.sickness or self._now() >= started_at + downtime.RECOVERY_TIMEOUT:
            return False
        return not self.failover.agent.observed.is_complete or bool(self.site.unhealthy_replicas())

    @property
    def sickness(self) -> DeviceProblem | None:
        """Return the problem that makes this device sick, if there is one."""
        return sickness.find_problem(self.failover.agent.problems.current())

    @property
    def has_failed_disk(self) -> bool:
        """Return whether this downtime is a reboot of a device whose disk has failed."""
        return self._cause_to_repair in DISK_CAUSES

    @property
    def site(self) -> DowntimeExchange:
        """Return the record of the site's downtime."""
        return self.failover.failover_loop.load_downtime()

    @property
    def _cause_to_repair(self) -> str:
        """Return why this device is sick, if its current downtime is a reboot; otherwise "".

        Such a reboot counts as a repair, and skips the steps that the fault would block.
        """
        problem = self.sickness if self.purpose == "reboot" else None
        return sickness.cause_of(problem) if problem else ""

    @property
    def _is_podman_unusable(self) -> bool:
        """Return whether this is the reboot of a device that cannot stop or inspect containers."""
        return self.has_failed_disk or self._cause_to_repair == Cause.PODMAN

    @property
    def _current_downtime(self) -> str:
        """Return the purpose of the device's current downtime, such as ``upgrade``, or "".

        An upgrade can never finish on a failed disk, so it is ignored then and blocks no reboot.
        """
        purpose = self.site.tracker.saved.purpose
        return "" if purpose == "upgrade" and self.has_failed_disk else purpose

    def _step(self) -> None:
        """Run the failover loop at once, so that its input is current and changes are saved."""
        loop = self.failover.failover_loop
        loop.load_downtime()
        loop.step()
        loop.wakeup.set()

    async def _prepare(self, *, reboots: bool, seconds: float) -> str:
        self.resume(seconds + (HANDOVER_TIMEOUT + self._stop_timeout() if reboots else 0))
        await self._wait_for(self._ack_blocker, ACK_TIMEOUT)
        if (blocker := self._site_blocker()) and not self.is_forced:
            return blocker
        if reboots:
            if (blocker := await self._hand_over()) and not self.is_forced:
                return blocker
            led = self._resign()
            if any(each.workload.site_needs for each in self.failover.agent.replicas()):
                # Their last writes need a leader.
                await self._wait_for(partial(self._successor_blocker, led), SUCCESSOR_TIMEOUT)
            self.site.tracker.is_stopping = True
            self._step()
            await self._wait_for(self._stop_blocker, self._stop_timeout())
            await self._wait_for(partial(self._successor_blocker, led), SUCCESSOR_TIMEOUT)
            self.resume(seconds)  # the deadline counts from now
        return ""

    async def _hand_over(self) -> str:
        tracker = self.site.tracker
        observed = self.failover.agent.observed
        services = (e.slot for e in self.failover.agent.replicas() if e.workload.run is None)
        healthy = frozenset(filter(observed.healthy_revision, services))
        tracker.is_handing_over = True
        self._step()
        self.failover.report_due.set()  # so that the hub chooses another gateway
        timeout = FORCED_HANDOVER_TIMEOUT if self.is_forced else HANDOVER_TIMEOUT
        blocker = await self._wait_for(partial(self._handover_blocker, healthy), timeout)
        if blocker and not self._cause_to_repair:
            return blocker
        await self._wait_for(self._address_blocker, ADDRESS_TIMEOUT)  # a conflict prevents a move
        await self._wait_for(self._gateway_blocker, GATEWAY_TIMEOUT)  # the hub may have no other
        if self.is_forced:
            return ""
        blocker = await self._wait_for(self._job_blocker, LATE_JOB_TIMEOUT)
        blocker = blocker or await self._busy_blocker()
        return blocker or self._copies_blocker() or self._site_blocker()

    def _copies_blocker(self) -> str:
        """Return why the device must not go down yet for the sake of a ``leader`` workload, or "".

        The workload would have too few in-sync copies left, or no standby that could take over. The
        reboot of a sick device does not wait for this.
        """
        agent = self.failover.agent
        leaders = {} if self._cause_to_repair else agent.site_decision.leaders
        blockers = (leader_updates.stop_blocker(slot, leaders) for slot in sorted(agent.assigned))
        return next(filter(None, blockers), "")

    def _resign(self) -> list[str]:
        """Start handing over each leadership that this device holds; return those replicas' IDs."""
        leaders = self.failover.failover_loop.leaders
        slots = sorted(self.failover.agent.assigned)
        return [slot for slot in slots if leaders and leaders.hand_over(Slot(slot))]

    def _successor_blocker(self, resigned: list[str]) -> str:
        """Return why the device must stay up, or "" once each ``resigned`` leader is replaced.

        The device waits because the election of the new leader may need its vote.
        """
        leaders = self.failover.agent.site_decision.leaders
        for slot in resigned:
            state = leader_updates.state_for(slot, leaders)
            if state and (leader_updates.is_leading(slot, leaders) or not state.is_ready):
                return f"{slot} has no successor yet"
        return ""

    def _site_blocker(self) -> str:
        inputs = self.site.inputs
        tracker = self.site.tracker
        now = self._now()
        if self._current_downtime not in {"", self.purpose}:
            return f"waiting for the end of this device's {self._current_downtime}"
        blocker = rules.neighbour_blocker(inputs, tracker.me, now)
        leases = self._leader_leases()
        return blocker or rules.quorum_blocker(
            inputs, tracker.me, now, self.site.peak_lease, leases
        )

    def _leader_leases(self) -> list[float]:
        agent = self.failover.agent
        names = agent.site_decision.leaders
        workloads = (policy.find_workload(agent.ledger.site_revisions, each) for each in names)
        return [each.leader.lease for each in workloads if each and each.leader]

    def _respread_blocker(self) -> str:
        return "" if self._cause_to_repair else rules.respread_blocker(self.site.inputs)

    def _ack_blocker(self) -> str:
        """Wait for the acknowledgements. If two devices ask at once, the higher ID withdraws."""
        inputs = self.site.inputs
        tracker = self.site.tracker
        if rivals := inputs.in_downtime - {tracker.me}:
            return "" if min(rivals) < tracker.me or self.is_forced else "another device asks"
        alive = inputs.view.alive_devices
        return "unacknowledged" if alive - tracker.acknowledged_by(inputs.view) else ""

    def _handover_blocker(self, healthy: frozenset[str]) -> str:
        """Wait for the replicas that were healthy here, until they are healthy elsewhere."""
        inputs = self.site.inputs
        owned = self.failover.failover_loop.outcome.owned
        claims = conflicts.collect_ownership_claims(inputs)
        for slot, replica in sorted(inputs.movable.items()):
            is_served = any(each.is_healthy for each in claims.get(slot, ()))
            is_moving = slot in inputs.offered or (slot not in owned and not is_served)
            if is_moving and (slot in healthy or (replica.workload.run and slot in owned)):
                return f"{slot} has not become healthy on another device"
        return ""

    def _disk_blocker(self) -> str:
        if self.has_failed_disk:
            return ""  # no space can be freed before the reboot
        problems = self.failover.agent.problems.current()
        return next(
            (f"{e.summary}; {e.advice}" for e in problems if e.kind == NO_RESERVE_PROBLEM), ""
        )

    def _address_blocker(self) -> str:
        return "it has the floating address" if self.failover.can_hand_over_address() else ""

    def _gateway_blocker(self) -> str:
        ledger = self.failover.agent.ledger
        peers = self.site.inputs.view.peers.values()
        is_gateway = ledger.plan and any(each.by == ledger.me for each in ledger.plan.doors)
        has_successor = any(each.state == "alive" and each.has_hub for each in peers)
        return "this device is the site's gateway" if is_gateway and has_successor else ""

    def _running(self) -> list[Container]:
        return [each for each in self.failover.agent.observed.containers if each.is_running]

    def _job_blocker(self) -> str:
        """Wait for running jobs, except for one that may never end and that will be retried."""
        if self._is_podman_unusable:
            return ""  # nothing enforces a job's timeout
        runs = {each.slot: each.workload.run for each in self.failover.agent.replicas()}
        for container in self._running():
            if container.attempt is None:
                continue
            run = runs.get(container.slot)
            if run is None or run.has_timeout or container.attempt.number > run.retries:
                return f"job {container.slot} is running"
        return ""

    def _stop_blocker(self) -> str:
        if self._is_podman_unusable:
            return ""  # systemd stops the containers
        agent = self.failover.agent
        staying = agent.assigned.keys() - agent.site_decision.stopping
        services = (e.slot for e in self._running() if not e.attempt and e.slot not in staying)
        return next((f"{slot} is running" for slot in services), "")

    def _stop_timeout(self) -> float:
        return self.failover.agent.observed.longest_stop() + STOP_MARGIN

    async def _busy_blocker(self) -> str:
        replicas = {each.slot: each for each in self.failover.agent.replicas()}
        limits: dict[str, float] = {}
        for container in self._running():
            replica = replicas.get(container.slot)
            busy = replica.workload.busy if replica else None
            if replica and busy and await self._is_busy(container, replica):
                limits[container.slot] = busy.at_most
        folder = RunFolder(self.failover.settings.run)
        file = StateFile(f"busy-{self.purpose}.json", BusyWait, on_damage="ignore")
        wait = BusyWait()
        with suppress(StoreError):
            if not limits:
                folder.save(file, None)
                return ""
            wait = folder.load(file) or wait
            wait = wait.advance(f"{self.purpose} {self.request}", self._now())
            folder.save(file, wait)
        return rules.busy_blocker(limits, wait.waited)

    async def _is_busy(self, container: Container, replica: Replica) -> bool:
        """Run a replica's ``busy`` probe, and return whether the replica is busy.

        A timeout counts as busy, because a busy process may be slow. It does not count if Podman is
        broken, which may itself have caused the timeout.
        """
        policy = partial(permissions.egress_policy, self.failover.agent, replica)
        context = ProbeContext("reboot")
        is_busy = await probes.ask_if_busy(self.prober, container, replica, policy, context)
        return not self._is_podman_unusable if is_busy is None else is_busy

    async def _wait_for(self, find_blocker: Callable[[], str], within: float) -> str:
        """Wait until there is no blocker; return the last one after the timeout."""
        until = self._now() + within
        while (blocker := find_blocker()) and self._now() < until:  # noqa: ASYNC110
            await asyncio.sleep(POLL_INTERVAL)
        return blocker

    def _now(self) -> float:
        return self.failover.failover_loop.clock()
