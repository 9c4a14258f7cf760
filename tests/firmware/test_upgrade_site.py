"""A site of three image devices takes a new system while clients use a service on each of them."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

from tests.bench import http_probe
from tests.support import firmware, image_device, systems

WEB = f"""\
name = "web"

[workload.web]
image = "REGISTRY/web:1"
sites = ["{firmware.SITE}"]
replicas = 2
failover = "available"
ports = ["8080:80"]
publish = "site"
"""
REQUEST_TIMEOUT = 20.0
"""Seconds. Three emulated devices share two cores."""
PAUSE = 0.5  # seconds between the requests to one device

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


@dataclass(frozen=True, order=True)
class Request:
    sent_at: float
    is_answered: bool


def send_requests(address: str, done: threading.Event) -> list[Request]:
    requests: list[Request] = []
    while not done.wait(PAUSE):
        sent_at = time.monotonic()
        is_answered = http_probe.is_responding(address, patience=REQUEST_TIMEOUT)
        if requests and requests[-1].is_answered != is_answered:
            print(f"{address} {'answers again' if is_answered else 'stops answering'}")
        requests.append(Request(sent_at, is_answered))
    return requests


def find_outages(requests: list[Request]) -> list[tuple[float, float]]:
    """Return when the first and the last request of each run of failed ones was sent."""
    runs = itertools.groupby(requests, lambda request: request.is_answered)
    failed = (list(run) for is_answered, run in runs if not is_answered)
    return [(run[0].sent_at, run[-1].sent_at) for run in failed]


def test_only_the_rebooting_device_misses_requests(tmp_path) -> None:
    variants = systems.prepare(tmp_path / "systems")
    old, new = variants.build("old"), variants.build("new")
    with image_device.enrolled_site(tmp_path, variants, old, 3) as devices:
        lab, done = devices[0].lab, threading.Event()
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes", "--timeout", "10m")
        for device in devices:
            device.wait_until_serving()
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(send_requests, each.machine.address, done) for each in devices]
            try:
                devices[0].upgrade(new)
                lab.edgectl("upgrade", "watch", "--timeout", "45m")
            finally:
                done.set()
        assert [device.run(f"cat {systems.VARIANT_FILE}") for device in devices] == ["new"] * 3
        replicas = lab.rows("ps")
    requests = [client.result() for client in clients]
    print("answered:", [sum(request.is_answered for request in each) for each in requests])
    outages = [find_outages(each) for each in requests]
    assert [len(each) for each in outages] == [1, 1, 1], outages
    for (_, ended), (began, _) in itertools.pairwise(sorted(each for (each,) in outages)):
        assert ended < began
    assert all(each[-1].is_answered for each in requests)
    assert len({row["node"] for row in replicas if row["healthy"]}) == 2
