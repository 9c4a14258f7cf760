"""Whether a new container may run beside the old one."""

import pytest

from edge.model import Volume, Workload
from edge.rollout.order import clash, stops_first
from tests.support import builders as a

PORTS = (a.port(8080),)
WRITABLE = (Volume(source="files", target="/data"),)
READ_ONLY = (Volume(source="/etc/motd", target="/motd", read_only=True),)


def test_workload_without_exclusive_resources_starts_first():
    assert stops_first(a.workload(volumes=READ_ONLY)) == ""


@pytest.mark.parametrize(
    ("workload", "why"),
    [
        (a.workload(failover="strict"), "strict failover allows only one running copy"),
        (a.workload(ports=PORTS), "host port 8080 can have only one listener"),
        (a.workload(network="host"), "both would listen on the host's network"),
        (a.workload(volumes=WRITABLE), "both would write to volume files"),
        (a.workload(devices=("/dev/video0",)), "both would use /dev/video0"),
    ],
)
def test_exclusive_resource_stops_first(workload: Workload, why: str):
    assert stops_first(workload) == why


def test_ports_without_a_bridge_do_not_conflict():
    assert stops_first(a.workload(ports=PORTS, network="none")) == ""


def test_explicit_stop_first_wins():
    assert stops_first(a.workload(), "stop-first") == "the manifest sets the order to stop-first"


@pytest.mark.parametrize("workload", [a.workload(volumes=WRITABLE), a.workload(network="host")])
def test_start_first_overrides_volumes_and_host_network(workload: Workload):
    assert stops_first(workload, "start-first") == ""


@pytest.mark.parametrize("workload", [a.workload(failover="strict"), a.workload(ports=PORTS)])
def test_start_first_does_not_override_strict_or_ports(workload: Workload):
    assert stops_first(workload, "start-first")


def test_blue_green_ignores_ports_but_not_other_resources():
    rollout = a.rollout(strategy="blue-green")
    assert clash(a.workload(ports=PORTS), rollout) == ""
    assert clash(a.workload(ports=PORTS), a.rollout()).startswith("host port 8080")
    written = a.workload(ports=PORTS, volumes=WRITABLE)
    assert clash(written, rollout) == "both would write to volume files"
    assert clash(a.workload(failover="strict"), rollout)


def test_start_first_also_overrides_for_blue_green():
    rollout = a.rollout(strategy="blue-green", order="start-first")
    assert clash(a.workload(ports=PORTS, volumes=WRITABLE), rollout) == ""
