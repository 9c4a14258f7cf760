"""A schedule that is to run once in a site: how many of its moments ran twice.

In virtual time, on the real leases, votes and records of runs; the job is ``strict``,
has no retries, and is due every minute of a wall clock that runs six times as fast.
Sites of 2 to 5 devices lose up to 30 % of their datagrams and delay them up to a
second. About every third moment a device loses its power or the site splits, and as
often some device claims the job, whether its holder lives or not: worse than any
verdict of the mesh. Programs and Podman are invented.

To show that doubles would be seen, a tenth as many moments are played with devices that
do not listen to what the voters wrote down.
"""

import argparse
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from msgspec.structs import replace

from edge.model import Run
from edge.names import Slot
from edge.runs import schedule
from edge.sim.device.disk import SimDisk
from edge.sim.device.jobs import SimRuns
from node.containers.replica import Container, Replica
from node.lease import protocol
from node.lease.manager import AddressedLeaseMessage, DesiredLease, LeaseManager
from node.lease.protocol import Voter
from tests.bench import measure
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.support.replicas import a_container, a_replica, a_workload, exited

SLOT, LEASE, EPOCH = Slot("web/web.1"), 8.0, 1_800_000_000.0
JOB = a_replica(
    SLOT,
    workload=a_workload(failover="strict", lease=LEASE, run=Run(at="* * * * *")),
    issued_at=EPOCH,
)
STEP, FASTER = 0.5, 6.0
STEPS = round(60.0 / FASTER / STEP)
"""From one moment to the next."""
MOMENTS = 50
"""In the life of one site."""
OFTEN = 1 / (3 * STEPS)
LASTS, WORKS = (0.5, 15.0), (0.5, 6.0)
"""Seconds of a fault, and of a run."""


@dataclass(kw_only=True)
class Device:
    """One device; a power cut leaves its disk, and its voter's terms and notes."""

    leasing: LeaseManager
    disk: SimDisk
    runs: SimRuns = field(init=False)
    term: int = 0
    """In which it wants the job, 0 while it does not."""
    container: Container | None = None
    ends_at: float = 0.0
    asked: str = ""
    """What the voters are to write down."""
    boots_at: float = 0.0


class Site:
    """Devices that all vote, their network, and their bad luck."""

    def __init__(self, seed: int, *, has_notes: bool = True) -> None:
        self.rng, self.has_notes, self.now = Random(seed), has_notes, 0.0
        self.names = [f"d-{each}" for each in range(self.rng.randint(2, 5))]
        self.loss = self.rng.choice([0.0, 0.05, 0.3])
        self.delay = self.rng.choice([0.1, 1.0])
        self.mail: list[tuple[float, str, str, bytes]] = []
        self.apart: set[str] = set()
        self.heals_at, self.term = 0.0, 1
        self.starts: Counter[float] = Counter()
        self.faults: Counter[str] = Counter()
        self.devices: dict[str, Device] = {}
        for name in self.names:
            self._boot(Voter(me=name, longest_lease=LEASE), SimDisk(self.rng))
        self.devices[self.names[0]].term = self.term

    def play(self) -> "Site":
        """Let all its moments pass."""
        for step in range(MOMENTS * STEPS):
            self.now = step * STEP
            self._befall()
            self._deliver()
            for name, device in self.devices.items():
                if self.now >= device.boots_at:
                    self._work(device)
                    self._ask(name, device)
        return self

    def _boot(self, voter: Voter, disk: SimDisk) -> Device:
        voter.set_voters(1, self.names, self.now)
        leasing = LeaseManager(me=voter.me, voter=voter)
        device = self.devices[voter.me] = Device(leasing=leasing, disk=disk)
        device.runs = SimRuns(
            folder=Path(),
            node=voter.me,
            outputs_folder="",
            wall=lambda: EPOCH + FASTER * self.now,
            floor=lambda: EPOCH,
            clock=lambda: self.now - device.boots_at,
            emit_event=lambda *_, **__: None,
            wake_reconciler=lambda: None,
            record_note=leasing.record_note,
            disk=disk,
        )
        return device

    def _befall(self) -> None:
        rng, name = self.rng, self.rng.choice(self.names)
        if rng.random() < OFTEN:
            self.term += 1
            self.faults["claims"] += 1
            self.devices[name].term = self.term
        if rng.random() >= OFTEN:
            return
        until = self.now + rng.uniform(*LASTS)
        if rng.random() < 0.5:
            self.faults["splits"] += 1
            self.apart = set(rng.sample(self.names, rng.randrange(1, len(self.names))))
            self.heals_at = until
            return
        self.faults["power cuts"] += 1
        old = self.devices[name]
        kept = old.leasing.voter
        voter = Voter(me=name, longest_lease=LEASE, terms=kept.terms, notes=kept.notes)
        voter.abstain(until)
        new = self._boot(voter, old.disk)
        new.boots_at, new.term = until, old.term

    def _post(self, sender: str, mail: list[AddressedLeaseMessage]) -> None:
        for to, message in mail:
            is_across = (sender in self.apart) != (to in self.apart)
            is_cut = is_across and self.now < self.heals_at
            if not is_cut and self.rng.random() >= self.loss:
                at = self.now + self.rng.uniform(0.0, self.delay)
                self.mail.append((at, sender, to, protocol.encode(message)))

    def _deliver(self) -> None:
        due = sorted(each for each in self.mail if each[0] <= self.now)
        self.mail = [each for each in self.mail if each[0] > self.now]
        for _, sender, to, body in due:
            device, message = self.devices[to], protocol.decode(body)
            if message is not None and self.now >= device.boots_at:
                self._post(to, device.leasing.receive(sender, message, self.now))

    def _ask(self, name: str, device: Device) -> None:
        """Keep a lease or get one; give way to a higher term that voters name."""
        denial = device.leasing.conflicting_holder(SLOT)
        if denial is not None and denial[1] > device.term:
            device.term = 0
        if device.term and self.term > device.term and self.rng.random() < 0.1:
            device.term = 0  # it has heard of the newer claim
        wanted = {SLOT: DesiredLease(term=device.term, lease=LEASE)} if device.term else {}
        is_running = device.container is not None and device.container.is_running
        running = frozenset({SLOT} if is_running else ())
        self._post(name, device.leasing.step(wanted, running, self.now))

    def _work(self, device: Device) -> None:
        """Do what the daemon's loop, Podman and the guard do."""
        note = device.leasing.notes(self.now).get(SLOT)
        held = device.container
        if held and held.is_running and (note is None or self.now >= device.ends_at):
            code = 137 if note is None else 0
            held = device.container = exited(held, code, started_at=1, exited_at=2)
        if note is None:
            device.asked = ""
            return
        job = replace(JOB, note=note if self.has_notes else "")
        busy = frozenset({SLOT} if device.asked else ())
        (due,) = device.runs.advance([job], [held] if held else [], busy, {})
        if due.attempt is not None and not device.runs.states[SLOT].has_started:
            self._start(device, due)

    def _start(self, device: Device, due: Replica) -> None:
        """Start what is due, as soon as a majority has written that down."""
        assert due.attempt is not None
        if not device.asked:
            device.asked = device.runs.start_note(SLOT)
            device.leasing.record_note(SLOT, device.asked)
        elif device.leasing.is_note_recorded(SLOT, device.asked):
            device.runs.mark_started(SLOT, due.version)
            device.container = replace(a_container(due), attempt=due.attempt)
            device.ends_at, device.asked = self.now + self.rng.uniform(*WORKS), ""
            self.starts[schedule.parse_run_time(due.attempt.run.partition("@")[2])] += 1


def options(parser: argparse.ArgumentParser) -> None:
    """Say how many moments, and from which seed on."""
    parser.add_argument("--moments", type=int, default=10_000)
    parser.add_argument("--first", type=int, default=1)


def counted(first: int, moments: int, *, has_notes: bool = True) -> Counter[str]:
    """Play sites until so many moments had a run; count what came of them."""
    found: Counter[str] = Counter()
    while found["moments that ran"] < moments:
        site = Site(first + found["sites"], has_notes=has_notes).play()
        found.update(site.faults)
        found["sites"] += 1
        found["moments"] += MOMENTS - 1  # the first one is when it was signed
        found["moments that ran"] += len(site.starts)
        found["doubles"] += sum(each > 1 for each in site.starts.values())
        if found["moments"] > 10 * (found["moments that ran"] + MOMENTS):
            raise BenchFailed("cannot count doubles: hardly any moment has a run")
    return found


def measured(chosen: argparse.Namespace) -> Report:
    """Play with the voters' notes, and without."""
    measure.progress(f"until {chosen.moments} moments had a run")
    real = counted(chosen.first, chosen.moments)
    deaf = counted(chosen.first, chosen.moments // 10, has_notes=False)
    return Report(
        bench="once",
        figures=tuple(
            Figure(what=what, who=who, unit="", values=(count,))
            for who, found in (("tutti", real), ("no notes", deaf))
            for what, count in sorted(found.items())
        ),
        targets=(Target(what="doubles", value=real["doubles"], at_most=0, unit=""),),
    )
