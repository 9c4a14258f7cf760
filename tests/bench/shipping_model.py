"""Measure the update of a mounted model on a site of three devices, for two sizes.

The model is one file of random bytes, so nothing compresses. The update overwrites 100 ranges,
which are spread over the file and aligned with nothing.
"""

import filecmp
import random
import time
from pathlib import Path
from typing import NamedTuple

from tests.bench import shipping_memory, uplink
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed
from tests.bench.shipping_memory import PeakMemory

CHANGED_RANGES = 100
CHANGED_SHARE = 0.1
TIMEOUT = 1800  # seconds
TRAILING_TIME = 5.0  # seconds for the last reports of a deploy
MANIFEST = """
name = "{name}"

[workload.web]
image = "{image}"
every = "*"
mounts = {{ "/model" = {{ build = "{name}" }} }}
"""


class ModelUpdate(NamedTuple):
    """The bytes and seconds of the update, and the peak MiB of the first deploy and the update."""

    changed: int
    downloaded: int
    uploaded: int
    seconds: float
    edgectl: float
    daemon: float


def measure_update(fleet: Fleet, memory: PeakMemory, size: int) -> ModelUpdate:
    """Deploy a model of ``size`` bytes, change a tenth of it, and deploy it again."""
    name = f"model-{size}"
    weights = fleet.folder / name / "weights"
    weights.parent.mkdir()
    rng = random.Random(size)
    stride = size // CHANGED_RANGES
    length = int(stride * CHANGED_SHARE)
    with weights.open("wb") as file:
        for _ in range(CHANGED_RANGES):
            file.write(rng.randbytes(stride))
    with memory.sampling():
        first_peak = _deploy(fleet, name)
        with weights.open("r+b") as file:
            for start in range(0, size, stride):
                file.seek(start + rng.randrange(stride - length))
                file.write(rng.randbytes(length))
        before = uplink.read(fleet.layout)
        started_at = time.monotonic()
        second_peak = _deploy(fleet, name)
        seconds = time.monotonic() - started_at
        time.sleep(TRAILING_TIME)
    used = uplink.read(fleet.layout) - before
    _check_mounted(fleet, name, weights)
    fleet.remove(name)
    return ModelUpdate(
        changed=length * CHANGED_RANGES,
        downloaded=sum(used[each] for each in uplink.SITE),
        uploaded=used[uplink.UPLOAD],
        seconds=seconds,
        edgectl=max(first_peak, second_peak),
        daemon=memory.tutti,
    )


def _deploy(fleet: Fleet, name: str) -> float:
    """Deploy the model, and return the peak MiB of `edgectl`."""
    manifest = fleet.lab.manifest(name, MANIFEST.format(name=name, image=fleet.image))
    process = fleet.spawn("deploy", manifest, "--yes", f"--timeout={TIMEOUT}s")
    peak = shipping_memory.peak_until_exit(process)
    errors = process.communicate()[1]
    if process.returncode:
        raise BenchFailed(f"edgectl deploy exited with {process.returncode}: {errors}")
    return peak


def _check_mounted(fleet: Fleet, name: str, weights: Path) -> None:
    pids = [each["State"]["Pid"] for each in fleet.containers(name) if each["State"]["Running"]]
    seen = [filecmp.cmp(f"/proc/{pid}/root/model/weights", weights, shallow=False) for pid in pids]
    if seen != [True] * len(fleet.layout.nodes):
        raise BenchFailed(f"not every device runs the new model: {seen}")
