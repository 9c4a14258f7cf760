"""With the real conmon, `edgectl logs` marks each gap that a burst leaves, and nothing else."""

import subprocess
import sys

import pytest

from tests.support import labs

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

FLOOD = """
name = "flood"

[workload.flood]
image = "REGISTRY/web:1"
command = ["sh", "-c", "trap exit TERM; echo 0; sleep 9999 & wait"]
log = { size = "64KiB" }
"""
MARK = None
SLOW_LINES = 1500
"""They fill three of the log's files."""
BURSTS = (450, 800, 900, 1200, 20_000)
"""Numbers of lines. All but the last fit into one read of conmon, and so share a timestamp."""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("bursts"), "--nodes=1") as started:
        started.edgectl("deploy", started.manifest("flood", FLOOD), "--yes")
        yield started


def read_until(output, last):
    """Return the numbers up to ``last``, with `MARK` for each mark of missing lines."""
    numbers = []
    for line in output:
        if "missing" in line or line.strip().isdecimal():
            numbers.append(MARK if "missing" in line else int(line))
            if numbers[-1] == last:
                return numbers
    raise AssertionError(f"the log ended before line {last}")


def count_gaps(numbers):
    """Return how many gaps there are; each must have a mark."""
    gaps = 0
    previous = numbers[0]
    for number in numbers[1:]:
        assert MARK in {previous, number} or number == previous + 1, (previous, number)
        gaps += number is MARK
        previous = number
    return gaps


def test_each_gap_in_a_followed_log_is_marked(lab):
    def write(script):
        lab.edgectl("exec", "flood", "--", "sh", "-c", f"({script}) > /proc/1/fd/1")

    words = [sys.executable, "-u", "-m", "edge.tools.ctl.main", "logs", "-f", "flood"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(words, env=lab.environment, cwd=labs.ROOT, **pipes) as following:
        try:
            numbers = read_until(following.stdout, 0)
            write(f"for n in $(seq 1 100 {SLOW_LINES}); do seq $n $((n+99)); sleep 0.5; done")
            numbers += read_until(following.stdout, SLOW_LINES)
            assert numbers == list(range(SLOW_LINES + 1))
            for count in BURSTS:
                last = numbers[-1] + count
                write(f"seq {numbers[-1] + 1} {last} > /tmp/burst; cat /tmp/burst")
                numbers += read_until(following.stdout, last)
                count_gaps(numbers)
        finally:
            following.kill()
    assert count_gaps(numbers)

    write(f"seq {last + 1} {last + 5000}")
    later = subprocess.run(
        [each for each in words if each != "-f"], env=lab.environment, check=True, **pipes
    )
    count_gaps(read_until(later.stdout.splitlines(), last + 5000))
