"""The jobs of this device: their records on disk, and what each of them needs now.

One file for each slot. A record is written before anybody acts on it; while the disk
refuses, nothing is started. A step that others follow is over only when what it hands
on is on the disk; a power cut before that has interrupted it, whatever Podman says.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from pathlib import Path
from typing import Protocol, Unpack

from msgspec import Struct, field
from msgspec.structs import replace

from edge import files
from edge.errors import ConfigError, StoreError, WireError
from edge.events.parts import DeviceParts
from edge.names import Slot, deployment_of
from edge.runs import needs
from edge.runs.needs import Need
from node.containers.config import run_files, run_mounts
from node.containers.replica import Container, Message, Replica
from node.device import checksum
from node.runs import clock, course, notes, record
from node.runs.course import Job, JobMoment
from node.runs.inbox import Inbox
from node.runs.outputs import Outputs
from node.runs.record import RECORD_MAX, JobRecord, Past
from node.runs.stand import Stand, stand
from node.runs.workflow import Workflow


class Stumbling(Protocol):
    """What happened when others worked on a job's container."""

    @property
    def problem(self) -> str:
        """Return why the last action on it failed."""


class Tell(Protocol):
    """Writes down an event."""

    def __call__(
        self, kind: str, subject: str, text: str, **parts: Unpack[DeviceParts]
    ) -> None:
        """Say what happened, and to what."""


DISK_AGAIN = 10.0
"""Seconds until a disk that refused is tried again."""
DAMAGED, INBOXES = ".damaged", "messages"
BOOT = ".boot"
"""Beside the record of a step: in which boot its last attempt was begun."""
BOOT_ID = "/proc/sys/kernel/random/boot_id"


class Runs(Struct, kw_only=True):
    """All work here that ends."""

    folder: Path
    node: str
    handed: str
    """The folder in which steps of workflows hand something on."""
    wall: Callable[[], float]
    """Seconds since the epoch, by the device's clock."""
    floor: Callable[[], float]
    """A time that has passed for certain."""
    clock: Callable[[], float]
    """Seconds since boot."""
    tell: Tell
    woken: Callable[[], None]
    """Has the work look at its jobs now."""
    write_down: Callable[[Slot, str], None]
    """Has the voters of the site write down how a ``strict`` job is."""
    troubles: dict[Slot, str] = field(default_factory=dict)
    """Why no message can come to a function."""
    stands: dict[str, Stand] = field(default_factory=dict)
    """By slot, as of the last turn."""
    outputs: Outputs = field(default_factory=Outputs)
    boot: str = field(default_factory=lambda: files.glance(BOOT_ID))
    """Tells this start of the device from all others."""
    _jobs: dict[Slot, Job] = field(default_factory=dict)
    _needed: frozenset[str] = frozenset()
    """Jobs whose output a step reads, by name."""
    _swept_for: set[str] | None = None
    """The deployments beside which nothing was found."""
    _records: dict[Slot, JobRecord] = field(default_factory=dict)
    _inboxes: dict[Slot, Inbox] = field(default_factory=dict)
    _refused: set[Slot] = field(default_factory=set)
    """Jobs whose record the disk did not take."""
    _gone: dict[str, float] = field(default_factory=dict)
    """Container → since when its process is gone while Podman believes in it."""

    def turn(
        self,
        replicas: Iterable[Replica],
        containers: Iterable[Container],
        busy: AbstractSet[str],
        trails: Mapping[str, Stumbling],
    ) -> tuple[Replica, ...]:
        """Return these replicas, jobs with the attempt that they are to run now.

        ``busy`` are slots that something is done to, ``trails`` say what failed.
        """
        found = tuple(replicas)
        jobs = {each.slot: each for each in found if each.workload.run}
        if not jobs and not self._jobs:
            return found
        self._jobs = dict(self._in_order(jobs.values()))
        self._needed = frozenset(
            f"{each.deployment}/{name}" for each in found for name in each.inputs
        )
        seen = list(containers)
        self.stands = {}
        for slot, job in self._jobs.items():
            attempted = [each for each in seen if each.slot == slot and each.attempt]
            moment = self._moment(slot, attempted)
            trail = trails.get(slot)
            problem = trail.problem if trail else ""
            moment = replace(moment, is_busy=slot in busy, problem=problem)
            self._refused.discard(slot)
            self._follow(slot, job, moment)
            now = stand(self._record(slot), job, moment)
            if slot in self._refused:
                now = replace(now, wake_at=moment.since_boot + DISK_AGAIN)
            self.stands[slot] = now
        self.outputs.watch(filter(None, map(self._output, self._jobs)))
        return tuple(self._due(each) if each.slot in jobs else each for each in found)

    def begin(self, slot: Slot, version: int) -> None:
        """Write down that the process of a job is started now.

        Raises `StoreError` where that cannot be: then it must not be started.
        """
        if slot in self._jobs:
            if self._hands_on(slot) and self._begun_in(slot) != self.boot:
                files.write(Path(f"{self._path(slot)}{BOOT}"), self.boot.encode())
            now = replace(self.now(), container=None)
            self._write(slot, course.begun(self._record(slot), version, now))

    def note(self, slot: Slot) -> str:
        """Return what the voters write down before a ``strict`` job is started."""
        job = self._jobs.get(slot)
        run = self._record(slot).open if job and job.is_strict else None
        return notes.begun(run.name, run.attempts + 1) if run else ""

    def call(self, slot: Slot, message: Message | None = None) -> str:
        """Have a job run now, with a message if there is one; return the run's name.

        Raises `ConfigError` where one is under way, or no message is taken.
        """
        job = self._jobs.get(slot)
        if job is None:
            raise ConfigError(f"cannot run {slot}: it is no job, it runs all the time")
        known = self._record(slot)
        if known.open is not None or job.is_followed:
            problem = f"cannot run {slot}: {known.runs[-1].name} has not ended"
            raise ConfigError(f"{problem}; try again after that")
        letter = 0
        if message is not None:
            if not job.run.is_function:
                problem = f"cannot give {slot} a message: it is run without one"
                raise ConfigError(f"{problem}; see `run` in its manifest")
            letter = self.inbox(slot).put(message.topic, message.payload)
        self._write(slot, course.called(known, job, self.now(), letter))
        self.woken()
        return self._record(slot).runs[-1].name

    def message_of(self, slot: Slot, name: str) -> Message:
        """Return what a run was for; raise `ConfigError` where that is gone."""
        number = course.letter_of(name)  # more messages are kept than runs
        letter = self.inbox(slot).read(number) if number else None
        if letter is None:
            raise ConfigError(f"cannot run {name} again: its message is not kept here")
        if letter.is_too_large:
            raise ConfigError(f"cannot run {name} again: {course.TOO_LARGE}")
        return Message(topic=letter.topic, payload=letter.payload)

    def run(self, slot: Slot, name: str) -> Past | None:
        """Return what is known of one run, None for one that was forgotten."""
        found = (each for each in self._record(slot).runs if each.name == name)
        return next(found, None)

    def known(self, slot: Slot) -> JobRecord:
        """Return what is known of the runs of a job."""
        return self._record(slot)

    def only(self, deployments: Iterable[str]) -> None:
        """Forget the jobs of deployments that have ended, and all they left.

        A job that is elsewhere for now loses nothing: it may come back to its messages.
        """
        kept = {*deployments, *map(deployment_of, self._jobs)}
        if kept == self._swept_for:  # every turn asks, also those of an idle device
            return
        handed = Path(self.handed).glob("*") if self.handed else ()  # "" is not "."
        found = (*self.folder.glob("*+*"), *self.folder.glob(f"{INBOXES}/*+*"), *handed)
        left = [each for each in found if each.name.partition("+")[0] not in kept]
        for path in left:
            if path.parent != self.folder:
                run_files.remove(str(path))
                continue
            with suppress(StoreError):  # the next turn tries again
                files.remove(path)
        self._swept_for = None if left else kept
        for slot in {*self._records, *self._inboxes}:
            if deployment_of(slot) not in kept:
                self._records.pop(slot, None)
                self._inboxes.pop(slot, None)

    def forget(self, deployment: str, job: str) -> None:
        """Forget the runs of a job that is not assigned here now."""
        for path in self.folder.glob(f"{deployment}+{job}[.@~]*"):
            slot = Slot(path.name.removesuffix(BOOT).replace("+", "/"))
            if slot not in self._jobs:
                self._records.pop(slot, None)
                with suppress(StoreError):
                    files.remove(path)

    def _due(self, replica: Replica) -> Replica:
        """Return a job with what it is to run now, and what comes in."""
        attempt = self.stands[replica.slot].attempt
        return replace(replica, attempt=attempt, message=self._message(replica.slot))

    def _message(self, slot: Slot) -> Message | None:
        """Return what the open run of a job is for, if that is a message."""
        run = self._record(slot).open
        letter = self.inbox(slot).read(run.letter) if run and run.letter else None
        if letter is None:
            return None
        return Message(topic=letter.topic, payload=letter.payload)

    def inbox(self, slot: Slot) -> Inbox:
        """Return the messages that wait for a function."""
        if slot not in self._inboxes:
            # A message with the number of a run that is over would pass for done.
            last = max((each.letter for each in self._record(slot).runs), default=0)
            self._inboxes[slot] = Inbox(self.folder / INBOXES / _file(slot), after=last)
        return self._inboxes[slot]

    def _letter(self, replica: Replica) -> int:
        """Return the message that is next, without those whose run is over."""
        if replica.workload.run is None or not replica.workload.run.is_function:
            return 0
        inbox = self.inbox(replica.slot)
        over = {
            each.letter: each.state == "done"
            for each in self._record(replica.slot).runs
            if each.letter and not each.is_open
        }
        for number, is_done in over.items():
            inbox.close(number, is_done=is_done)
        return inbox.first

    def _in_order(self, jobs: Iterable[Replica]) -> Iterator[tuple[Slot, Job]]:
        """Yield the jobs of this device, each with its part in a workflow."""
        by_deployment: dict[str, list[Replica]] = {}
        for each in jobs:
            by_deployment.setdefault(each.deployment, []).append(each)
        for here in by_deployment.values():
            # Of several replicas, the first one leads: steps have one on each device.
            first = {each.workload.name: each for each in reversed(here)}
            flow = Workflow(
                needs={e.workload.name: _before(e) for e in here if e.inputs},
                records={name: self._record(e.slot) for name, e in first.items()},
                version=here[0].version,
            )
            for each in here:
                name = each.workload.name
                leads = first.get(flow.first(name))
                letter = self._letter(each)
                is_large = bool(letter) and self.inbox(each.slot).is_too_large(letter)
                yield (
                    each.slot,
                    replace(
                        _job(each, self.node),
                        letter=letter,
                        is_letter_too_large=is_large,
                        trouble=self.troubles.get(each.slot, ""),
                        first=leads.workload.run if leads else None,
                        step=flow.state(name) if each.inputs else None,
                        step_of=flow.run(name),
                        is_followed=flow.is_under_way(name),
                    ),
                )

    def _follow(self, slot: Slot, job: Job, moment: JobMoment) -> None:
        before = self._record(slot)
        found = course.turn(before, job, moment)
        if self._waits_for_disk(slot, found.record, moment):
            return
        if found.record != before:
            is_running = moment.container is not None and moment.container.is_running
            if moment.handed > run_mounts.HANDED_MAX and not is_running:
                # First, as the record may need the room.
                self.outputs.discard(self._output(slot), moment.handed)
            try:
                self._write(slot, found.record)
            except StoreError as error:
                self.tell("failed", "store", str(error))
                self._refused.add(slot)
                return
            last = found.record.runs[-1] if found.record.runs else None
            if job.is_strict and last and last.state == "done" and last.attempts:
                # Whoever has this job next need not repeat it.
                self.write_down(slot, notes.ended(last.name, last.attempts))
            self.woken()  # it may be the turn of others now
            self._sweep(job.name.partition("/")[0])
        for each in found.told:
            self.tell("run", slot, each.text, **each.parts)

    def _waits_for_disk(self, slot: Slot, after: JobRecord, moment: JobMoment) -> bool:
        """Return whether a run would be over before what it hands on is safe."""
        run, folder = self._record(slot).open, self._output(slot)
        is_over = run is not None and (not after.open or after.open.name != run.name)
        has_any = 0 < moment.handed <= run_mounts.HANDED_MAX
        if not (is_over and has_any and self._hands_on(slot)):
            return False
        if folder in self.outputs.saved:
            return False
        self.outputs.save_soon(folder)
        return True

    def _has_lost_output(self, slot: Slot) -> bool:
        """Return whether the disk may lack some of what an ended attempt handed on."""
        folder = self._output(slot)
        if not (folder and self._hands_on(slot)):
            return False
        if problem := self.outputs.saved.get(folder):
            self.tell("failed", "store", problem)
        return bool(problem) or self._begun_in(slot) not in {"", self.boot}

    def _hands_on(self, slot: Slot) -> bool:
        return self._jobs[slot].name in self._needed

    def _begun_in(self, slot: Slot) -> str:
        return files.glance(f"{self._path(slot)}{BOOT}")

    def _sweep(self, deployment: str) -> None:
        """Remove what was handed on in runs that are over and followed by others."""
        runs = [
            each.name
            for slot, job in self._jobs.items()
            if job.name.startswith(f"{deployment}/")
            for each in self._record(slot).runs[-1:]
        ]
        run_files.keep_only(self.handed, deployment, runs)

    def _moment(self, slot: Slot, attempted: list[Container]) -> JobMoment:
        """Return the present, with the container of a job's newest attempt."""
        open_run = self._record(slot).open
        container = max(
            attempted,
            key=lambda each: (
                open_run is not None
                and each.attempt is not None
                and each.attempt.run == open_run.name,
                each.is_running,
                each.attempt.number if each.attempt else 0,
                each.started_at,
            ),
            default=None,
        )
        is_running = container is not None and container.is_running
        if not is_running and self._has_lost_output(slot):
            container = None  # how it ended counts for nothing
        now = replace(self.now(), handed=self._handed(slot, is_running=is_running))
        if container is None or not container.is_lost:
            self._gone.pop(slot, None)
            return replace(now, container=container)
        gone_at = self._gone.setdefault(slot, now.since_boot)
        return replace(now, container=container, gone_for=now.since_boot - gone_at)

    def _handed(self, slot: Slot, *, is_running: bool) -> int:
        """Return the bytes that the attempt which was begun has handed on."""
        folder = self._output(slot)
        counted = self.outputs.sizes.get(folder, 0)
        if is_running or not folder or counted > run_mounts.HANDED_MAX:
            return counted
        return run_files.size(folder)

    def _output(self, slot: Slot) -> str:
        """Return the folder that a job writes to, "" while no attempt is begun."""
        run = self._record(slot).open
        if run is None or run.state != "running":
            return ""
        deployment, _, name = self._jobs[slot].name.partition("/")
        return f"{run_mounts.folder(self.handed, deployment, run.name)}/{name}"

    def now(self) -> JobMoment:
        """Return the time, and whether the clock may be believed."""
        wall, since_boot = self.wall(), self.clock()
        is_past_floor = wall >= self.floor()
        has_clock = is_past_floor and clock.is_set(since_boot)
        return JobMoment(wall=wall, since_boot=since_boot, has_clock=has_clock)

    def _record(self, slot: Slot) -> JobRecord:
        known = self._records.get(slot)
        if known is None:
            known = self._records[slot] = self._read(slot)
        return known

    def _read(self, slot: Slot) -> JobRecord:
        path = self._path(slot)
        try:
            content = checksum.read(path, at_most=RECORD_MAX)
            return record.decode(content) if content else JobRecord()
        except (StoreError, WireError) as error:
            self.tell("damaged", slot, f"{error}; what its containers show counts")
            with suppress(OSError):  # then it is found damaged once more
                path.replace(path.with_name(f"{path.name}{DAMAGED}"))
            return JobRecord()

    def _write(self, slot: Slot, changed: JobRecord) -> None:
        checksum.write(self._path(slot), record.encode(changed))
        self._records[slot] = changed

    def _path(self, slot: Slot) -> Path:
        return self.folder / _file(slot)


def _before(step: Replica) -> tuple[Need, ...]:
    """Return what a step waits for of the jobs before it."""
    return needs.jobs(step.workload, step.inputs)


def _file(slot: Slot) -> str:
    return slot.replace("/", "+")


def _job(replica: Replica, node: str) -> Job:
    run = replica.workload.run
    assert run is not None  # noqa: S101 - asked before
    return Job(
        name=f"{replica.deployment}/{replica.workload.name}",
        node=node,
        version=replica.version,
        run=run,
        issued_at=replica.issued_at,
        ended=replica.ended,
        is_strict=replica.is_strict,
        note=replica.note,
    )
