"""Checks the invariants of a real site under random faults.

``TUTTI_CHAOS_SECONDS`` sets the duration (60 by default) and ``TUTTI_CHAOS_SEED`` the seed, which a
failure prints. `./dev chaos 600` is the long form.
"""

import os
import time

import pytest

from tests.chaos.injector import FaultInjector
from tests.chaos.record import ProcessRecorder
from tests.support import labs, sites
from tests.support.labs import Lab, wait

FLEET = """
name = "shop"

[workload.shop]
image = "REGISTRY/web:1"
ports = ["8081:80"]
replicas = 1
failover = "available"
stop_after = "1s"

[workload.till]
image = "REGISTRY/web:1"
ports = ["8082:80"]
replicas = 1
failover = "strict"
lease = "4s"
stop_after = "1s"
"""
NODES = ("n1", "n2", "n3")
SLOTS = ("shop/shop.1", "shop/till.1")
WITHIN = 60.0  # seconds after the last fault
SECONDS = float(os.environ.get("TUTTI_CHAOS_SECONDS", "60"))
SET_UP = 150.0  # seconds for the lab, the deploy and the end


@pytest.fixture
def fleet(tmp_path):
    """Three devices with one replica of each kind."""
    with labs.lab(tmp_path, "--nodes", "3") as lab:
        lab.edgectl("deploy", lab.manifest("shop", FLEET), "--yes")
        wait(lambda: sites.see_each_other(lab, NODES), "the devices to see each other")
        yield lab


@pytest.mark.timeout(SECONDS + WITHIN + SET_UP)
def test_invariants_hold_under_random_faults(fleet):
    """No strict replica runs twice, only signed revisions run, and each ends up running once."""
    seed = int(os.environ.get("TUTTI_CHAOS_SEED", "0")) or int(time.time())
    storm = FaultInjector(fleet, seed)
    replay = f"seed {seed}: just chaos {SECONDS:g} {seed}"
    with ProcessRecorder(fleet) as record:
        storm.inject_faults(SECONDS)
        is_once = lambda: running_once(record)  # noqa: E731
        wait(is_once, f"each replica to run once, {replay}{slot_views(fleet)}", within=WITHIN)
        time.sleep(3)
        assert running_once(record), f"{record.now()}, {replay}"
    assert record.looks > SECONDS
    assert record.overlaps("shop/till.1") == [], replay
    assert record.revisions() == {(slot, 1) for slot in SLOTS}, replay


def running_once(record: ProcessRecorder) -> bool:
    """Whether each slot runs on exactly one device now."""
    return sorted(each.slot for each in record.now()) == sorted(SLOTS)


def slot_views(lab: Lab) -> str:
    """Return each device's view of the slots, for a failure message."""
    return "".join(f"\n{node}: {sites.slots(lab, node)}" for node in NODES)
