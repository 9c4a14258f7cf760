"""What a device that has nothing to do costs its uplink in a month, by profile.

Three devices of a lab, each a site of its own, with five workloads. All TCP of their
cables is counted, both ways and with its IP headers: that is everything they say to hub
and broker, with encryption, pings and acknowledgements. What was seen is stretched to
30 days.

- One at ``wan`` has always something to tell, so that its telemetry takes all that the
  profile's budget allows, as with many workloads.
- One at ``wan`` and one at ``metered`` tell no figures: that is the rest.

Reports are counted by their size and as often as the profile sends them: on a machine
where others plug devices in and out there are more. The telemetry of ``metered`` is a
few messages a day, so its whole budget counts.
"""

import argparse
import re
import sqlite3
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from msgspec import Struct

from edge.lab.controller import LabController
from edge.lab.layout import LabMachine
from hub.store.connect import SQLITE_FILE
from hub.telemetry.cost import MESSAGE_OVERHEAD
from node.settings import UPLINK_PROFILES
from node.telemetry.budget import DAY
from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import NODE_PROGRAM, Fleet
from tests.bench.measure import Figure, Report, Target

MONTH = 30 * DAY
TELEMETRY_AT_MOST, METERED_AT_MOST = 5.0, 1.0
MEGA = 1e6
WORKLOADS = 5
SETTLE_FOR = 400.0
"""Seconds until what the budget had saved is spent, and the start's news are told."""
NEVER = "1e9"
GIVEN: Mapping[str, Mapping[str, str]] = {
    "wan, telling": {
        "UPLINK": "wan",
        "TELEMETRY_EVERY": "10",
        "TELEMETRY_BUDGET": f"{UPLINK_PROFILES['wan'].telemetry_budget:g}",
    },
    "wan": {"UPLINK": "wan", "TELEMETRY_EVERY": NEVER},
    "metered": {"UPLINK": "metered", "TELEMETRY_EVERY": NEVER},
}
"""Settings of each device."""
COUNT = """
nft add table inet month
for way in input output; do
    nft add chain inet month $way "{ type filter hook $way priority 0; }"
done
nft add rule inet month input iifname eth0 meta l4proto tcp counter
nft add rule inet month output oifname eth0 meta l4proto tcp counter
"""
COUNTER = re.compile(r"counter packets \d+ bytes (\d+)")
WORKLOAD = """
[workload.w{number}]
image = "{image}"
ports = ["{port}:80"]
every = "*"
resources = {{ memory = "32MiB" }}
health = {{ http = "http://:80/healthz", every = "10s" }}
"""


class Count(Struct, frozen=True):
    """Bytes so far: all of them, and those of reports as the hub counts them."""

    all: int
    reports: int


def options(parser: argparse.ArgumentParser) -> None:
    """Say how long; `wan` has something to say every half an hour."""
    parser.add_argument("--minutes", type=float, default=60.0)


def measured(chosen: argparse.Namespace) -> Report:
    """Watch all three at once."""
    with fleets.fleet("--site", "a:1,b:1,c:1") as fleet:
        nodes = dict(zip(GIVEN, fleet.layout.nodes, strict=True))
        workloads = (
            WORKLOAD.format(number=each, image=fleet.image, port=8081 + each)
            for each in range(WORKLOADS)
        )
        text = 'name = "five"\n' + "".join(workloads)
        fleet.edgectl("deploy", fleet.lab.manifest("five", text), "--yes")
        for who, node in nodes.items():
            _choose(fleet, node, GIVEN[who])
            fleet.lab.run(node.name, COUNT)
        measure.progress("settling")
        time.sleep(SETTLE_FOR)
        before, began = _counts(fleet, nodes), time.monotonic()
        time.sleep(chosen.minutes * 60.0)
        share = MONTH / (time.monotonic() - began) / MEGA
        after = _counts(fleet, nodes)
        rest = {
            who: (after[who].all - before[who].all) * share
            - (after[who].reports - before[who].reports) * share
            for who in nodes
        }
        return _result(chosen, rest, _report_size(fleet.layout.hub.state))


def _choose(fleet: Fleet, node: LabMachine, given: Mapping[str, str]) -> None:
    """Start a device's daemon again, as before but for these settings."""
    pid = fleet.agent(node.name)
    words = _strings(pid, "cmdline")
    environment = dict(each.split("=", 1) for each in _strings(pid, "environ"))
    environment |= {f"EDGE_NODE_{name}": value for name, value in given.items()}
    substrate = LabController(fleet.layout)
    substrate.stop_process(node.name, NODE_PROGRAM)
    substrate.start(node.name, NODE_PROGRAM, words, environment)


def _strings(pid: int, name: str) -> tuple[str, ...]:
    text = (usage.PROC / str(pid) / name).read_text()
    return tuple(text.rstrip("\0").split("\0"))


def _counts(fleet: Fleet, nodes: Mapping[str, LabMachine]) -> dict[str, Count]:
    features = {row["node"]: row["features"] for row in fleet.lab.rows("cost")}
    return {
        who: Count(
            sum(map(int, COUNTER.findall(_listed(fleet, node)))),
            features[node.name].get("reports", 0),
        )
        for who, node in nodes.items()
    }


def _listed(fleet: Fleet, node: LabMachine) -> str:
    return fleet.lab.run(node.name, "nft list table inet month")


def _report_size(state: Path) -> int:
    """Return the bytes of the largest report that the hub has, as it counts them."""
    with closing(sqlite3.connect(state / SQLITE_FILE)) as database:
        ((size,),) = database.execute("select max(length(envelope)) from reports")
    return int(size) + MESSAGE_OVERHEAD


def _result(chosen: argparse.Namespace, seen: Mapping[str, float], report: int) -> Report:
    """``seen`` is what each device says in a month beside its reports, in MB."""
    reports = {
        uplink: report * MONTH / UPLINK_PROFILES[uplink].report_every / MEGA
        for uplink in ("wan", "metered")
    }
    telemetry = seen["wan, telling"] - seen["wan"]
    budget = UPLINK_PROFILES["metered"].telemetry_budget * MONTH / DAY / MEGA
    figures = {
        "wan, telemetry": telemetry,
        "wan, pings and beacons": seen["wan"],
        "wan, reports": reports["wan"],
        "metered, budget of telemetry": budget,
        "metered, pings": seen["metered"],
        "metered, reports": reports["metered"],
    }
    metered = sum(size for what, size in figures.items() if what.startswith("metered"))
    targets = (
        ("wan, telemetry", telemetry, TELEMETRY_AT_MOST),
        ("metered, everything", metered, METERED_AT_MOST),
    )
    return Report(
        bench="month",
        figures=tuple(
            Figure(what=what, who="tutti", unit="MB", values=(value,))
            for what, value in figures.items()
        ),
        targets=tuple(
            Target(what=f"{what}, a month", value=value, at_most=most, unit="MB")
            for what, value, most in targets
        ),
        notes=(f"watched for {chosen.minutes:g} minutes",),
    )
