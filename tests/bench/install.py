"""From machines with nothing but Debian to containers that answer, beside Swarm.

Three virtual machines for each: one for hub and operator (for Swarm, the manager), two
for containers. Somebody types what the manuals say. The clock runs while the machines
work, not while a person types or reads, and stops when both devices answer. Both get
machines of their own from the same disk. Debian's packages are in apt's cache, so a
mirror's speed does not count; images come from a registry on the same LAN.
"""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.bench import measure
from tests.bench.measure import Figure, Report, Target
from tests.support import debian, labs, newcomer
from tests.support.debian import Disk, machines
from tests.support.labs import Lab
from tests.support.newcomer import Person

AT_MOST = 6
NAMES = ("hub", "till-1", "till-2")
DOCKER = "docker.io"


def options(parser: argparse.ArgumentParser) -> None:
    """Say which Debian, and how often."""
    parser.add_argument("--suite", choices=tuple(debian.SUITES), default="trixie")
    parser.add_argument("--rounds", type=int, default=3)


def measured(chosen: argparse.Namespace) -> Report:
    """Set both up in turns."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        packages, place = folder / "dist", folder / "debian"
        measure.progress("building packages, installing Debian")
        build = (sys.executable, "-m", "edge.image.package.build", packages)
        subprocess.run(build, cwd=measure.ROOT, check=True, stdout=sys.stderr)
        place.mkdir()
        disk = debian.install(place, chosen.suite, packages, DOCKER)
        with labs.lab(folder, "--nodes", "1") as lab:
            turns = [_turn(lab, disk, packages) for _ in range(chosen.rounds)]
    return _report(debian.SUITES[chosen.suite], turns)


def _turn(lab: Lab, disk: Disk, packages: Path) -> tuple[Person, Person]:
    with machines(lab, disk, *NAMES) as found:
        for name in ("hub", "edgectl"):
            found[0].put(next(packages.glob(f"tutti-{name}_*_amd64.deb")))
        ours = newcomer.tutti(lab.registry, *found)
    with machines(lab, disk, *NAMES) as found:
        return ours, newcomer.swarm(lab.registry, *found)


def _report(system: str, turns: list[tuple[Person, Person]]) -> Report:
    what = f"{system} → two containers answer"
    ours, others = (
        Figure(what=what, who=who, unit="s", values=tuple(p.seconds for p in people))
        for who, people in zip(("tutti", "swarm"), zip(*turns, strict=True), strict=True)
    )
    typed, of_swarm = (len(each.typed) for each in turns[0])
    return Report(
        bench="install",
        figures=(ours, others),
        targets=(Target(what="commands", value=typed, at_most=AT_MOST, unit=""),),
        notes=(f"Swarm takes {of_swarm} commands",),
    )
