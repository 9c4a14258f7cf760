"""A device pulls a large built image, and a delta, through its neighbour's hub proxy."""

import os
import re
import shutil
import sysconfig
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import pytest

from edge.model import MIB
from tests.support import build_projects, labs, manual_node, sites
from tests.support.blocked_uplinks import BLOCK_HUB, TIMEOUT, state

edgectl = build_projects.edgectl
podman = build_projects.podman
__all__ = ["edgectl", "podman"]
pytestmark = pytest.mark.long
PROXY_MEMORY_MAX = 64 * MIB
MANIFEST = """
name = "app"
[workload.web]
build = "."
require = { uplink = "none" }
ports = ["8080:80"]
"""
DOCKERFILE = """\
FROM scratch
COPY busybox /bin/httpd
COPY www /www
STOPSIGNAL SIGKILL
CMD ["/bin/httpd", "-f", "-p", "80", "-h", "/www"]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Two devices; n2 reaches neither hub nor broker."""
    with labs.lab(tmp_path_factory.mktemp("hub-pulls"), "--nodes", "2") as lab:
        labs.wait(lambda: sites.see_each_other(lab, ("n1", "n2")), "the mesh")
        lab.edgectl("node", "label", "n2", "uplink=none")
        rules = BLOCK_HUB.format(places=f"{lab.prefix}.2, {lab.prefix}.3")
        lab.run("n2", f"nft -f - <<'X'\n{rules}\nX")
        manual_node.end_daemon(lab, "n2")
        lab.lab("start", "n2")
        labs.wait(
            lambda: "neighbour" in sites.status(lab, "n2").get("hub", ""), "n2", within=TIMEOUT
        )
        labs.wait(lambda: state(lab, "n2") == "ready", "n2 to be back", within=TIMEOUT)
        yield lab


def proxy_peak_memory(daemon: int) -> int:
    """Return the peak resident memory of the daemon's registry proxy, or 0."""
    for children in Path(f"/proc/{daemon}/task").glob("*/children"):
        with suppress(OSError, IndexError):
            for pid in children.read_text().split():
                if "registry_proxy" in Path(f"/proc/{pid}/cmdline").read_text():
                    status = Path(f"/proc/{pid}/status").read_text()
                    return 1024 * int(re.findall(r"VmHWM:\s*(\d+)", status)[0])
    return 0


def test_image_and_delta_arrive_within_the_memory_limit(lab, edgectl):
    folder, daemon = lab.folder / "app", sites.status(lab, "n2")["pid"]
    library = sysconfig.get_path("stdlib")
    ignored = shutil.ignore_patterns("site-packages", "test", "__pycache__", "config-*")
    shutil.copytree(library, folder / "www", ignore=ignored)
    shutil.copy("/usr/bin/busybox", folder)
    (folder / "www/noise").write_bytes(os.urandom(20 * MIB))
    (folder / "Dockerfile").write_text(DOCKERFILE)
    (folder / "tutti.toml").write_text(MANIFEST)
    for text in ("one", "two"):
        (folder / "www/index.html").write_text(text)
        peak = 0
        with ThreadPoolExecutor() as pool:
            deploy = pool.submit(edgectl, folder, "deploy")
            while wait([deploy], timeout=0.05).not_done:
                peak = max(peak, proxy_peak_memory(daemon))
        deploy.result()
        labs.wait(lambda text=text: lab.fetch("n2") == text, text)
        assert 0 < peak <= PROXY_MEMORY_MAX
