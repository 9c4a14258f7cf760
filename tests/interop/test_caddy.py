"""Caddy as an ingress, deployed from the unmodified docs/examples/entrance.toml."""

import re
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


def test_routes_a_host_name_to_its_workload(lab: Lab, caddy: None) -> None:
    """HTTPS works on every device, even without the hub, and HTTP redirects to it."""
    lab.edgectl("deploy", lab.manifest("shop", SHOP), "--yes")
    lab.edgectl("deploy", str(INGRESS_MANIFEST), "--yes")
    lab.cut_hub_and_broker()
    try:
        for node in ("n1", "n2"):
            at = f"--resolve shop.example:443:{lab.address(node)} https://shop.example/"
            ask = f"curl --silent --insecure --max-time 5 {at} || true"
            wait(lambda ask=ask: lab.run("n1", ask).startswith("web 1 on"), "a response")
    finally:
        lab.lab("heal")
    plain = f"--header 'Host: shop.example' http://{lab.address('n2')}/"
    code = "--write-out '%{http_code} %{redirect_url}' --output /dev/null"
    response = lab.run("n1", f"curl --silent {code} {plain}")
    assert response == "308 https://shop.example/"
