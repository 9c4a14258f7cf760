"""Messages to a function whose device is killed again and again: none may be lost.

They come in bursts, with QoS 1, through a Mosquitto on another machine. With each burst
everything on the device is killed and booted: in turn while the burst comes in, while
the function works on it, and before it, when nothing waits. The rest of a burst is sent
while the device is away. The function writes each message into a volume.
"""

import argparse
import shutil
import time
from pathlib import Path

from edge.lab.controller import LabController
from edge.lab.layout import HUB
from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import Figure, Report, Target
from tests.support.labs import wait

PORT = 1884
STILL_FOR = 60.0  # seconds without a run, after which what is missing is lost
LOOK_EVERY = 0.5
MANIFEST = """
name = "bench"

[workload.note]
image = "REGISTRY/web:1"
volumes = ["noted:/noted"]
command = ["sh", "-c", "echo $(busybox cat /run/edge/in/message) >> /noted/all"]
run = {{ topic = "{broker}/bench", retries = 3 }}
"""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how many."""
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--burst", type=int, default=60, help="messages for each kill")


def measured(chosen: argparse.Namespace) -> Report:
    """Send, kill, and count what was written."""
    sent = range(chosen.kills * chosen.burst)
    with fleets.fleet("--nodes", "1") as fleet:
        url = broker(fleet)
        path = fleet.lab.manifest("bench", MANIFEST.format(broker=url))
        fleet.edgectl("deploy", path, "--yes")
        wait(lambda: subscribers(fleet), "the function to subscribe")
        for turn in range(chosen.kills):
            _round(fleet, url, sent[turn * chosen.burst :][: chosen.burst], turn)
            measure.progress(f"kill {turn + 1}: {len(set(_noted(fleet)))} have run")
        noted = _noted(fleet)
    lost = len(set(sent) - set(noted))
    counts = {"sent": len(sent), "lost": lost, "repeated": len(noted) - len(set(noted))}
    return Report(
        bench="messages",
        figures=tuple(
            Figure(what=what, who="tutti", unit="", values=(count,))
            for what, count in counts.items()
        ),
        targets=(Target(what="messages lost", value=lost, at_most=0, unit=""),),
        notes=(f"{chosen.kills} kills",),
    )


def broker(fleet: Fleet) -> str:
    """Start a site's broker, which ends with the lab; return its URL."""
    settings = fleet.folder / "site.conf"
    settings.write_text(f"listener {PORT}\nallow_anonymous true\nlog_type subscribe\n")
    words = (shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", str(settings))
    LabController(fleet.layout).start(HUB, "site-broker", words, {})
    return f"mqtt://{fleet.layout.hub.address}:{PORT}"


def subscribers(fleet: Fleet) -> int:
    """Return how often a function subscribed at that broker."""
    return LabController(fleet.layout).log_path(HUB, "site-broker").read_text().count(" on n")


def _round(fleet: Fleet, url: str, burst: range, turn: int) -> None:
    is_working, is_idle = turn % 3 == 1, turn % 3 == 2
    early = burst[: 0 if is_idle else len(burst) // 2]
    _publish(url, early)
    if is_working:
        _await(fleet, early[: len(early) // 2])
    LabController(fleet.layout).kill("n1")
    _publish(url, burst[len(early) :])
    fleet.lab.lab("boot", "n1")
    _await(fleet, burst)


def _publish(url: str, numbers: range) -> None:
    for each in numbers:
        measure.run(("mosquitto_pub", "-L", f"{url}/bench", "-q", "1", "-m", str(each)))


def _await(fleet: Fleet, numbers: range) -> None:
    """Return when these have run, or nothing does any more."""
    count, changed_at = 0, time.monotonic()
    while time.monotonic() < changed_at + STILL_FOR:
        noted = _noted(fleet)
        if set(numbers) <= set(noted):
            return
        if len(noted) != count:
            count, changed_at = len(noted), time.monotonic()
        time.sleep(LOOK_EVERY)


def _noted(fleet: Fleet) -> list[int]:
    path = Path(fleet.layout.nodes[0].store, "volumes/tutti-bench_noted/_data/all")
    return list(map(int, path.read_text().split())) if path.exists() else []
