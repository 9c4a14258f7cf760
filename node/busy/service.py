"""Asks the ``busy`` probes about planned restarts, and exchanges the answers with neighbours."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.model.sickness import Cause
from edge.names import Slot, deployment_of, workload_of
from edge.runs import dependencies
from edge.util import decoding
from edge.util.units import format_exact_duration
from node.busy import rules
from node.busy.rules import QUESTIONS_MAX, BusyAnswer, BusyTimer, Guard, Question
from node.containers import probes
from node.containers.probes import ProbeContext, Prober
from node.containers.replica import Blocker, Container
from node.desired.agent import Agent
from node.desired.restart_requests import PROBE_HOLD, RestartRequest
from node.device.state_files import StateFile
from node.failover.loop import FailoverMesh
from node.failover.update_permits import WAITING_FOR_IMAGE_REASON, GossipPublisher
from node.lazy_service import OptionalService
from node.network import permissions
from node.rollout.disruption_budget import DEAD_PEER_TIMEOUT, STARTUP_GRACE_PERIOD

BUSY_PROBE_INTERVAL = 5.0
IDLE_PROBE_INTERVAL = 1.0
"""Seconds between probes while a restart may begin at any time, as soon as it has its turn."""
DOWNLOAD_HOLD = replace(PROBE_HOLD, reason=WAITING_FOR_IMAGE_REASON)
TIMERS_FILE = StateFile(
    "busy-timers.json", dict[str, BusyTimer], on_damage="ignore", order="deterministic"
)
"""Reason and replica ID → timer. If the file is damaged, ``at_most`` begins again."""
type StartTask = Callable[[Coroutine[object, object, None]], asyncio.Task[None]]


class _BusyProbe(Struct, frozen=True):
    """One running ``busy`` probe: it asks one process about one planned restart."""

    slot: str
    process_key: str
    question: Question


class BusyService(OptionalService):
    """Runs the ``busy`` probes and sets `Agent.restart_holds`. It is woken every few seconds.

    ``clock`` is CLOCK_BOOTTIME.
    """

    def __init__(
        self,
        agent: Agent,
        mesh: FailoverMesh,
        prober: Callable[[], Prober],
        clock: Callable[[], float],
        on_change: Callable[[], None],
    ) -> None:
        self._agent = agent
        self._mesh = mesh
        self._prober = prober
        self._clock = clock
        self._on_change = on_change
        self._gossip = GossipPublisher(mesh)
        self._wakeup = asyncio.Event()
        self._started_at = clock()
        self._timers = agent.device.store.state.load(TIMERS_FILE) or {}
        self._expired: set[str] = set()
        self._starting_until: dict[str, float] = {}
        self._requested_at: dict[RestartRequest, float] = {}
        self._tasks: dict[_BusyProbe, asyncio.Task[None]] = {}
        self._is_busy: dict[_BusyProbe, bool] = {}
        self._publish(self._guards(), {}, ())  # before the previous daemon's entries are withdrawn

    def wake(self) -> None:
        self._wakeup.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            await self.serve(group.create_task)

    async def serve(self, start_task: StartTask) -> None:
        """Answer the requests for restarts until cancelled."""
        while True:
            self._wakeup.clear()
            if self._agent.observed.is_complete:
                self._step(start_task, self._clock())
            await self._wakeup.wait()

    def _step(self, start_task: StartTask, now: float) -> None:
        agent = self._agent
        requests = sorted(agent.restart_requests())
        holds: dict[RestartRequest, Blocker | None] = {}
        self._track_starts(now)
        for request in requests:
            if not agent.is_update_ready(request.slot, request.revision):
                holds[request] = DOWNLOAD_HOLD
            elif request.is_first_start:
                continue
            elif request.reason == "update" and now < self._starting_until.get(request.slot, 0):
                holds[request] = rules.STARTING_HOLD
            elif not self._would_interrupt(request.slot):
                holds[request] = None
        asking = [each for each in requests if each not in holds]
        self._requested_at = {each: self._requested_at.get(each, now) for each in asking}
        guards = self._guards()
        questions = {each.replica.slot: self._questions(each, asking) for each in guards}
        self._sync_probes(start_task, guards, questions)
        self._advance_timers(questions, now)
        answers = {e.replica.slot: self._answer(e, questions[e.replica.slot], now) for e in guards}
        self._publish(guards, answers, asking)
        for request in asking:
            local = [answers[each.replica.slot] for each in guards if each.protects(request)]
            holds[request] = self._find_hold(request, local, now)
        if holds != agent.restart_holds:
            agent.restart_holds = holds
            agent.recompute_desired_state()
            self._on_change()

    def _track_starts(self, now: float) -> None:
        """Track which replicas are still in their first start since they were assigned here.

        After a start of the daemon, that applies to all replicas. A replica stops counting as
        starting when its start-up has ended, or after `rules.START_TIMEOUT`.
        """
        agent = self._agent
        ended = {each.slot for each in agent.observed.statuses if rules.has_start_ended(each)}
        known = self._starting_until
        self._starting_until = {
            slot: -math.inf if slot in ended else known.get(slot, now + rules.START_TIMEOUT)
            for slot in agent.assigned
        }

    def _guards(self) -> list[Guard]:
        guards = (rules.find_guard(e, self._agent.revisions) for e in self._agent.replicas())
        return [each for each in guards if each]

    def _container(self, slot: str) -> Container | None:
        """Return a replica's oldest live container. One that is paused for a snapshot counts."""
        alive = (e for e in self._agent.observed.containers if e.slot == slot and e.is_alive)
        return min(alive, key=lambda each: each.version, default=None)

    def _would_interrupt(self, slot: str) -> bool:
        """Return whether an update could interrupt work: the replica runs, or is a job."""
        replica = self._agent.replica(slot)
        return bool(self._container(slot) or (replica and replica.workload.run))

    def _questions(self, guard: Guard, requests: Iterable[RestartRequest]) -> list[Question]:
        """Return the (reason, revision) of each planned restart that a replica's probe can delay.

        These are restarts on this device, and those of the replica's dependencies on neighbours.
        """
        questions = {(e.reason, e.revision) for e in requests if guard.protects(e)}
        for subject in guard.site_needs:
            key = rules.request_key(guard.replica.deployment, subject)
            for _, asked in self._peer_entries(key, tuple[Question, ...]):
                questions.update(asked)
        return sorted(questions)[:QUESTIONS_MAX]

    def _peer_entries[T](self, key: str, shape: type[T]) -> Iterator[tuple[str, T]]:
        """Yield each neighbour's name and its gossip entry for ``key``.

        An unreachable neighbour is included for `DEAD_PEER_TIMEOUT`. Only its daemon may have
        crashed, and its containers would then still be running.
        """
        view = self._mesh.view
        for device, peer in view.peers.items():
            is_present = peer.is_reachable or self._clock() < peer.since + DEAD_PEER_TIMEOUT
            body = view.gossip_body(device, key) if is_present else b""
            if body and (entry := decoding.try_decode(body, shape, codec=decoding.MSGPACK)):
                yield peer.name, entry

    def _sync_probes(
        self, start_task: StartTask, guards: list[Guard], questions: Mapping[Slot, list[Question]]
    ) -> None:
        """Run one ``busy`` probe task for each pair of a running replica and a planned restart.

        Tasks for any other pair are cancelled.
        """
        wanted = {
            _BusyProbe(container.slot, container.process_key, question): container
            for guard in guards
            if (container := self._container(guard.replica.slot))
            for question in questions[container.slot]
        }
        for probe in [each for each in self._tasks if each not in wanted]:
            self._tasks.pop(probe).cancel()
            self._is_busy.pop(probe, None)
        for probe, container in wanted.items():
            if probe not in self._tasks:
                self._tasks[probe] = start_task(self._run_probe(probe, container))

    async def _run_probe(self, probe: _BusyProbe, container: Container) -> None:
        agent = self._agent
        context = ProbeContext(*probe.question)
        while (replica := agent.replica(probe.slot)) and (busy := replica.workload.busy):
            began_at = self._clock()
            policy = partial(permissions.egress_policy, agent, replica)
            result = await probes.ask_if_busy(self._prober(), container, replica, policy, context)
            # In these cases a failed probe says nothing about the process.
            was_paused = agent.paused_until.get(probe.slot, -1.0) >= began_at
            lacks_podman = agent.sickness.has_symptom(Cause.PODMAN, since=began_at)
            is_busy = result is not False or was_paused or (lacks_podman and bool(busy.command))
            if self._is_busy.get(probe) != is_busy:
                self._is_busy[probe] = is_busy
                self.wake()
            await asyncio.sleep(BUSY_PROBE_INTERVAL if is_busy else IDLE_PROBE_INTERVAL)

    def _advance_timers(self, questions: Mapping[Slot, list[Question]], now: float) -> None:
        """Update and save the timers that measure how long each replica has delayed a restart.

        A timer starts when the replica's ``busy`` probe first reports busy. It is removed when no
        restart is requested any more and the update has finished.
        """
        asked = {
            f"{reason} {slot}": revision
            for slot, each in questions.items()
            for reason, revision in each  # the newest revision comes last
        }
        is_starting = now < self._started_at + STARTUP_GRACE_PERIOD
        timers = {
            key: timer.advance(asked.get(key, 0), now)
            for key, timer in self._timers.items()
            if key in asked or is_starting or self._is_update_unfinished(key, timer)
        }
        for probe in (each for each, is_busy in self._is_busy.items() if is_busy):
            key = f"{probe.question[0]} {probe.slot}"
            timers.setdefault(key, BusyTimer(revision=asked[key], counted_at=now))
        if timers != self._timers:
            with suppress(StoreError):  # a full disk then prolongs the wait after a restart
                self._agent.device.store.state.save(TIMERS_FILE, timers or None)
        self._timers = timers
        self._expired &= timers.keys()

    def _is_update_unfinished(self, key: str, timer: BusyTimer) -> bool:
        """Return whether the update that a ``busy`` probe has delayed is still unfinished here.

        It is while a local replica of the deployment is below the timer's revision, unless the
        newest revision has failed. The timer must then keep running even while no restart is
        requested, as between two replicas' restarts. ``key`` is the timer's restart reason and
        replica ID, separated by a space.
        """
        agent = self._agent
        reason, _, slot = key.partition(" ")
        newest = agent.ledger.site_revisions.get(deployment_of(slot))
        if reason != "update" or newest is None or slot not in agent.assigned:
            return False
        local = (each for each in agent.assigned.values() if each.deployment == newest.name)
        is_behind = any(each.version < timer.revision for each in local)
        gates = agent.rollouts.revision_change_conditions()
        return is_behind and not gates.has_revision_failed(newest)

    def _answer(self, guard: Guard, questions: Iterable[Question], now: float) -> BusyAnswer:
        slot = guard.replica.slot
        container = self._container(slot)
        results: dict[bool | None, list[Question]] = defaultdict(list)
        for question in questions:
            is_busy: bool | None = False  # None until the probe has answered
            if container is not None:
                is_busy = self._is_busy.get(_BusyProbe(slot, container.process_key, question))
            # A guard that is new in a revision waits for its dependencies to get that revision.
            is_new = question[0] == "update" and question[1] <= guard.replica.version
            if now < self._starting_until.get(slot, 0) and not is_new:
                is_busy = True
            if is_busy and self._has_expired(guard, question, now):
                is_busy = False
            results[is_busy].append(question)
        name = guard.replica.workload.name
        return BusyAnswer(name, guard.busy.at_most, tuple(results[False]), tuple(results[True]))

    def _has_expired(self, guard: Guard, question: Question, now: float) -> bool:
        """Return whether a replica has been busy for longer than ``at_most``; log that once."""
        key = f"{question[0]} {guard.replica.slot}"
        if key not in self._timers or self._timers[key].elapsed(now) < guard.busy.at_most:
            return False
        if key not in self._expired:
            self._expired.add(key)
            limit = format_exact_duration(guard.busy.at_most)
            text = f"still busy after {limit} (busy.at_most), so it delays the restart no longer"
            self._agent.emit_event("busy expired", guard.replica.slot, text)
        return True

    def _publish(
        self,
        guards: list[Guard],
        answers: Mapping[Slot, BusyAnswer],
        requests: Iterable[RestartRequest],
    ) -> None:
        by_key: dict[str, list[BusyAnswer]] = defaultdict(list)
        for guard in guards:
            replica = guard.replica
            answer = answers.get(replica.slot) or BusyAnswer(
                replica.workload.name, guard.busy.at_most
            )
            for subject in guard.site_needs:
                by_key[rules.answer_key(replica.deployment, subject)].append(answer)
        entries: dict[str, object] = {key: rules.combine_answers(e) for key, e in by_key.items()}
        questions: dict[str, set[Question]] = defaultdict(set)
        for request in (each for each in requests if self._is_needed_at_site(each.slot)):
            key = rules.request_key(deployment_of(request.slot), request.subject)
            questions[key].add((request.reason, request.revision))
        entries |= {key: sorted(each)[:QUESTIONS_MAX] for key, each in questions.items()}
        self._gossip.publish({key: msgspec.msgpack.encode(e) for key, e in entries.items()})

    def _is_needed_at_site(self, slot: str) -> bool:
        own = (each for each in self._agent.revisions.values() if each.name == deployment_of(slot))
        return any(workload_of(slot) in dependencies.needed_at_site(e.workloads) for e in own)

    def _is_new_workload(self, request: RestartRequest) -> bool:
        """Return whether an earlier revision that this device has lacks the request's workload."""
        return any(
            workload_of(request.slot) not in each.workloads_by_name
            for each in self._agent.revisions.values()
            if each.name == deployment_of(request.slot) and each.version < request.revision
        )

    def _find_hold(
        self, request: RestartRequest, local: list[BusyAnswer], now: float
    ) -> Blocker | None:
        """Return why a planned restart must wait for a ``busy`` probe, or None if it may go ahead.

        ``local`` has the answers of this device's probes; the neighbours' answers come from gossip.
        A neighbour's answer is ignored once the restart has waited for that probe's ``at_most``, so
        a hung neighbour cannot block it for ever.
        """
        key = rules.answer_key(deployment_of(request.slot), request.subject)
        waited = now - self._requested_at[request]
        answers = {name: e for name, e in self._peer_entries(key, BusyAnswer) if waited < e.at_most}
        if local:
            answers[self._agent.device.name] = rules.combine_answers(local)
        gossip_at = max(self._started_at, self._mesh.view.reconnected_at) + STARTUP_GRACE_PERIOD
        may_lack_gossip = now < gossip_at
        if request.is_first_start:  # a guard announces itself once it has the revision too
            may_lack_gossip = waited < STARTUP_GRACE_PERIOD and self._is_new_workload(request)
        may_lack_gossip &= self._is_needed_at_site(request.slot)
        return rules.restart_hold(request, answers) or (PROBE_HOLD if may_lack_gossip else None)
