"""The advice that `ps` gives when the device with the original data is lost."""

import pytest

from edge.model import Volume
from edge.model.replication import DataStatus, Replicate
from edge.placement.replicated import find_recovery
from edge.status.replicated_data import DeviceData, list_reports, recovery_advice
from tests.support import builders

SLOT = "shop/db.1"


def device(name, role, **status):
    data = [DataStatus(slots=(SLOT,), role=role, **status)]
    return DeviceData(name=name, site="a", is_reporting=role == "copy", report_age=0.0, data=data)


@pytest.mark.parametrize(
    ("damaged", "newest", "command"),
    [
        ((), "n2", "shop/data@n2`"),
        ((), "n3", "shop/data@n3`"),
        (("n2",), "n2", "shop/data@n3`"),
        (("n2", "n3"), "n2", "shop/data@n2 --allow-damaged`"),
    ],
)
def test_advice_names_the_newest_intact_copy(damaged, newest, command):
    volumes = (Volume(source="data", target="/data"),)
    db = builders.workload("db", volumes=volumes, replicate=Replicate(copies=2))
    copies = [
        device(name, "copy", is_damaged=name in damaged, sync=8 if name == newest else 7)
        for name in ("n2", "n3")
    ]
    shop = builders.deployment("shop", workloads=(db,))
    advice = recovery_advice(shop, SLOT, list_reports([device("n1", "primary"), *copies]))
    assert f"edgectl volumes promote {command}" in advice.text


@pytest.mark.parametrize("mounted", [(), ("added", "data")])
def test_advice_names_a_volume_that_the_copy_has(mounted):
    devices = [
        device("n1", "primary", volumes=("added", "data")),
        device("n2", "copy", volumes=("data",)),
    ]
    assert find_recovery(list_reports(devices), SLOT, mounted).command.endswith("shop/data@n2")


def test_an_emptied_volume_is_not_called_newer_data():
    devices = [
        device("n1", "none", hold="vanished", generation=2),
        device("n2", "copy", hold="outdated", newer_on="n1"),
    ]
    assert "n1" not in find_recovery(list_reports(devices), SLOT, ["data"]).remedy
