"""Caddy as an ingress, deployed from the unmodified docs/examples/entrance.toml."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.labs import ROOT, Lab, wait

INGRESS_MANIFEST = ROOT / "docs" / "examples" / "entrance.toml"
SHOP = """
name = "shop"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
serves = [80]
accepts = ["entrance/caddy"]
"""
ENTRYPOINT = """#!/bin/sh
export XDG_DATA_HOME=/data XDG_CONFIG_HOME=/tmp  # as in the official image
exec /bin/program "$@"
"""


@pytest.fixture
def caddy(lab: Lab, tmp_path: Path) -> None:
    """Publish Debian's Caddy under the official image's name, as a mirror would."""
    root = tmp_path / "root"
    for folder in ("bin", "tmp", "data", "etc"):
        (root / folder).mkdir(parents=True)
    program = str(shutil.which("caddy"))
    shutil.copy(program, root / "bin" / "program")
    (root / "bin" / "caddy").write_text(ENTRYPOINT)
    (root / "bin" / "caddy").chmod(0o755)
    libraries = subprocess.run(["ldd", program], capture_output=True, text=True, check=True)
    for library in re.findall(r"/lib\S+", libraries.stdout):
        (root / library[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, root / library[1:])
    shutil.copy(str(shutil.which("busybox")), root / "bin" / "busybox")
    for name in ("sh", "echo"):
        (root / "bin" / name).symlink_to("busybox")
    lab.lab("image", str(root), "docker.io/library/caddy:2")


def fetch(lab: Lab, node: str, ca: Path) -> str:
    at = f"--resolve shop.example:443:{lab.address(node)} https://shop.example/"
    return lab.run(node, f"curl --silent --cacert {ca} --max-time 5 {at} || true")


def test_clients_trust_every_device_through_a_failure(lab: Lab, caddy: None, tmp_path: Path):
    """HTTPS works without the hub and after a power cut, and HTTP redirects to it."""
    lab.edgectl("deploy", lab.manifest("shop", SHOP), "--yes")
    guide = (ROOT / "docs/guides/ingress.md").read_text().replace("\\\n", "")
    for line in re.findall(r"^(?:openssl|edgectl secret) .*", guide, re.MULTILINE):
        program, *words = shlex.split(line.replace("~", str(tmp_path)))
        if program == "edgectl":
            lab.edgectl(*words)
        else:
            subprocess.run([program, *words], check=True)
    lab.edgectl("deploy", str(INGRESS_MANIFEST), "--yes")
    ca = tmp_path / "ca.crt"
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
