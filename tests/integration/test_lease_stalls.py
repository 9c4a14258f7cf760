"""Without the hub, a ``strict`` replica with the shortest timings is served after every stall."""

import time
from collections.abc import Iterator
from contextlib import suppress
from random import Random

import pytest

from node.lease.protocol import LEASE_MIN
from tests.support import labs, namespaces, sites
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

NODES = ("n1", "n2", "n3")
SLOT = "till/db.1"
PORT = 8080
MANIFEST = f"""name = "till"

[workload.db]
image = "REGISTRY/web:1"
failover = "strict"
lease = "{LEASE_MIN:g}s"
volumes = ["data:/data"]
replicate = {{ every = "10s", failover_after = "0s" }}
ports = ["{PORT}:80"]
publish = "site"

# With an assignment of its own, a standby gives up a takeover when the owner returns.
[workload.screen]
image = "REGISTRY/web:1"
every = "*"
"""
STALL_COUNT = 30
FIRST_STALL_SECONDS = 1.4
"""Long enough to begin a takeover, and too short for it to get the lease."""
STABLE_SECONDS = 4.0
"""Longer than the lease, so that an answer from a container that is about to end does not count."""
RECOVERY_TIMEOUT = 45.0


def floating_address(lab: Lab) -> str:
    return f"{lab.prefix}.250"


def is_served_at(lab: Lab, address: str) -> bool:
    """Return whether the client on the LAN gets the replica's page."""
    with suppress(OSError), namespaces.open_socket(f"/run/netns/{lab.name}-c1") as sock:
        sock.settimeout(1)
        sock.connect((address, PORT))
        sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return b" 200 " in sock.recv(100)
    return False


def recorded_owners(lab: Lab, nodes: tuple[str, ...]) -> dict[str, tuple[str, int]]:
    rows = {node: sites.slots(lab, node).get(SLOT) for node in nodes}
    return {node: (row["holder"], row["term"]) if row else ("", 0) for node, row in rows.items()}


def serving_owner(lab: Lab, nodes: tuple[str, ...]) -> tuple[str, int] | None:
    """Return the owner and its term, if these devices agree on them and all serve the client."""
    owner, *others = set(recorded_owners(lab, nodes).values())
    if others or owner[0] not in nodes:
        return None
    addresses = (floating_address(lab), *map(lab.address, nodes))
    return owner if all(is_served_at(lab, each) for each in addresses) else None


def wait_for_recovery(lab: Lab, nodes: tuple[str, ...] = NODES) -> tuple[str, int, float]:
    """Return the owner, its term, and the seconds until its service became stable."""
    started_at = time.monotonic()
    stable_since = started_at
    previous = None
    while (now := time.monotonic()) < started_at + RECOVERY_TIMEOUT:
        owner = serving_owner(lab, nodes)
        if owner is None or owner != previous:
            stable_since = now
        elif now - stable_since >= STABLE_SECONDS:
            return *owner, stable_since - started_at
        previous = owner
        time.sleep(0.2)
    served = [node for node in nodes if is_served_at(lab, lab.address(node))]
    pytest.fail(f"the devices record {recorded_owners(lab, nodes)}, and {served} serve the client")


def wait_for_copy(lab: Lab) -> None:
    def has_copy() -> bool:
        return any(each["state"] == "copy" for each in lab.rows("volumes")["volumes"])

    wait(has_copy, "a copy of the volume")


@pytest.fixture
def lab(tmp_path) -> Iterator[Lab]:
    """Not a shared lab, because its devices remember the stalls."""
    with labs.lab(tmp_path, "--nodes", "3") as lab:
        lab.lab("add", "--client")
        lab.edgectl("node", "approve", *NODES)
        lab.edgectl("deploy", "--yes", lab.manifest("till", MANIFEST))
        lab.edgectl("site", "address", "lab", floating_address(lab))
        yield lab


def fail_over(lab: Lab) -> None:
    """Move the replica, so that the failover plan names a device that does not own it."""
    planned, _, _ = wait_for_recovery(lab)
    lab.lab("kill", planned)
    wait_for_recovery(lab, tuple(each for each in NODES if each != planned))
    lab.lab("boot", planned)
    wait(lambda: sites.see_each_other(lab, NODES), "the former owner to return")


def test_all_devices_agree_on_the_owner_after_each_of_thirty_stalls(lab: Lab) -> None:
    wait_for_copy(lab)
    lab.cut_hub_and_broker()
    fail_over(lab)
    owner, _, _ = wait_for_recovery(lab)
    rng = Random(1)
    stalls = [FIRST_STALL_SECONDS, *(rng.uniform(1, 3) for _ in range(STALL_COUNT - 1))]
    for number, seconds in enumerate(stalls, 1):
        stalled = owner if number % 5 else rng.choice([e for e in NODES if e != owner])
        lab.lab("stall", stalled, f"{seconds:.1f}")
        time.sleep(seconds)
        owner, term, took = wait_for_recovery(lab)
        print(f"{stalled} stalled for {seconds:.1f} s; {owner}, term {term}, after {took:.1f} s")
