"""Real databases on a replicated volume survive power cuts of either device.

Each device has its own ext4 on a loop file. A cut stops the device's processes and kills them. Most
cuts also drop what has not reached the loop file. ``TUTTI_CUTS`` sets the number of cuts.
"""

import os
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import pytest

from node.replication.engine import jobs
from node.replication.engine.copy_store import JOURNAL_FILE, PARTIAL_JOURNAL_FILE
from node.replication.engine.points.spare import PREPARED_FILE
from node.replication.runtime import process
from tests.support import seeds
from tests.support.disks_and_cgroups import FORGETFUL, Cgroup, LoopDisk
from tests.support.live_databases import DATABASES, LiveDatabase
from tests.support.replication import Engine, Pair, Sync, pair_in, tree

CUTS = int(os.environ.get("TUTTI_CUTS") or 200)
ACCOUNTS, COMMITS_PER_SECOND, DISK_MIB = 20_000, 200, 512
ROOMY_DISK_MIB = 2048
MAX_ATTEMPTS = 40
"""The syncs that may pass before a cut hits the phase that it aims at."""
WITHOUT_JOURNAL_SYNC = """
import os
from node.replication.engine import copy_store, main

def fsync(descriptor, real=os.fsync):
    if not os.readlink(f"/proc/self/fd/{descriptor}").endswith(copy_store.PARTIAL_JOURNAL_FILE):
        real(descriptor)

os.fsync = fsync
main.main()
"""

pytestmark = [pytest.mark.long, pytest.mark.timeout(300 + 10 * CUTS)]


@dataclass(frozen=True)
class Cut:
    side: str
    phase: str
    """``writing`` or ``applying`` the journal, ``paused``, ``acknowledged``, or ``any``."""
    drops_writes: bool = True


MIX = (
    Cut("receiver", "applying"),
    Cut("sender", "any"),
    Cut("receiver", "writing"),
    Cut("receiver", "acknowledged"),
    Cut("sender", "paused"),
    Cut("receiver", "any"),
    Cut("receiver", "applying", drops_writes=False),
    Cut("sender", "writing", drops_writes=False),
    Cut("receiver", "applying"),
    Cut("receiver", "any", drops_writes=False),
)


class CopyLostError(AssertionError):
    """The receiver no longer has a sync that it acknowledged."""


@dataclass
class Site:
    """Two devices, of which one runs the database."""

    pair: Pair
    database: LiveDatabase
    disks: dict[str, LoopDisk]
    rng: Random
    acknowledged: int = 0
    acknowledged_rows: int = 0
    durations: dict[str, float] = field(default_factory=dict)
    """How long each phase lasted when it was last seen, so that cuts are spread over it."""

    points: dict[str, object] = field(default_factory=dict)
    """The state of the copy at each restore point, the most valuable first."""

    def take_point(self) -> None:
        """Take a point in the series of the first, which replaces the one before it."""
        state = tree(self.pair.receiver.copy)
        self.pair.note_boot(is_retry=bool(self.points))
        self.sync()
        self.points[self.pair.receiver.points()[-1].id] = state

    def check_points(self) -> None:
        kept = [each.id for each in self.pair.receiver.points() if not each.dropped]
        assert kept[:1] == list(self.points)[:1]
        for point in kept:
            assert tree(self.pair.receiver.export(point)) == self.points[point]

    def start_database(self) -> None:
        self.database.start()
        self.pair.writers = self.database.cgroup.writers

    def sync(self) -> None:
        began_at, sync = time.monotonic(), self.pair.sync()
        self.durations["any"] = time.monotonic() - began_at
        self._note_result(sync)

    def cut(self, cut: Cut) -> None:
        engine, disk = getattr(self.pair, cut.side), self.disks[cut.side]
        sync = self._stop_during(cut.phase, engine)
        if cut.side == "sender":
            self.database.cgroup.set_frozen(is_frozen=True)
        elif cut.drops_writes:
            self._write_back_some_files()
        if cut.drops_writes:
            disk.save_state()
        engine.close()
        if cut.side == "sender":
            self.database.cgroup.kill()
        self._note_result(sync)
        if cut.drops_writes:
            disk.restore_state()
        engine.start()
        if cut.side == "sender":
            self.start_database()

    def check_copy(self) -> None:
        copy = self.pair.receiver.inspect()
        if copy is None or copy.is_damaged or copy.sync < self.acknowledged:
            raise CopyLostError(f"sync {self.acknowledged} was acknowledged; the copy is {copy}")
        rows = self.database.verify(self.pair.receiver.copy)
        assert rows >= self.database.committed_before(copy.taken_at) > 0
        assert rows >= self.acknowledged_rows

    def _stop_during(self, phase: str, engine: Engine) -> Sync:
        """Start syncs until the engine could be stopped at a random moment of a phase."""
        for _ in range(MAX_ATTEMPTS):
            time.sleep(self.rng.uniform(0.02, 0.2))  # for more commits
            sync = self.pair.start_sync()
            while not self._is_in(phase, sync) and not sync.sending.is_done:
                time.sleep(0.0001)
            time.sleep(self.rng.uniform(0, duration := self.durations.get(phase, 0.01)))
            engine.process.send_signal(signal.SIGSTOP)
            os.waitpid(engine.process.pid, os.WUNTRACED)  # returns when all threads have stopped
            is_hit = self._is_in(phase, sync)
            self.durations[phase] = duration * (1.3 if is_hit else 0.6)
            if is_hit:
                return sync
            engine.process.send_signal(signal.SIGCONT)
            assert sync.problems == ("", "")
            self._note_result(sync)
        raise AssertionError(f"no cut has hit the phase {phase!r}")

    def _is_in(self, phase: str, sync: Sync) -> bool:
        if phase in {"writing", "applying"}:
            name = JOURNAL_FILE if phase == "applying" else PARTIAL_JOURNAL_FILE
            return (self.pair.receiver.folder / name).exists()
        if phase == "paused":
            return self.database.cgroup.is_frozen
        return phase == "any" or sync.sending.is_done

    def _write_back_some_files(self) -> None:
        """The kernel may write any part of the copy at any time; it never helps the journal."""
        for path in sorted(self.pair.receiver.copy.rglob("*")):
            if (
                self.rng.random() < 0.3
                and path.is_file()
                and time.time() - path.stat().st_ctime < 2
            ):
                with path.open("rb") as file:
                    os.fdatasync(file.fileno())

    def _note_result(self, sync: Sync) -> None:
        if not sync.problems[0]:
            taken_at = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + sync.sent.taken_at
            self.acknowledged_rows = self.database.committed_before(taken_at)
            # A sync that found no changes stores nothing, not even its number.
            self.acknowledged = sync.number if sync.sending.pauses else self.acknowledged


@contextmanager
def site_with(
    kind: str, command: Sequence[str] = process.COMMAND, disk_mib: int = DISK_MIB
) -> Iterator[Site]:
    """Yield a site after its first sync."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        disks = {
            side: stack.enter_context(closing(LoopDisk(folder / side, disk_mib, FORGETFUL)))
            for side in ("sender", "receiver")
        }
        paths = (disks["sender"].path, disks["receiver"].path)
        cgroup = stack.enter_context(closing(Cgroup()))
        pair = stack.enter_context(pair_in(folder, command, paths))
        database = DATABASES[kind](pair.volume, folder, cgroup, COMMITS_PER_SECOND)
        database.create(ACCOUNTS, is_small=True)
        site = Site(pair, database, disks, Random(f"{seeds.seed()} {kind}"))
        site.start_database()
        site.sync()
        yield site


@pytest.mark.parametrize("kind", DATABASES)
def test_the_copy_is_sound_and_as_new_as_it_says_after_each_power_cut(kind):
    cuts = [MIX[each % len(MIX)] for each in range(-(-CUTS // len(DATABASES)))]
    with site_with(kind) as site:
        site.rng.shuffle(cuts)
        site.cut(Cut("receiver", "acknowledged"))  # soon after the first copy, which has no journal
        site.check_copy()
        for number, cut in enumerate(cuts, 1):
            print(f"seed {seeds.seed()}, {kind}, cut {number}: {cut}")
            if number % len(MIX) == 1:
                site.check_points()
                site.take_point()
            if site.rng.random() < 0.5:  # otherwise the cut may hit the listing of the copy
                site.sync()
            site.cut(cut)
            site.check_copy()
        site.check_points()
        dropping = sum(each.drops_writes for each in cuts)
        print(f"{len(cuts)} cuts, {dropping} of which dropped writes; {site.pair.syncs} syncs")


def test_restore_points_survive_power_cuts_while_their_copy_leaves():
    with site_with("sqlite") as site:
        engine = site.pair.receiver
        disk = site.disks["receiver"]
        for number in range(max(4, CUTS // 10)):
            site.take_point()
            job = engine.submit(jobs.DeleteJob() if number % 2 else jobs.MarkJob(None))
            if number % 3:
                time.sleep(site.rng.uniform(0, site.durations["any"]))
            else:
                assert not job.result().problem
            engine.close()
            disk.save_state()
            disk.restore_state()
            engine.start()
            engine.inspect()
            site.check_points()
            site.sync()


@pytest.mark.parametrize("has_frozen_base", [False, True])
def test_restore_points_survive_power_cuts_while_a_takeover_is_prepared(has_frozen_base):
    with site_with("sqlite", disk_mib=ROOMY_DISK_MIB) as site:
        engine = site.pair.receiver
        disk = site.disks["receiver"]
        for number in range(max(6, CUTS // 20)):
            site.take_point()
            for job in (jobs.PrepareJob(), jobs.MarkJob(None)):
                running = engine.submit(job)
                if number % 3:
                    time.sleep(site.rng.uniform(0, site.durations["any"]))
                else:
                    assert not running.result().problem
                engine.close()
                disk.save_state()
                disk.restore_state()
                engine.start()
                if not number % 3 and isinstance(job, jobs.PrepareJob):
                    assert any(engine.store.rglob(PREPARED_FILE.name))
                site.sync()
            site.check_points()
            if not has_frozen_base:
                engine.run(jobs.DeleteJob(with_points=True))
                site.points.clear()
                site.sync()


def test_the_check_fails_if_the_journal_is_not_synced():
    """This shows that the cuts really drop unsynced writes."""

    def cut_repeatedly(site: Site) -> None:
        for _ in range(20):
            site.cut(Cut("receiver", "applying"))
            site.check_copy()

    command = (sys.executable, "-Pc", WITHOUT_JOURNAL_SYNC)
    with site_with("sqlite", command) as site, pytest.raises(CopyLostError):
        cut_repeatedly(site)
