"""An image device takes a new system while clients use its site's service, and no request fails.

Its two neighbours are lab devices. Three emulated devices on two cores stall for so long that they
take each other for dead.
"""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.bench import http_probe
from tests.support import firmware, image_device, systems
from tests.support.labs import Lab, wait

WEB = """\
name = "web"

[workload.web]
image = "REGISTRY/web:1"
replicas = 2
failover = "available"
ports = ["8080:80"]
publish = "site"
health = { tcp = ":80", every = "2s", fail_after = 10 }
"""
NEIGHBOURS = ("n1", "n2")
REQUEST_TIMEOUT = 20.0
"""Seconds. A neighbour may forward a request to the emulated device."""
PAUSE = 0.2  # seconds between the requests to one device

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


def send_requests(address: str, done: threading.Event) -> tuple[int, list[str]]:
    """Return the number of requests, and the times of those that failed."""
    count, failed = 0, []
    while not done.wait(PAUSE):
        count += 1
        if not http_probe.is_responding(address, patience=REQUEST_TIMEOUT):
            failed.append(time.strftime("%T"))
            print(f"{address} did not answer")
    return count, failed


def healthy_on(lab: Lab) -> set[str]:
    return {row["node"] for row in lab.rows("ps") if row["healthy"]}


def test_upgrade_of_a_replicas_device_fails_no_request(tmp_path) -> None:
    variants = systems.prepare(tmp_path / "systems")
    old, new = variants.build("old"), variants.build("new")
    with image_device.enrolled(tmp_path, variants, old, len(NEIGHBOURS)) as device:
        lab, done = device.lab, threading.Event()
        (name,) = {row["name"] for row in firmware.members(lab)} - set(NEIGHBOURS)
        lab.edgectl("node", "cordon", "n2")
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes", "--timeout", "10m")
        lab.edgectl("node", "uncordon", "n2")
        wait(lambda: all(map(lab.fetch, NEIGHBOURS)), "the neighbours serve the port", within=300)
        assert healthy_on(lab) == {name, "n1"}
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(send_requests, lab.address(each), done) for each in NEIGHBOURS]
            try:
                device.upgrade(new)
                lab.edgectl("upgrade", "watch", "--timeout", "30m")
                device.wait_until_serving()
            finally:
                done.set()
                print(lab.edgectl("events", "--since", "1h").stdout)
        assert device.run(f"cat {systems.VARIANT_FILE}") == "new"
        assert len(healthy_on(lab)) == 2
    for count, failed in (client.result() for client in clients):
        print(f"{count} requests")
        assert count > 100
        assert failed == []
