"""Checks a floating address on devices that run under systemd. The client is the lab's host."""

import json
from typing import Any

from node.network.dns.launcher import CAP_NET_RAW
from tests.bench import http_probe
from tests.stock.device import Device
from tests.support.firmware import SITE
from tests.support.labs import Lab

SHOP = """\
name = "shop"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
ports = ["8080:80"]
publish = "site"
"""
RESPONSE_TIMEOUT = 5.0  # seconds; the device may be emulated
EXPIRY_TIMEOUT = 40.0  # seconds; twice the longest lifetime


def set_address(lab: Lab, argument: str) -> None:
    lab.edgectl("site", "address", SITE, argument, "--timeout", "5m")


def is_served(lab: Lab) -> bool:
    return http_probe.is_responding(lab.layout.floating_address, patience=RESPONSE_TIMEOUT)


def kernel_entries(device: Device) -> list[dict[str, Any]]:
    """Return the floating address as `ip address` lists it on a device."""
    links = json.loads(device.run(f"ip -json address show to {device.lab.layout.floating_address}"))
    return [entry for link in links for entry in link["addr_info"] if entry]


def wait_until_served(device: Device) -> None:
    device.wait(lambda: is_served(device.lab), "an answer at the floating address", within=180)


def wait_for_expiry(device: Device) -> None:
    device.wait(lambda: not kernel_entries(device), "the address expires", within=EXPIRY_TIMEOUT)


def has_raw_sockets(device: Device, pid: str) -> bool:
    permitted = device.run(f"grep CapPrm /proc/{pid}/status").split()[1]
    return bool(int(permitted, 16) >> CAP_NET_RAW & 1)
