"""The device's state store under power cuts. Needs root.

The power is cut while documents, counters and the assignment are written. After the boot, the state
is that before or after the step, and never damaged.
"""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

from edge import trust
from node.device.store import StateStore
from tests.support import builders as a
from tests.support import power_loss, seeds
from tests.support.power_loss import pause_process, record_progress

machine = power_loss.machine

N1 = a.Device("n1")
CUTS = 30
LONGEST_LIFE = 0.03  # seconds between two cuts: a few steps

LIVE = """
import sys
from pathlib import Path
from tests.integration.test_store_power import live
live(Path(sys.argv[1]), Path(sys.argv[2]))
"""


def live(folder: Path, count: Path) -> None:
    """Be a device that gets a newer revision all the time, and never end.

    The number noted is 2 n when revision n is kept, 2 n + 1 when the share says so.
    """
    store, ledger = StateStore(folder), a.empty_ledger(me=N1.id, counts_uses=False)
    for each in a.enrolled(N1):
        keep(store, ledger, each)
    number = 0
    while True:
        number += 1
        keep(store, ledger, a.signed(a.deployment("web", number)))
        record_progress(count, 2 * number)
        places = [a.place("web/web.1", number)]
        store.write_assigned_replicas(places)
        store.prune(ledger, places)
        record_progress(count, 2 * number + 1)


def keep(store: StateStore, ledger: trust.Ledger, data: bytes) -> None:
    """Take one document as the agent does."""
    verdict = trust.judge(data, ledger, a.NOW)
    assert isinstance(verdict, trust.Accepted)
    ledger.record(verdict)
    store.save_documents([verdict], ledger)


@contextmanager
def living(folder: Path, count: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Let a device live in a process of its own until the block ends."""
    count.write_bytes(b"")
    words = [sys.executable, "-c", LIVE, str(folder), str(count)]
    process = subprocess.Popen(words, cwd=Path(__file__).parents[2])
    try:
        end = time.monotonic() + 30
        while not count.stat().st_size:
            assert process.poll() is None, "the device failed"
            assert time.monotonic() < end, "the device does nothing"
            time.sleep(0.01)
        yield process
    finally:
        process.kill()
        process.wait()


def test_power_cut_leaves_the_state_before_or_after_a_step(machine, tmp_path):
    seed = seeds.seed()
    print(f"seed {seed}")
    rng = Random(seed)
    with living(machine.disk / "state", tmp_path / "count") as process:
        for _ in range(CUTS):
            time.sleep(rng.uniform(0, LONGEST_LIFE))
            pause_process(process)
            done = int((tmp_path / "count").read_bytes())
            with machine.booted() as disk:
                check(StateStore(disk / "state"), done)
            process.send_signal(signal.SIGCONT)


def check(store: StateStore, done: int) -> None:
    """Check the stored state against the last step that finished."""
    store.remove_temp_files()
    ledger = a.empty_ledger(me=N1.id, counts_uses=False)
    store.load(ledger)
    assert (store.damaged, store.repaired, store.missing) == ([], [], set())
    assert ledger.members[N1.id].member.name == "n1"
    assert ledger.deployments["web"].version in {done // 2, (done + 1) // 2}
    runs = [place.version for place in store.read_assigned_replicas()] or [0]
    assert runs[0] in {(done - 1) // 2, done // 2}
    if runs[0]:
        assert store.deployment("web", runs[0]) is not None
