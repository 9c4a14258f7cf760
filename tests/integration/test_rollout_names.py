"""A client on the LAN uses three sites while a rollout renames their services and moves a port."""

from functools import partial

import pytest

from tests.support import labs, manual_node, namespaces, rollouts
from tests.support.labs import wait

pytestmark = pytest.mark.long

# The database starts slowly, so that the pause comes before the end of the first wave.
PARK = """
name = "park"
together = false

[workload.{db}]
image = "REGISTRY/web:{tag}"
every = "site"
sites = ["a", "b"]
require = ["db=yes"]
failover = "strict"
serves = [80]
aliases = {aliases}
entrypoint = ["sh", "-c", "sleep 8; exec httpd -f -p 80 -h /www"]
stop_signal = "SIGKILL"
health = {{ tcp = ":80", every = "1s", start_period = "30s" }}

[workload.api]
image = "REGISTRY/web:1"
every = "site"
sites = ["a", "b"]
require = ["api=yes"]
failover = "none"
entrypoint = ["nc", "-ll", "-p", "80", "-e", "nc", "{db}", "80"]
stop_signal = "SIGKILL"
ports = ["{port}:80"]
publish = "site"
needs = ["{db}"]

[workload.{db}-hq]
image = "REGISTRY/web:{tag}"
sites = ["b"]
failover = "none"
serves = [80]
reach = "fleet"

[workload.report]
image = "REGISTRY/web:1"
sites = ["c"]
failover = "none"
entrypoint = ["nc", "-ll", "-p", "80", "-e", "nc", "{db}-hq", "80"]
stop_signal = "SIGKILL"
ports = ["{port}:80"]

[rollout]
waves_by = "site"
waves = ["site=a", "100%"]
healthy_for = "5s"
"""
CANARY = ("n1", "n2")
LATER = ("n3", "n4", "n5")


def request(lab, node, port):
    """Return the version of the service that answers the client, or ""."""
    try:
        with namespaces.open_socket(f"/run/netns/{lab.name}-c1") as sock:
            sock.settimeout(2)
            sock.connect((lab.address(node), port))
            sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with sock.makefile() as reply:
                return next((line.split()[1] for line in reply if line.startswith("web ")), "")
    except OSError:
        return ""


def expect(lab, nodes, version, port=8080):
    def is_served(node):
        return request(lab, node, port) == version

    for node in nodes:
        wait(partial(is_served, node), f"version {version!r} on {node}:{port}", every=0.5)


def test_old_replicas_serve_in_a_pause_and_a_rollback_but_not_after_the_rollout(tmp_path):
    with labs.lab(tmp_path, "--site", "a:2,b:2,c:1") as lab:
        lab.lab("add", "--client", "--site", "a")
        for node, role in (("n1", "db"), ("n2", "api"), ("n3", "db"), ("n4", "api")):
            lab.edgectl("node", "label", node, f"{role}=yes")
        first = lab.manifest("first", PARK.format(db="store", tag=1, aliases=[], port=8080))
        lab.edgectl("deploy", first, "--yes", "--timeout", "90s")
        expect(lab, CANARY + LATER, "1")

        remedy = 'aliases = ["store"]'
        bare = lab.manifest("bare", PARK.format(db="pg", tag=2, aliases=[], port=8081))
        assert remedy in lab.edgectl("plan", bare).stdout
        renamed = lab.manifest("renamed", PARK.format(db="pg", tag=2, aliases=["store"], port=8081))
        lab.edgectl("deploy", renamed, "--yes", "--timeout", "1s", code=None)
        expect(lab, CANARY, "")  # the switch of site a stops the old API too
        lab.edgectl("rollout", "pause", "park")
        expect(lab, CANARY, "2", port=8081)
        assert [request(lab, each, 8080) for each in LATER] == ["1"] * len(LATER)

        lab.lab("kill", "hub")
        manual_node.end_daemon(lab, "n3")
        lab.lab("start", "n3")
        expect(lab, ("n3", "n4"), "1")
        expect(lab, CANARY, "2", port=8081)
        lab.lab("boot", "hub")
        wait(lambda: rollouts.rollout_status(lab, "park"), "the hub", every=1)

        lab.edgectl("rollout", "abort", "park", "--yes")
        expect(lab, CANARY + LATER, "1")

        lab.edgectl("deploy", bare, "--yes", "--timeout", "2m")
        expect(lab, CANARY + LATER, "2", port=8081)
        expect(lab, CANARY + LATER, "")
        (api,) = lab.run("n4", "podman ps -q --filter name=park_api").split()
        assert "store" not in lab.run("n4", f"podman exec {api} cat /etc/hosts")
