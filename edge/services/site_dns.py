"""Whether a device answers DNS queries from its LAN, and if not, why.

A device reports its status among its optional features, which every hub passes on.
"""

from collections.abc import Iterable
from typing import Literal

from edge.model import Port
from edge.placement.ports import is_loopback

Status = Literal[
    "", "serving", "port-in-use", "port-published", "no-dnsmasq", "dnsmasq-failed", "firewall"
]
"""A device's status; "" while site DNS is off."""
FEATURE_PREFIX = "site-dns/"
DNS_PORT = 53
SERVER_PORTS = (61_053, 61_054)
"""The ports to which a device redirects queries from the LAN. A host firewall sees these ports.

When the records change, the new server starts on the port that the old one does not use.
"""
PROCESS_NAME = "tutti-dnsmasq"
"""The first word of the command line of Tutti's DNS servers, by which they are found again."""
PROBLEMS = {
    "port-in-use": (
        "another program listens on port 53",
        "stop that program, or have it listen on loopback only",
    ),
    "port-published": (
        "a workload publishes port 53 and answers instead",
        "have that workload forward queries for DEPLOYMENT.internal to another device",
    ),
    "no-dnsmasq": ("dnsmasq is not installed", "apt install dnsmasq-base"),
    "dnsmasq-failed": ("dnsmasq has exited", "see `edgectl events`"),
    "firewall": (
        "its firewall drops the queries",
        "allow UDP and TCP ports {0} and {1}, as in `ufw allow {0}; ufw allow {1}`".format(
            *SERVER_PORTS
        ),
    ),
}
"""Status → the reason why a device does not answer, and the remedy."""


def encode_status(status: Status) -> tuple[str, ...]:
    """Return the features with which a device reports its status."""
    return (FEATURE_PREFIX + status,) if status else ()


def reported_status(features: Iterable[str]) -> str:
    """Return the status among a device's features; "" if there is none."""
    reported = (each for each in features if each.startswith(FEATURE_PREFIX))
    return next(reported, "").removeprefix(FEATURE_PREFIX)


def takes_lan_queries(port: Port) -> bool:
    """Return whether a listening or published port receives the LAN's DNS queries."""
    return port.host == DNS_PORT and not is_loopback(port.address)
