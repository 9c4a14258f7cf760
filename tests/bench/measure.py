"""Benchmark results and their output as a table or as JSON.

A measurement keeps all its samples; median, minimum and maximum are computed for output. Targets
are checked against measurements from the same run. Each report records its command, date and
machine, because results from different machines are not comparable.
"""

import fcntl
import json
import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
PACKAGES_DIR = ROOT / ".dev" / "bench"
EDGECTL = (str(PACKAGES_DIR / "root" / "usr" / "bin" / "edgectl"),)
"""The packaged edgectl; see `tests.bench.packages`."""
LOCK = Path("/run/tutti/bench.lock")
GIB = 1024**3
IDLE = 3  # index of the idle counter in /proc/stat; iowait is the next
QUIET_FOR, QUIET_WITHIN = 0.5, 20.0
QUIET_SHARE = 0.85
"""The machine counts as quiet when at least this fraction of CPU time is idle."""


class BenchFailed(Exception):  # noqa: N818 - the name describes the event
    """A benchmark could not complete its measurement."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The samples of one quantity (``what``) for one system (``who``), e.g. in s, MiB or %."""

    what: str
    who: str
    unit: str
    values: tuple[float, ...]

    @property
    def median(self) -> float:
        return statistics.median(self.values)

    @property
    def least(self) -> float:
        return min(self.values)

    @property
    def most(self) -> float:
        return max(self.values)

    def percentile(self, share: float) -> float:
        """Return the nearest-rank percentile; ``share`` is between 0 and 1."""
        ordered = sorted(self.values)
        rank = max(1, -(-len(ordered) * round(share * 100) // 100))
        return ordered[rank - 1]


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A measured value and its upper limit."""

    what: str
    value: float
    at_most: float
    unit: str
    is_required: bool = False
    """Whether a miss makes the benchmark exit with 1."""

    @property
    def is_met(self) -> bool:
        return self.value <= self.at_most


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The results of one benchmark, with the notes needed to interpret them."""

    bench: str
    figures: tuple[Measurement, ...]
    targets: tuple[Target, ...] = ()
    notes: tuple[str, ...] = ()
    programs: str = ""
    """Where the measured programs came from: the packages and their version, or the checkout."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunInfo:
    """The details needed to reproduce a run."""

    command: str
    machine: str
    date: str
    revision: str
    load: float
    """The 15-minute load average, which shows how busy the machine was."""


def run_info() -> RunInfo:
    return RunInfo(
        command=" ".join(("./dev bench", *sys.argv[1:])),
        machine=machine(),
        date=datetime.now(UTC).strftime("%Y-%m-%d %H:%M UTC"),
        revision=_revision(),
        load=os.getloadavg()[2],
    )


def machine() -> str:
    """Describe the machine: CPU, memory, kernel and software versions."""
    release = platform.freedesktop_os_release()["PRETTY_NAME"]
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / GIB
    podman = os.environ.get("EDGE_LAB_PODMAN", "podman")
    return (
        f"{os.cpu_count()} cores ({_processor()}), {memory:.0f} GiB, {release}, "
        f"kernel {platform.release()}, "
        f"{_output(podman, '--version').replace(' version', '')}"
    )


def table(report: Report) -> str:
    """Format a report as a table."""
    width = max(len(each.what) for each in report.figures)
    info = run_info()
    lines = [info.command, info.machine, f"programs: {report.programs}"]
    lines += [f"{info.date}, {info.revision}, load {info.load:.1f}", ""]
    lines.append(f"{'':<{width}}  {'':<12} {'median':>9} {'min':>9} {'max':>9}    n")
    lines += [_row(each, width) for each in report.figures]
    if report.targets:
        lines.append("")
    lines += [_verdict(each) for each in report.targets]
    return "\n".join([*lines, *(f"note: {note}" for note in report.notes)])


def as_json(report: Report) -> str:
    """Format a report as JSON, including every sample."""
    document = asdict(report) | asdict(run_info())
    document["figures"] = [_with_summary(each) for each in report.figures]
    document["targets"] = [asdict(each) | {"met": each.is_met} for each in report.targets]
    return json.dumps(document, indent=2)


def ratio(what: str, one: Measurement, other: Measurement, at_most: float) -> Target:
    """Return a target on the ratio of the medians of two measurements from the same run."""
    return Target(what=what, value=one.median / other.median, at_most=at_most, unit="×")


@contextmanager
def exclusive_lock() -> Iterator[None]:
    """Hold a machine-wide lock, because concurrent benchmarks would distort each other.

    Raises `BenchFailed` if another benchmark is running.
    """
    LOCK.parent.mkdir(parents=True, exist_ok=True)
    with LOCK.open("a+") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BenchFailed(f"cannot run: another bench holds {LOCK}") from None
        yield


def wait_quiet() -> None:
    """Wait until the CPUs are mostly idle, for at most `QUIET_WITHIN` seconds."""
    end = time.monotonic() + QUIET_WITHIN
    before = _processor_times()
    while time.monotonic() < end:
        time.sleep(QUIET_FOR)
        now = _processor_times()
        total, idle = now[0] - before[0], now[1] - before[1]
        if total and idle / total >= QUIET_SHARE:
            return
        before = now
    progress("warning: the machine is busy, so results may be too high")


def machine_cpu() -> float:
    """Return the CPU seconds that the whole machine has used since it booted."""
    total, idle = _processor_times()
    return (total - idle) / os.sysconf("SC_CLK_TCK")


def packaged_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Drop Python's variables, so that a packaged program uses its own modules and bytecode."""
    return {name: value for name, value in environment.items() if not name.startswith("PYTHON")}


def progress(message: str) -> None:
    """Print a progress message to stderr."""
    print(f"bench: {message}", file=sys.stderr, flush=True)


def run(argv: Sequence[str], **more: Any) -> str:
    """Run a command and return its stdout; raise `BenchFailed` with its output if it fails."""
    result = subprocess.run(argv, capture_output=True, text=True, check=False, **more)
    if result.returncode:
        command = " ".join(argv)
        raise BenchFailed(f"cannot run {command}: {result.stderr.strip()}{result.stdout}")
    return result.stdout


def _with_summary(figure: Measurement) -> dict[str, Any]:
    summary = {"median": figure.median, "min": figure.least, "max": figure.most}
    return asdict(figure) | summary


def _row(figure: Measurement, width: int) -> str:
    values = (figure.median, figure.least, figure.most)
    shown = " ".join(f"{_number(each, figure.unit):>9}" for each in values)
    return f"{figure.what:<{width}}  {figure.who:<12} {shown} {len(figure.values):>4}"


def _verdict(target: Target) -> str:
    value = _number(target.value, target.unit)
    limit = _number(target.at_most, target.unit)
    word = "met   " if target.is_met else "MISSED"
    return f"{word}  {target.what}: {value}, target ≤ {limit}"


def _number(value: float, unit: str) -> str:
    digits = {"s": 3, "ms": 0, "MiB": 1, "MB": 2, "kB": 1, "×": 2, "%": 2, "kbit/s": 3}.get(unit, 0)
    return f"{value:.{digits}f} {unit}" if unit != "×" else f"{value:.{digits}f}×"


def _processor_times() -> tuple[int, int]:
    """Return total and idle CPU ticks since boot (proc(5), /proc/stat)."""
    ticks = [int(each) for each in _first_line("/proc/stat").split()[1:]]
    return sum(ticks), ticks[IDLE] + ticks[IDLE + 1]


def _first_line(path: str) -> str:
    with Path(path).open() as file:
        return file.readline()


def _processor() -> str:
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith(("model name", "Model")):
            return line.partition(":")[2].strip()
    return platform.machine()


def _revision() -> str:
    argv = ("git", "-c", "safe.directory=*", "-C", str(ROOT))
    head = _output(*argv, "rev-parse", "--short", "HEAD")
    changed = _output(*argv, "status", "--porcelain", "edge", "hub", "netmesh", "node")
    return f"{head}, with uncommitted changes" if changed else head


def _output(*argv: str) -> str:
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    return result.stdout.strip()
