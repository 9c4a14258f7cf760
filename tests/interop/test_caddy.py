"""Caddy as an ingress, deployed from the unmodified docs/examples/entrance.toml."""

from pathlib import Path

from tests.support import caddy
from tests.support.labs import Lab, wait

SHOP = """
name = "shop"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
serves = [80]
accepts = ["entrance/caddy"]
"""


def fetch(lab: Lab, node: str, ca: Path) -> str:
    at = f"--resolve shop.example:443:{lab.address(node)} https://shop.example/"
    return lab.run(node, f"curl --silent --cacert {ca} --max-time 5 {at} || true")


def test_clients_trust_every_device_through_a_failure(lab: Lab, tmp_path: Path):
    """HTTPS works without the hub and after a power cut, and HTTP redirects to it."""
    caddy.push_image(lab, tmp_path / "root")
    lab.edgectl("deploy", lab.manifest("shop", SHOP), "--yes")
    ca = caddy.create_authority(lab, tmp_path)
    lab.edgectl("deploy", str(caddy.MANIFEST), "--yes")
    plain = f"--header 'Host: shop.example' http://{lab.address('n2')}/"
    code = "--write-out '%{http_code} %{redirect_url}' --output /dev/null"
    assert lab.run("n1", f"curl --silent {code} {plain}") == "308 https://shop.example/"
    lab.cut_hub_and_broker()
    try:
        for lost, left in (("n1", "n2"), ("n2", "n1")):
            lab.lab("kill", lost)
            try:
                wait(lambda left=left: fetch(lab, left, ca).startswith("web 1 on"), "a response")
            finally:
                lab.lab("boot", lost)
    finally:
        lab.lab("heal")
    wait(lambda: fetch(lab, "n2", ca), "the device to return")
