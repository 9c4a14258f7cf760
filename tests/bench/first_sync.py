"""Compare the CPU time of a volume's first sync with that of rsync, for both ends together.

rsync runs over a pipe, without encryption, and does not flush its copy to disk.
"""

import argparse
import os
import resource
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from edge.tools.image.package.debian import NODE_PACKAGE
from node.replication.runtime.process import COMMAND
from tests.bench import measure, packages, usage
from tests.bench.measure import BenchFailed, Measurement, Report
from tests.support import transfers
from tests.support.replication import pair_in, tree

IMAGE_BYTES = 1_000_000
SETTLE = 1.5
"""Seconds after which the engine no longer reads a new file twice."""
SMALL_FILE_ROUNDS = 3


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--files", type=int, default=20_000, help="number of small files")
    parser.add_argument("--images", type=int, default=500, help="number of images of 1 MB")


def run_benchmark(args: argparse.Namespace) -> Report:
    return measure_engine(packages.packaged_command(NODE_PACKAGE, COMMAND), args)


def measure_engine(command: Sequence[str], args: argparse.Namespace) -> Report:
    small = _compare(f"{args.files} small files", command, args.files, 0, SMALL_FILE_ROUNDS)
    large = _compare(f"{args.images} MB of images", command, 0, args.images, 1)
    targets = (
        measure.ratio(f"{small[0].what} / rsync", *small, 3.0),
        measure.ratio(f"{large[0].what} / rsync", *large, 7.0),
    )
    return Report(bench="first_sync", figures=(*small, *large), targets=targets)


def _compare(
    name: str, command: Sequence[str], files: int, images: int, rounds: int
) -> tuple[Measurement, Measurement]:
    # Nothing is deleted between rounds: ext4 may be slower to create files after a deletion.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        samples = [_run_round(Path(folder, str(n)), command, files, images) for n in range(rounds)]
    ours, theirs = zip(*samples, strict=True)
    what = f"{name}: CPU time"
    return (
        Measurement(what=what, who="tutti", unit="s", values=ours),
        Measurement(what=what, who="rsync", unit="s", values=theirs),
    )


def _run_round(
    folder: Path, command: Sequence[str], files: int, images: int
) -> tuple[float, float]:
    """Return the CPU seconds of both engines, and those of rsync."""
    with pair_in(folder, command) as pair:
        transfers.write_small_files(pair.volume, files)
        for number in range(images):
            (pair.volume / f"{number}.jpg").write_bytes(os.urandom(IMAGE_BYTES))
        engines = (pair.sender, pair.receiver)
        for engine in engines:
            engine.inspect()  # waits until it has started
        os.sync()  # or the first to run would pay for writing the originals
        time.sleep(SETTLE)
        measure.wait_quiet()
        pids = [each.process.pid for each in engines]
        before = usage.precise_cpu(pids)
        pair.sync()
        ours = usage.precise_cpu(pids) - before
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        measure.run(("rsync", "-a", f"{pair.volume}/", f"{folder}/mirror"))
        theirs = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        if tree(pair.receiver.copy) != tree(pair.volume):
            raise BenchFailed("the copy differs from the original")
    return ours, theirs
