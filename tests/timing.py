"""A pytest plugin: `--slowest-files N` reports which test files take the most time."""

import os
from collections import Counter
from collections.abc import Iterator

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option."""
    parser.addoption(
        "--slowest-files", type=int, default=0, help="Report the N slowest test files."
    )


def pytest_configure(config: pytest.Config) -> None:
    """Measure only on request."""
    if count := config.getoption("slowest_files"):
        config.pluginmanager.register(FileTimer(count))


def cpu_seconds() -> float:
    """Return the CPU time of this process and of the children it has waited for."""
    return sum(os.times()[:4])


class FileTimer:
    """Adds up wall time and CPU time by test file, across all xdist workers."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.fixtures: Counter[str] = Counter()
        self.tests: Counter[str] = Counter()
        self.cpu: Counter[str] = Counter()
        self.cpu_before = 0.0

    def pytest_runtest_logstart(self) -> None:
        self.cpu_before = cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Iterator[None]:
        """Attach the CPU time to the report, which xdist sends to the main process."""
        report = yield
        now = cpu_seconds()
        report.cpu_seconds, self.cpu_before = now - self.cpu_before, now
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = report.nodeid.partition("::")[0]
        phase = self.tests if report.when == "call" else self.fixtures
        phase[file] += report.duration
        self.cpu[file] += getattr(report, "cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter) -> None:
        terminalreporter.section("slowest files, in seconds (CPU without lab daemons)")
        terminalreporter.line("  set-up   tests     CPU")
        for file, _ in (self.fixtures + self.tests).most_common(self.count):
            seconds = (self.fixtures[file], self.tests[file], self.cpu[file])
            columns = "".join(f"{each:8.1f}" for each in seconds)
            terminalreporter.line(f"{columns}  {file}")
