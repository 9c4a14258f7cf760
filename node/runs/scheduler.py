"""The job scheduler: stores each job's run history and decides which attempt is due.

There is one history file per job replica. It is saved before it is acted on, and nothing starts
while saving fails. A workflow step finishes only once its output is synced to disk; a power cut
before that counts as an interruption, whatever Podman reports.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from pathlib import Path
from typing import Protocol, Unpack

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import ConfigError, RuntimeFailure, StoreError
from edge.events.details import DeviceEventFields
from edge.model.handovers import ATTEMPTS_LIMIT, REPORTED_HANDOVERS_MAX, ReleasedJob, RunAttempts
from edge.names import Slot, deployment_of
from edge.runs import attempts, dependencies, schedule
from edge.util import files
from node.containers.config import run_files, run_mounts
from node.containers.replica import Container, Replica, TriggerMessage
from node.device.state_files import StateFile, StateFolder
from node.runs import clock, earlier_revisions, state_machine, voter_notes
from node.runs.earlier_revisions import EarlierResult
from node.runs.inbox import FunctionInbox, queued_numbers
from node.runs.job_state import JobState, derive_job_state
from node.runs.outputs import JobOutputs
from node.runs.record import MAX_JOB_RECORD_BYTES, JobRecord, JobRun
from node.runs.state_machine import JobConfig, JobObservation
from node.runs.workflow import Workflow


class ContainerActionFailure(Protocol):
    """The last failure of a container action (such as a start), as the job scheduler reads it."""

    @property
    def problem(self) -> str:
        """Return why the last action on the replica's container failed."""


class JobEventEmitter(Protocol):
    """Records an event in the device's event log."""

    def __call__(
        self, kind: str, subject: str, text: str, **parts: Unpack[DeviceEventFields]
    ) -> None:
        """Record an event about ``subject``."""


WRITE_RETRY_INTERVAL = 10.0
"""Seconds between retries after a failed write."""
DAMAGED_FILE_SUFFIX = ".damaged"
INBOX_FOLDER = "messages"
BOOT_ID_FILE_SUFFIX = ".boot"
"""The suffix of the file with the kernel's boot ID for the last attempt of a step or daemon."""
STOPPED_MARK = "stopped"
"""Replaces that ID when a daemon is asked to stop."""
INHERITED_FILE_SUFFIX = ".inherited"
"""The suffix of the file with `JobConfig.inherited`; voters return it only to a new owner."""
NOT_SUBSCRIBED_YET = "connecting to the MQTT broker"
"""A function is not ready before it has subscribed, because it would miss messages."""
BOOT_ID_PATH = "/proc/sys/kernel/random/boot_id"


class JobScheduler(Struct, kw_only=True):
    """Schedules this device's jobs: one-off, cron and message-triggered (functions)."""

    folder: Path
    node: str
    outputs_folder: str
    """The folder in which workflow steps leave their output for later steps."""
    wall: Callable[[], float]
    """Returns seconds since the epoch, by the device's clock."""
    floor: Callable[[], float]
    """Returns a time that has certainly passed, to detect a clock that is not set."""
    clock: Callable[[], float]
    """Returns seconds since boot."""
    emit_event: JobEventEmitter
    wake_reconciler: Callable[[], None]
    record_note: Callable[[Slot, str], None]
    """Asks the site's lease quorum to record the progress of an at-most-once job."""
    has_opening_hours: Callable[[], bool] = lambda: False
    report_left_messages: Callable[[Mapping[Slot, int]], None] = lambda _: None
    """Receives the number of queued messages of each function that has left this device."""
    troubles: dict[Slot, str] = field(default_factory=dict)
    """Replica ID of a function → why it cannot receive messages."""
    awaited_runs: set[str] = field(default_factory=set)
    """The runs whose output must be kept, because an HTTP caller has not yet received it."""
    states: dict[str, JobState] = field(default_factory=dict)
    """Each job's state by replica ID, as of the last call of `advance`."""
    outputs: JobOutputs = field(default_factory=JobOutputs)
    boot: str = field(default_factory=lambda: files.read_small_file_or_empty(BOOT_ID_PATH))
    """The kernel's ID of the current boot."""
    unassigned: set[Slot] = field(default_factory=set)
    """The jobs that have left this device; nobody should wait for their runs."""
    _jobs: dict[Slot, JobConfig] = field(default_factory=dict)
    _stopping: dict[Slot, JobConfig] = field(default_factory=dict)
    """The jobs that are no longer assigned here, but may still be running."""
    _needed: frozenset[str] = frozenset()
    """The names of the jobs whose output a later workflow step reads."""
    _swept_for: set[str] | None = None
    """The set of deployments for which the last cleanup found nothing to delete."""
    _records: dict[Slot, JobRecord] = field(default_factory=dict)
    _inherited: dict[Slot, tuple[RunAttempts, ...]] = field(default_factory=dict)
    _inboxes: dict[Slot, FunctionInbox] = field(default_factory=dict)
    _left_messages: dict[Slot, int] | None = None
    """The last argument of `report_left_messages`; None until the queues have been listed."""
    _refused: set[Slot] = field(default_factory=set)
    """The jobs whose run history could not be written to disk."""
    _gone: dict[str, float] = field(default_factory=dict)
    """Replica ID → since when its process has been gone while Podman reports it running."""
    _interrupted: set[Slot] = field(default_factory=set)
    """The jobs with `STOPPED_MARK`, which a full disk may have refused."""
    _cancelled: AbstractSet[str] = frozenset()
    """The jobs that were unassigned, even briefly, during their current container actions."""

    def advance(
        self,
        replicas: Iterable[Replica],
        containers: Iterable[Container],
        busy: AbstractSet[str],
        failures: Mapping[str, ContainerActionFailure],
    ) -> tuple[Replica, ...]:
        """Update the state of all jobs; return the replicas, each job with its due attempt.

        ``busy`` are the replicas with a container action in progress. ``failures`` has the last
        error of each replica.
        """
        desired = tuple(replicas)
        jobs = {each.slot: each for each in desired if each.workload.run}
        jobs = {slot: job for slot, job in jobs.items() if not self._is_interrupted_by_stop(job)}
        self._cancelled = busy & {*self._cancelled, *(self._jobs.keys() - jobs.keys())}
        existing = list(containers)
        self._unassign_jobs(jobs.keys(), existing, busy)
        self._check_left_messages(jobs.keys())
        if not jobs and not self._jobs:
            return desired
        self._jobs = {
            slot: state_machine.track_schedule_change(self._jobs.get(slot), job, self.wall())
            for slot, job in self._job_configs(jobs.values())
        }
        self._needed = frozenset(f"{e.deployment}/{name}" for e in desired for name in e.inputs)
        self.states = {}
        for slot, job in self._jobs.items():
            attempted = [each for each in existing if each.slot == slot and each.attempt]
            observed = self._observe(slot, attempted)
            failure = failures.get(slot)
            problem = failure.problem if failure else ""
            observed = replace(observed, is_busy=slot in busy, problem=problem)
            self._refused.discard(slot)
            self._advance_job(slot, job, observed)
            state = derive_job_state(self.history(slot), job, observed)
            if slot in self._refused:
                state = replace(state, wake_at=observed.since_boot + WRITE_RETRY_INTERVAL)
            self.states[slot] = state
        self.outputs.set_monitored_folders(filter(None, map(self._output, self._jobs)))
        return tuple(self._due(each) if each.slot in jobs else each for each in desired)

    def _is_interrupted_by_stop(self, job: Replica) -> bool:
        """Return whether `edgectl stop` for all sites interrupts a run, as if the job had left."""
        is_stopped = any(each.removes_containers for each in job.holds)
        return is_stopped and self.history(job.slot).unfinished_run is not None

    def function_slots(self) -> frozenset[str]:
        """Return the replica IDs of the functions, and of the workflow steps that follow them."""
        jobs = self._jobs.items()
        return frozenset(slot for slot, job in jobs if (job.first or job.run).is_function)

    def failed_runs(self) -> dict[str, int]:
        """Return each job's last run, if it failed with no retries left."""
        return {slot: each.failed for slot, each in self.states.items() if each.failed}

    def _unassign_jobs(
        self, assigned: AbstractSet[Slot], containers: list[Container], busy: AbstractSet[str]
    ) -> None:
        """Report the unfinished runs of jobs that have left this device, once they have stopped."""
        self.unassigned.difference_update(assigned)
        known = self._stopping | self._jobs
        self._stopping = {slot: job for slot, job in known.items() if slot not in assigned}
        for slot, job in tuple(self._stopping.items()):
            own = [each for each in containers if each.slot == slot and each.attempt]
            if slot in busy or any(each.is_running for each in own):
                continue
            last = max(own, key=lambda each: each.started_at, default=None)
            # A step whose output is not yet synced to disk has not succeeded.
            is_unfinished = job.has_pending_steps or self._was_interrupted(slot, job)
            observed = replace(self.now(), container=None if is_unfinished else last)
            result = state_machine.unassign_job(self.history(slot), job, observed)
            try:
                if result.record != self.history(slot):
                    self._write(slot, result.record)
            except StoreError as error:
                self.emit_event("failed", "store", str(error))
            for event in result.events:
                self.emit_event("run", slot, event.text, **event.parts)
            del self._stopping[slot]
            self.unassigned.add(slot)

    def _check_left_messages(self, assigned: AbstractSet[Slot]) -> None:
        """Report the accepted messages that cannot run, because their function is elsewhere."""
        if self._left_messages == {} and not self.unassigned:  # called on every pass
            return
        counts = {}
        for folder in self.folder.glob(f"{INBOX_FOLDER}/*+*"):
            slot = Slot(folder.name.replace("+", "/"))
            if slot in assigned or slot in self._stopping:
                continue
            finished = {e.letter for e in self.history(slot).runs if not e.is_running_or_due}
            if queued := queued_numbers(folder) - finished:
                counts[slot] = len(queued)
        for slot in (self._left_messages or {}).keys() - counts.keys() - assigned:
            self._inboxes.pop(slot, None)  # an operator has deleted its folder
        self._left_messages = counts
        self.report_left_messages(counts)

    def mark_started(self, slot: Slot, version: int) -> None:
        """Save that a job's process is starting.

        Raises `StoreError` or `RuntimeFailure` if that fails; the job must then not be started.
        """
        self._raise_if_cancelled(slot)
        if slot in self._jobs:
            recorded = self._attempt_boot_id(slot)
            is_needed = self._has_consumers(slot) or self._jobs[slot].may_run_until_stopped
            if (is_needed or recorded) and recorded != self.boot:
                self._save_boot_id(slot, self.boot)
            self._interrupted.discard(slot)
            started = state_machine.record_attempt_started(self.history(slot), version, self.now())
            self._write(slot, started)

    def expect_stop(self, containers: Iterable[Container]) -> None:
        """Record that the daemon is stopping these job containers, so exit code 0 is not a success.

        This applies only to jobs that could run endlessly. Such a job may really be a server, which
        exits with 0 on its stop signal.
        """
        jobs = self._stopping | self._jobs
        for slot in (Slot(each.slot) for each in containers if each.attempt and each.is_running):
            if slot in jobs and jobs[slot].may_run_until_stopped:
                self._interrupted.add(slot)
                with suppress(StoreError):
                    self._save_boot_id(slot, STOPPED_MARK)

    def _was_interrupted(self, slot: Slot, job: JobConfig) -> bool:
        """Return whether a job's attempt was cut short by a stop or a reboot, and did not finish.

        This is checked only for jobs that could run endlessly. Such a job may really be a server,
        which exits with 0 on its stop signal, so its exit code proves nothing.
        """
        run = self.history(slot).unfinished_run
        if run is None or run.state != "running" or not job.may_run_until_stopped:
            return False
        return slot in self._interrupted or self._attempt_boot_id(slot) not in {"", self.boot}

    def attempt_record_for_quorum(self, slot: Slot) -> str:
        """Return the text that the lease quorum stores before an at-most-once job starts."""
        self._raise_if_cancelled(slot)
        job = self._jobs.get(slot)
        run = self.history(slot).unfinished_run if job and job.is_strict else None
        if run is None:
            return ""
        counts = self._count_attempts(slot)
        return voter_notes.encode_attempt_started(run.name, run.attempts + 1, counts)

    def released_jobs(self, slots: Iterable[str]) -> tuple[ReleasedJob, ...]:
        """Return the attempt counts of jobs that a drain moves away, for their next devices."""
        jobs = (ReleasedJob(slot=each, runs=self._count_attempts(Slot(each))) for each in slots)
        return tuple(each for each in jobs if each.runs)[-REPORTED_HANDOVERS_MAX:]

    def _count_attempts(self, slot: Slot) -> tuple[RunAttempts, ...]:
        own = (
            RunAttempts(
                run=attempts.run_id(e.name),
                attempts=min(e.attempts, ATTEMPTS_LIMIT - 1),
                is_done=e.state == "done",
            )
            for e in self.history(slot).runs
        )
        return self._merge_attempts((*self._inherited_attempts(slot), *own))

    def _merge_attempts(self, counts: Iterable[RunAttempts]) -> tuple[RunAttempts, ...]:
        """Merge several devices' counts of how often a job's runs were attempted.

        Runs that a wrong clock has dated in the future are dropped first. The merge keeps only the
        latest scheduled run, so such a run would displace the real one.
        """
        latest = max(self.wall(), self.floor()) + state_machine.MAX_CLOCK_BACKWARD_JUMP
        return attempts.merge(each for each in counts if each.run <= latest)

    def _inherited_attempts(self, slot: Slot) -> tuple[RunAttempts, ...]:
        if slot not in self._inherited:
            self._inherited[slot] = self._state_folder().load(_inherited_file(slot)) or ()
        return self._inherited[slot]

    def _inherit_attempts(self, job: Replica) -> tuple[RunAttempts, ...]:
        """Return the job's attempts on other devices, and store them if the disk allows."""
        if job.note is None or job.fills_volume or job.must_repeat:
            return ()
        note = voter_notes.parse_last_attempt(job.note)
        known = self._inherited_attempts(job.slot)
        noted = note.counts if note else ()
        counts = self._merge_attempts((*known, *noted, *job.other_runs.attempts))
        if counts != known:
            with suppress(StoreError):  # no attempt can be recorded then, so none starts
                self._state_folder().save(_inherited_file(job.slot), counts)
                self._inherited[job.slot] = counts
        return counts

    def _raise_if_cancelled(self, slot: Slot) -> None:
        """Refuse a start that would go unrecorded, or that another device may have made."""
        if slot in self._cancelled:
            raise RuntimeFailure(f"cannot start {slot}: the job was unassigned during its start")

    def trigger_job_run(self, slot: Slot, message: TriggerMessage | None = None) -> str:
        """Start a job now, optionally with a message; return the run's name.

        Raises `ConfigError` if a run is in progress or the job takes no message.
        """
        job = self._jobs.get(slot)
        if job is None and slot not in self.unassigned:
            raise ConfigError(f"cannot run {slot}: it is a service, not a job")
        if job is None or job.is_stopped:
            raise ConfigError(f"cannot run {slot}: it is stopped; see `edgectl start`")
        history = self.history(slot)
        if history.unfinished_run is not None or job.has_pending_steps:
            problem = f"cannot run {slot}: {history.runs[-1].name} has not finished"
            raise ConfigError(f"{problem}; try again when it has")
        number = 0
        if message is not None:
            if not job.run.is_function:
                problem = f"cannot send {slot} a message: it is not a function"
                raise ConfigError(f"{problem}; check the workload's `run` setting in the manifest")
            number = self.inbox(slot).put(message.topic, message.payload, message.request)
        self._write(slot, state_machine.add_manual_run(history, job, self.now(), number))
        self.wake_reconciler()
        return self.history(slot).runs[-1].name

    def triggering_message_of_run(self, slot: Slot, name: str) -> TriggerMessage:
        """Return the message that triggered a run; raise `ConfigError` if it was deleted."""
        number = state_machine.trigger_message_number(name)  # more messages are kept than runs
        message = self.inbox(slot).read(number) if number else None
        if message is None:
            raise ConfigError(f"cannot run {name} again: its message is no longer stored")
        if message.is_too_large:
            raise ConfigError(f"cannot run {name} again: {state_machine.MESSAGE_TOO_LARGE_REASON}")
        return message.to_trigger_message()

    def find_run(self, slot: Slot, name: str) -> JobRun | None:
        """Return a run by name, or None if it is no longer in the history."""
        return self.history(slot).find_run(name)

    def prune(self, deployments: Iterable[str]) -> None:
        """Delete the records, messages and outputs of removed deployments.

        A job that has only moved to another device keeps them, because it may return.
        """
        active = {*deployments, *map(deployment_of, self._jobs)}
        if active == self._swept_for:  # called on every pass, even when idle
            return
        # An empty path would be the working directory.
        outputs = Path(self.outputs_folder).glob("*") if self.outputs_folder else ()
        paths = (*self.folder.glob("*+*"), *self.folder.glob(f"{INBOX_FOLDER}/*+*"), *outputs)
        obsolete = [each for each in paths if each.name.partition("+")[0] not in active]
        for path in obsolete:
            if path.parent != self.folder:
                run_files.remove_job_folder(str(path))
                continue
            with suppress(StoreError):  # the next pass tries again
                files.remove(path)
        self._swept_for = None if obsolete else active
        if not self.awaited_runs:
            self.unassigned = {each for each in self.unassigned if deployment_of(each) in active}
        for slot in {*self._records, *self._inboxes}:
            if deployment_of(slot) not in active:
                self._records.pop(slot, None)
                self._inherited.pop(slot, None)
                self._inboxes.pop(slot, None)

    def forget_job_runs(self, deployment: str, job: str) -> None:
        """Forget the runs of a job that is not assigned here now."""
        for path in self.folder.glob(f"{deployment}+{job}[.@~]*"):
            slot = Slot(path.name.removesuffix(BOOT_ID_FILE_SUFFIX).replace("+", "/"))
            if slot not in self._jobs:
                self._records.pop(slot, None)
                with suppress(StoreError):
                    files.remove(path)

    def _due(self, replica: Replica) -> Replica:
        """Return a job's replica with its due attempt and message."""
        attempt = self.states[replica.slot].attempt
        return replace(replica, attempt=attempt, message=self._message(replica.slot))

    def _message(self, slot: Slot) -> TriggerMessage | None:
        """Return the message that triggered a job's unfinished run, or None."""
        run = self.history(slot).unfinished_run
        message = self.inbox(slot).read(run.letter) if run and run.letter else None
        return message.to_trigger_message() if message else None

    def inbox(self, slot: Slot) -> FunctionInbox:
        """Return the queue of messages that trigger a job."""
        if slot not in self._inboxes:
            # A message that reused a finished run's number would count as done.
            last = max((each.letter for each in self.history(slot).runs), default=0)
            folder = self.folder / INBOX_FOLDER / _file(slot)
            self._inboxes[slot] = FunctionInbox(folder, after=last)
        return self._inboxes[slot]

    def _next_message(self, replica: Replica) -> int:
        """Remove finished messages from the queue, and return the next one's number."""
        if replica.workload.run is None or not replica.workload.run.is_function:
            return 0
        inbox = self.inbox(replica.slot)
        runs = self.history(replica.slot).runs
        finished = {e.letter: e.state for e in runs if e.letter and not e.is_running_or_due}
        for number, state in finished.items():
            inbox.finish(number, is_done=state == "done")
        return inbox.first

    def _job_configs(self, jobs: Iterable[Replica]) -> Iterator[tuple[Slot, JobConfig]]:
        """Yield each job's replica ID and settings, including its workflow state."""
        by_deployment: dict[str, list[Replica]] = {}
        for each in jobs:
            by_deployment.setdefault(each.deployment, []).append(each)
        for replicas in by_deployment.values():
            # With several replicas the first one leads; steps have one per device.
            first = {each.workload.name: each for each in reversed(replicas)}
            workflow = Workflow(
                needs={
                    e.workload.name: dependencies.job_dependencies(e.workload, e.inputs)
                    for e in replicas
                    if e.inputs
                },
                records={name: self.history(e.slot) for name, e in first.items()},
                version=replicas[0].version,
                counts_from={name: e.counts_from for name, e in first.items() if e.counts_from},
                finished_elsewhere=frozenset(
                    name for name, e in first.items() if self._is_finished_elsewhere(e, first)
                ),
            )
            for each in replicas:
                name = each.workload.name
                leader = first.get(workflow.first_job_in_chain(name))
                number = self._next_message(each)
                is_large = bool(number) and self.inbox(each.slot).is_message_too_large(number)
                run = each.workload.run
                assert run is not None  # noqa: S101 - checked by the caller
                initial_trouble = NOT_SUBSCRIBED_YET if run.topic else ""
                earlier = self._earlier_result(each, first)
                job = JobConfig(
                    name=f"{each.deployment}/{name}",
                    node=self.node,
                    version=each.version,
                    run=schedule.with_make_up(run) if self.has_opening_hours() else run,
                    issued_at=each.issued_at,
                    scheduled_since=each.scheduled_since or each.issued_at,
                    ended=each.version if earlier == "done" else each.ended,
                    counts_from=each.counts_from,
                    is_skipped=earlier == "skipped",
                    must_repeat=each.must_repeat,
                    is_stopped=each.is_stopped,
                    other_runs=each.other_runs,
                    # In a strict group, a job has a lease and a note whatever its revision.
                    is_strict=each.is_at_most_once or each.note is not None,
                    note=each.note,
                    inherited=self._inherit_attempts(each),
                    next_message=number,
                    is_message_too_large=is_large,
                    trouble=self.troubles.get(each.slot, initial_trouble),
                    first=leader.workload.run if leader else None,
                    step=workflow.state(name) if each.inputs else None,
                    workflow_run=workflow.current_run_id(name),
                    workflow_version=workflow.began_in(name),
                    has_pending_steps=workflow.has_pending_steps(name),
                )
                yield each.slot, job

    def _earlier_result(self, job: Replica, jobs: Mapping[str, Replica]) -> EarlierResult:
        if not (job.counts_from or job.term > 1):
            return ""
        workloads = {name: each.workload for name, each in jobs.items()}
        if not dependencies.is_run_once_job(job.workload.name, workloads):
            return ""
        known = (job, *jobs.values())
        records = {each.slot: self.history(each.slot) for each in known}
        inherited = {each.slot: self._inherit_attempts(each) for each in known}
        return earlier_revisions.earlier_result(job, jobs, records, inherited)

    def _is_finished_elsewhere(self, job: Replica, jobs: Mapping[str, Replica]) -> bool:
        runs = self.history(job.slot).runs
        if runs and attempts.run_id(runs[-1].name) and self._earlier_result(job, jobs):
            return True
        finished = (job.ended, job.other_runs.failed)
        return bool(runs) and any(
            state_machine.is_covered_by(runs[-1], e, self.wall()) for e in finished
        )

    def _advance_job(self, slot: Slot, job: JobConfig, observed: JobObservation) -> None:
        before = self.history(slot)
        result = state_machine.advance_job(before, job, observed)
        if self._waits_for_disk(slot, result.record, observed):
            return
        if result.record != before:
            if observed.is_output_too_large and not observed.is_running:
                # Do this first: the record may need the space.
                self.outputs.discard(self._output(slot), observed.output_bytes)
            try:
                self._write(slot, result.record)
            except StoreError as error:
                self.emit_event("failed", "store", str(error))
                self._refused.add(slot)
                return
            last = result.record.last_run
            if job.is_strict and last and last.state == "done" and last.attempts:
                # The job's next owner need not repeat this run.
                counts = self._count_attempts(slot)
                note = voter_notes.encode_run_finished(last.name, last.attempts, counts)
                self.record_note(slot, note)
            self.wake_reconciler()  # later steps may be due now
            self._sweep(deployment_of(slot))
        for event in result.events:
            self.emit_event("run", slot, event.text, **event.parts)

    def _waits_for_disk(self, slot: Slot, after: JobRecord, observed: JobObservation) -> bool:
        """Return whether a run must wait for its output to be synced."""
        run = self.history(slot).unfinished_run
        folder = self._output(slot)
        next_run = after.unfinished_run
        is_over = run is not None and (not next_run or next_run.name != run.name)
        has_any = 0 < observed.output_bytes <= run_mounts.MAX_JOB_OUTPUT_BYTES
        if not (is_over and has_any and self._has_consumers(slot)) or folder in self.outputs.saved:
            return False
        self.outputs.queue_flush_to_disk(folder)
        return True

    def _has_lost_output(self, slot: Slot) -> bool:
        """Return whether a finished attempt's output may be incomplete on disk."""
        folder = self._output(slot)
        if not (folder and self._has_consumers(slot)):
            return False
        if problem := self.outputs.saved.get(folder):
            self.emit_event("failed", "store", problem)
        return bool(problem) or self._attempt_boot_id(slot) not in {"", self.boot}

    def _has_consumers(self, slot: Slot) -> bool:
        return self._jobs[slot].name in self._needed

    def _attempt_boot_id(self, slot: Slot) -> str:
        return files.read_small_file_or_empty(f"{self._path(slot)}{BOOT_ID_FILE_SUFFIX}")

    def _save_boot_id(self, slot: Slot, boot: str) -> None:
        files.write(Path(f"{self._path(slot)}{BOOT_ID_FILE_SUFFIX}"), boot.encode())

    def _sweep(self, deployment: str) -> None:
        """Delete the outputs of all but each job's latest run and the `awaited_runs`."""
        slots = [slot for slot in self._jobs if deployment_of(slot) == deployment]
        runs = [each.name for slot in slots for each in self.history(slot).runs[-1:]]
        run_files.prune_job_outputs(self.outputs_folder, deployment, [*runs, *self.awaited_runs])

    def _observe(self, slot: Slot, attempted: list[Container]) -> JobObservation:
        """Return the current time and the container of a job's newest attempt."""
        open_run = self.history(slot).unfinished_run

        def rank(container: Container) -> tuple[bool, bool, int, int]:
            attempt = container.attempt
            is_open = bool(open_run and attempt and attempt.run == open_run.name)
            number = attempt.number if attempt else 0
            return is_open, container.is_running, number, container.started_at

        container = max(attempted, key=rank, default=None)
        is_running = container is not None and container.is_running
        job = self._jobs[slot]
        if not is_running and (self._has_lost_output(slot) or self._was_interrupted(slot, job)):
            container = None  # ignore its exit status
        now = replace(self.now(), output_bytes=self._output_size(slot, is_running=is_running))
        if container is None or not container.is_running_without_process:
            self._gone.pop(slot, None)
            return replace(now, container=container)
        gone_at = self._gone.setdefault(slot, now.since_boot)
        return replace(now, container=container, gone_for=now.since_boot - gone_at)

    def _output_size(self, slot: Slot, *, is_running: bool) -> int:
        """Return the size in bytes of the current attempt's output."""
        folder = self._output(slot)
        counted = self.outputs.sizes.get(folder, 0)
        if is_running or not folder or counted > run_mounts.MAX_JOB_OUTPUT_BYTES:
            return counted
        return run_files.folder_size(folder)

    def _output(self, slot: Slot) -> str:
        """Return a job's output folder, or "" if no attempt has started."""
        run = self.history(slot).unfinished_run
        if run is None or run.state != "running":
            return ""
        deployment, _, name = self._jobs[slot].name.partition("/")
        return f"{run_mounts.workflow_run_folder(self.outputs_folder, deployment, run.name)}/{name}"

    def now(self) -> JobObservation:
        """Return the current time, and whether the clock is synchronised."""
        wall = self.wall()
        since_boot = self.clock()
        has_clock = wall >= self.floor() and clock.is_clock_synchronised(since_boot)
        return JobObservation(wall=wall, since_boot=since_boot, has_clock=has_clock)

    def history(self, slot: Slot) -> JobRecord:
        """Return a job's run history."""
        if slot not in self._records:
            self._records[slot] = self._read(slot)
        return self._records[slot]

    def _read(self, slot: Slot) -> JobRecord:
        path = self._path(slot)
        try:
            return self._state_folder().load(_record_file(slot)) or JobRecord()
        except StoreError as error:
            self.emit_event("damaged", slot, f"{error}; the job's run history is lost")
            with suppress(OSError):  # otherwise it is reported again
                path.replace(path.with_name(f"{path.name}{DAMAGED_FILE_SUFFIX}"))
            return JobRecord()

    def _write(self, slot: Slot, changed: JobRecord) -> None:
        self._state_folder().save(_record_file(slot), changed)
        self._records[slot] = changed

    def _state_folder(self) -> StateFolder:
        """Return where the records are stored. The simulator overrides this."""
        return StateFolder(self.folder)

    def _path(self, slot: Slot) -> Path:
        return self.folder / _file(slot)


def _record_file(slot: Slot) -> StateFile[JobRecord]:
    return StateFile(
        _file(slot),
        JobRecord,
        on_damage="raise",
        max_bytes=MAX_JOB_RECORD_BYTES,
        order="deterministic",
    )


def _inherited_file(slot: Slot) -> StateFile[tuple[RunAttempts, ...]]:
    name = _file(slot) + INHERITED_FILE_SUFFIX
    return StateFile(name, tuple[RunAttempts, ...], on_damage="ignore")


def _file(slot: Slot) -> str:
    return slot.replace("/", "+")
