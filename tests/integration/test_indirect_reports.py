"""Device states that the hub learns indirectly, from neighbours."""

import json
from typing import Any

import pytest

from tests.support import labs, sites
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")
NO_HUB = """
nft add table inet nohub
nft add chain inet nohub output '{ type filter hook output priority 0; }'
nft add rule inet nohub output tcp dport 8883 drop
"""


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """Three devices that see each other."""
    with labs.lab(tmp_path_factory.mktemp("hearsay"), "--nodes", "3") as lab:
        wait(lambda: sites.see_each_other(lab, NODES), "all devices to see each other")
        yield lab


def rows(lab: Lab) -> dict[str, dict[str, Any]]:
    """The devices by name, as the hub shows them."""
    shown = json.loads(lab.edgectl("get", "nodes", "-o", "json").stdout)
    return {row["name"]: row for row in shown}


def states(lab: Lab) -> list[str]:
    return [row["state"] for _, row in sorted(rows(lab).items())]


def test_neighbours_relay_heartbeats_of_a_device_cut_off_from_the_hub(fleet):
    wait(lambda: states(fleet) == ["ready"] * 3, "all devices to be ready")
    fleet.run("n3", NO_HUB)
    known = {"cut from hub", "relayed"}
    wait(lambda: states(fleet)[2] in known, "neighbours to report it alive")
    wait(lambda: states(fleet)[2] == "relayed", "neighbours to relay its heartbeats")


def test_neighbours_report_a_powered_off_device_as_dead(fleet):
    """Without them, the hub would have to wait for the MQTT last will."""
    fleet.lab("kill", "n3")
    wait(lambda: states(fleet) == ["ready", "ready", "dead"], "neighbours to report it dead")
