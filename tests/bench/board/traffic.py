"""Count the MQTT bytes of an update of three devices, and of a function call on `metered`.

The figures are IP bytes in both directions. The devices are not throttled.
"""

import time

from tests.bench import fleet as fleets
from tests.bench import uplink
from tests.bench.board.releases import Release, find_figure
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Target
from tests.support import function_calls, labs

UPDATE = "MQTT for one update of three devices"
CALL = "uplink for a function call on metered"
KILOBYTES_AT_MOST = {UPDATE: 32.0, CALL: 1.0}
CALLS = 40
SETTLE_TIME = 11.0  # longer than a report of an update can be delayed


def measure_release(release: Release) -> list[Measurement]:
    with release.fleet("--nodes", "3", is_board=False) as fleet:
        uplink.start_counting(fleet.layout)
        _deploy_web(fleet, "web:1")
        update = _deploy_web(fleet, "web:2")
        call = _measure_call(fleet)
    return [release.figure(UPDATE, "kB", update), release.figure(CALL, "kB", call)]


def targets(figures: list[Measurement]) -> list[Target]:
    return [
        Target(what=what, value=find_figure(figures, what).median, at_most=limit, unit="kB")
        for what, limit in KILOBYTES_AT_MOST.items()
    ]


def _deploy_web(fleet: Fleet, image: str) -> float:
    """Return the kilobytes for deploying an image that no device has."""
    text = fleets.WEB.format(
        name="web", image=f"REGISTRY/{image}", replicas=3, health=fleets.HEALTH
    )
    before = _kilobytes(fleet)
    fleet.edgectl("deploy", fleet.lab.manifest("web", text), "--yes")
    time.sleep(SETTLE_TIME)
    return _kilobytes(fleet) - before


def _measure_call(fleet: Fleet) -> float:
    """Return the kilobytes for each successful call, until `edgectl runs` lists them all.

    One failed call has the batch sent. Its bytes are included, and stand for the summary's report.
    """
    lab = fleet.lab
    for node in fleet.layout.nodes:
        function_calls.restart_as_metered(lab, node.name)
    fleet.edgectl("deploy", lab.manifest("hook", function_calls.MANIFEST), "--yes")
    time.sleep(SETTLE_TIME)
    before = _kilobytes(fleet)
    statuses = {function_calls.call(lab, "n1") for _ in range(CALLS)}
    if max(statuses) >= 300:
        raise BenchFailed(f"the function answered with {sorted(statuses)}")
    function_calls.call(lab, "n1", b"fail")
    labs.wait(lambda: len(lab.rows("runs", "hook")) == CALLS + 1, "all runs to reach the hub")
    return (_kilobytes(fleet) - before) / CALLS


def _kilobytes(fleet: Fleet) -> float:
    return uplink.read(fleet.layout)[uplink.MQTT] / 1000
