"""The two releases that a scenario compares, and a lab of boards that runs one of them."""

import fcntl
import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from edge.tools.image.package.debian import NODE_PACKAGE
from edge.tools.lab.board import cgroups
from edge.tools.lab.daemons import PROGRAMS_ENV_VAR
from tests.bench import fleet as fleets
from tests.bench import measure, packages
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement
from tests.support import debian, labs, released_source
from tests.support.release_commits import LAST_RELEASE, LAST_VERSION

CURRENT = "tutti"
BASELINE = LAST_VERSION
PREPARE_SCRIPT = "from tests.bench import packages; packages.prepare()"
QUOTA_ATTEMPTS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """The packaged edgectl, hub and device daemon of one version."""

    name: str
    programs: Path
    node_modules: Path
    """The site-packages folder of edge-node."""

    @contextmanager
    def fleet(self, *options: str, is_board: bool = True) -> Iterator[Fleet]:
        """Start a lab with these options of ``edgectl lab up``, and remove it afterwards.

        ``fleet.edgectl`` is this release's edgectl. ``fleet.lab`` always uses the checkout's.
        """
        profile = ("--profile", "board") if is_board else ()
        with (
            mock.patch.dict(os.environ, {PROGRAMS_ENV_VAR: str(self.programs)}),
            tempfile.TemporaryDirectory(prefix=fleets.FOLDER_PREFIX) as folder,
            labs.lab(Path(folder), *profile, *options) as lab,
        ):
            fleet = Fleet(lab=lab, layout=lab.layout, command=(str(self.programs / "edgectl"),))
            fleet.install_hook(self.node_modules)
            if is_board:
                check_cpu_quota(fleet)
            yield fleet

    def figure(self, what: str, unit: str, *values: float) -> Measurement:
        return Measurement(what=what, who=self.name, unit=unit, values=values)


def current() -> Release:
    return _unpacked_release(CURRENT, measure.ROOT)


def baseline() -> Release:
    return _unpacked_release(BASELINE, baseline_source())


def baseline_source() -> Path:
    """Return the last release's files, with the packages that its own code has built once."""
    source = debian.CACHE / f"bench-{LAST_RELEASE}"
    source.mkdir(parents=True, exist_ok=True)
    with (source / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (source / packages.STAMP.relative_to(measure.ROOT)).exists():
            measure.progress(f"building the packages of {BASELINE} in {source}")
            released_source.export(LAST_RELEASE, source)
            measure.run(("git", "init", "--quiet", str(source)))  # it lists its files with git
            python = str(released_source.cached() / ".venv/bin/python")
            environment = {**os.environ, "PYTHONPATH": str(source)}
            measure.run((python, "-c", PREPARE_SCRIPT), cwd=source, env=environment)
    return source


def find_figure(figures: Iterable[Measurement], what: str, who: str = CURRENT) -> Measurement:
    (figure,) = (each for each in figures if (each.what, each.who) == (what, who))
    return figure


def check_cpu_quota(fleet: Fleet) -> None:
    """Raise `BenchFailed` if the host, and not the profile, limits the boards."""
    for _ in range(QUOTA_ATTEMPTS):
        share = cgroups.measure_quota_share(fleet.layout.nodes[0])
        if share >= cgroups.MIN_QUOTA_SHARE:
            return
    raise BenchFailed(f"this machine is too busy: a board gets {share:.0%} of its CPU quota")


def _unpacked_release(name: str, source: Path) -> Release:
    return Release(
        name=name,
        programs=source / packages.UNPACKED.relative_to(measure.ROOT) / "usr" / "bin",
        node_modules=source / packages.site_packages(NODE_PACKAGE).relative_to(measure.ROOT),
    )
