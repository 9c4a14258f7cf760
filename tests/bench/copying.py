"""Measure the CPU time of `edgectl cp` and `port-forward` on a LAN, beside tar over TLS.

Tutti's time is that of edgectl, the hub, the broker, the device's daemon and Podman's service, with
their children. The baseline is that of both tars and both socats.
"""

import argparse
import os
import resource
from collections.abc import Callable
from functools import partial

from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import transfers
from tests.support.transfers import REMOTE_FILE, SINK_PORT, SOURCE_PORT

CPU_MS_PER_MEGABYTE = 60.0
SMALL_FILES_RATIO = 8.0
BASELINE = "tar + TLS"
CERTIFICATE = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=x -keyout tls.pem -out tls.pem"
TAR_OVER_TLS = """
ip netns exec "$1" socat -u -b 65536 OPENSSL-LISTEN:7001,reuseaddr,cert=tls.pem,verify=0 - |
    tar x -C baseline &
tar c "$3" | socat -u -b 65536 - "OPENSSL:$2:7001,verify=0,retry=200,interval=0.05"
wait $!
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--files", type=int, default=20_000, help="number of small files")


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", "1") as fleet:
        return measure_fleet(fleet, args)


def measure_fleet(fleet: Fleet, args: argparse.Namespace) -> Report:
    manifest = fleet.lab.manifest("files", transfers.MANIFEST + 'volumes = ["data:/data"]\n')
    fleet.edgectl("deploy", manifest, "--yes")
    measure.run(CERTIFICATE.split(), cwd=fleet.folder)
    large = _measure_large_file(fleet, args.megabytes)
    small = _measure_small_files(fleet, args.files)
    targets = [
        Target(what=f"{e.who} {e.what}", value=e.median, at_most=CPU_MS_PER_MEGABYTE, unit="ms")
        for e in large[1:]
    ]
    targets += [
        measure.ratio(f"cp {each.what} / {BASELINE}", each, small[0], SMALL_FILES_RATIO)
        for each in small[1:]
    ]
    return Report(bench="copying", figures=(*large, *small), targets=tuple(targets))


def _measure_large_file(fleet: Fleet, megabytes: int) -> list[Measurement]:
    """Return the baseline, and then Tutti's measurements."""
    content = os.urandom(megabytes * 10**6)
    (fleet.folder / "blob").write_bytes(content)
    fleet.edgectl("cp", "tls.pem", REMOTE_FILE)  # the daemon loads its code for remote calls
    seconds = {
        ("upload", BASELINE): _baseline(fleet, "blob"),
        ("upload", "cp"): _cpu(fleet, partial(_cp, fleet, "blob", REMOTE_FILE)),
        ("download", "cp"): _cpu(fleet, partial(_cp, fleet, REMOTE_FILE, "copy")),
    }
    if (fleet.folder / "copy").read_bytes() != content:
        raise BenchFailed("the copy differs from the original")
    for what, port in (("upload", SINK_PORT), ("download", SOURCE_PORT)):
        action = partial(_forward, fleet, port, content)
        seconds[what, "port-forward"] = _cpu(fleet, action)
    return [
        Measurement(what=f"{what}: CPU per MB", who=who, unit="ms", values=(1e3 * cpu / megabytes,))
        for (what, who), cpu in seconds.items()
    ]


def _measure_small_files(fleet: Fleet, count: int) -> list[Measurement]:
    """Return the baseline, and then Tutti's measurements."""
    transfers.write_small_files(fleet.folder / "tree", count)
    seconds = {
        ("upload", BASELINE): _baseline(fleet, "tree"),
        ("upload", "cp"): _cpu(fleet, partial(_cp, fleet, "tree", "files:/data")),
        ("download", "cp"): _cpu(fleet, partial(_cp, fleet, "files:/data/tree", "tree-copy")),
    }
    measure.run(("diff", "-r", "tree", "tree-copy"), cwd=fleet.folder)
    return [
        Measurement(what=f"{what} of {count} files: CPU", who=who, unit="s", values=(cpu,))
        for (what, who), cpu in seconds.items()
    ]


def _cp(fleet: Fleet, source: str, target: str) -> None:
    """Name the context, so that no command server does the work unmeasured."""
    fleet.edgectl("--context", fleet.lab.name, "cp", source, target)


def _forward(fleet: Fleet, port: int, content: bytes) -> None:
    process = fleet.spawn("--context", fleet.lab.name, "port-forward", "files", f"0:{port}")
    with transfers.forwarded_address(process) as address:
        (transfers.upload if port == SINK_PORT else transfers.download)(address, content)


def _baseline(fleet: Fleet, name: str) -> float:
    node = fleet.layout.nodes[0]
    (fleet.folder / "baseline").mkdir(exist_ok=True)
    os.sync()
    measure.wait_quiet()
    before = _children_cpu()
    measure.run(
        ("sh", "-ec", TAR_OVER_TLS, "sh", node.namespace, node.address, name), cwd=fleet.folder
    )
    return _children_cpu() - before


def _cpu(fleet: Fleet, action: Callable[[], None]) -> float:
    """Return the CPU seconds of an action, in edgectl and in the lab."""
    os.sync()
    measure.wait_quiet()
    parts = {
        "hub": {fleet.hub()},
        "broker": usage.find_processes("mosquitto -c", str(fleet.layout.folder)),
        "daemon": {fleet.agent("n1")},
        # The services that have exited count for the process that starts them on demand.
        "Podman": usage.find_processes("edge.tools.lab.sockets", f" {fleet.lab.name} "),
    }

    def read() -> dict[str, float]:
        current = parts | {"Podman": parts["Podman"] | fleet.services()}
        return {name: usage.cpu(pids) for name, pids in current.items()} | {
            "edgectl": _children_cpu()
        }

    before = read()
    action()
    used = {name: seconds - before[name] for name, seconds in read().items()}
    measure.progress(", ".join(f"{name} {seconds:.2f} s" for name, seconds in used.items()))
    return sum(used.values())


def _children_cpu() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
