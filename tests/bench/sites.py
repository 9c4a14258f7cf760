"""Simulate the mesh in sites of 2 to 50 devices, in virtual time.

The membership state machine is real. Encryption is skipped, but its size overhead is counted. No
device has a broker. For each size, this measures the UDP payload per device, the time until all
devices detect a failure (on a clean LAN, and with 20 % loss and 50 to 250 ms delay), and the time
from a simultaneous start until all devices see each other.
"""

import argparse
from collections.abc import Iterator

from tests.bench import measure
from tests.bench.measure import Measurement, Report, Target
from tests.support.mesh_net import Net

SIZES = (2, 3, 5, 20, 50)
SETTLES = 30.0  # seconds until a site is stable after its start
COUNTED_FOR = 30.0
ROUGH_LOSS = 1 - 0.8  # of the datagrams between two devices
ROUGH_DELAY = (0.05, 0.25)
BYTES_AT_MOST = 1000.0
START_AT_MOST = 10.0
TIMEOUT = 120.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seeds", type=int, default=5)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Simulate every size with every seed."""
    figures: list[Measurement] = []
    for count in SIZES:
        measure.progress(f"a site of {count}")
        figures += _measure_size(count, range(1, args.seeds + 1))
    sent = [each for each in figures if each.unit == "B"]
    cold = [each for each in figures if each.what.startswith("start")]
    return Report(
        bench="sites",
        figures=tuple(figures),
        targets=(
            Target(
                what="payload, any size",
                value=max(each.most for each in sent),
                at_most=BYTES_AT_MOST,
                unit="B",
            ),
            Target(
                what="start → all see all, any size",
                value=max(each.most for each in cold),
                at_most=START_AT_MOST,
                unit="s",
            ),
        ),
    )


def _measure_size(count: int, seeds: range) -> Iterator[Measurement]:
    starts, sent, clean, lossy = [], [], [], []
    for seed in seeds:
        net = Net(count=count, seed=seed)
        starts.append(net.run_until(net.is_whole, TIMEOUT))
        net.run(SETTLES)
        sent += _payload(net)
        clean.append(_time_detection(net))
        lossy_net = Net(count=count, seed=seed, loss=ROUGH_LOSS, delay=ROUGH_DELAY)
        lossy_net.run(SETTLES)
        lossy.append(_time_detection(lossy_net))
    yield _measurement("payload sent each second", count, "B", sent)
    yield _measurement("start → all see all", count, "s", starts)
    yield _measurement("failure → detected by all, clean LAN", count, "s", clean)
    yield _measurement("failure → detected by all, 20 % loss", count, "s", lossy)


def _payload(net: Net) -> list[float]:
    net.sent.clear()
    net.run(COUNTED_FOR)
    return [net.sent[name] / COUNTED_FOR for name in net.devices]


def _time_detection(net: Net) -> float:
    """Power off the last device; return the seconds until all others have detected it."""
    victim = f"n{net.count}"
    net.kill(victim)
    return net.run_until(lambda: net.everybody_sees(victim, "dead"), TIMEOUT)


def _measurement(what: str, count: int, unit: str, values: list[float]) -> Measurement:
    return Measurement(what=what, who=f"{count} devices", unit=unit, values=tuple(values))
