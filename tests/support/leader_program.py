"""A shell program that is not root, follows the leader socket, and serves its last answer."""

import json
import re
import shutil
import subprocess
import urllib.request
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.support.labs import Lab, wait

PROGRAM = r"""
trap exit TERM
[ -s /data/id ] || echo $EDGE_NODE-$RANDOM > /data/id
read copy < /data/id
httpd -p 8080 -h /tmp
version=0
while :; do
  body="{\"copy\": \"$copy\", \"position\": 1, \"in_sync\": [$all],
    \"wait\": 1, \"seen\": $version}"
  if curl -sf --unix-socket $EDGE_LEADER_SOCKET -d "$body" http://tutti/role > /tmp/new; then
    sed "s/^{/{\"run\": \"$(cut -d ' ' -f 22 /proc/1/stat)\",/" /tmp/new > /tmp/next
    mv /tmp/next /tmp/role
    grep -q stopping /tmp/role && exit
    version=$(grep -o '"version":[0-9]*' /tmp/role | cut -d : -f 2)
    all=$(grep -o '"copy":"[^"]\+"' /tmp/role | cut -d : -f 2 | paste -sd ,)
  else
    sleep 0.2
  fi
done
"""
APPLETS = ("sh", "httpd", "sed", "cut", "mv", "grep", "paste", "sleep")
DOCKERFILE = """
FROM scratch
COPY root /
COPY --chown=1000:1000 data /data
USER 1000
CMD ["/bin/sh", "/program"]
"""
MANIFEST = """
name = "till"

[workload.db]
build = "app"
every = "*"
leader = { lease = "4s" }
volumes = ["data:/data"]
tmpfs = ["/tmp"]
ports = ["8080:8080"]
"""


def write_image(folder: Path) -> None:
    root = folder / "root"
    libraries = subprocess.check_output(["ldd", "/usr/bin/curl"], text=True)
    for path in ("/bin/busybox", "/usr/bin/curl", *re.findall(r"(/\S+) \(0x", libraries)):
        target = root / Path(path).relative_to("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, target)
    for applet in APPLETS:
        (root / "bin" / applet).symlink_to("busybox")
    (root / "program").write_text(PROGRAM)
    (folder / "data").mkdir()
    (folder / "data/keep").touch()
    (folder / "Dockerfile").write_text(DOCKERFILE)


def deploy(lab: Lab) -> None:
    write_image(lab.folder / "app")
    lab.edgectl("deploy", "--yes", "--timeout", "10m", lab.manifest("till", MANIFEST))


def answer(address: str) -> dict[str, Any]:
    """Return the last answer that a device's program has had, or {} if it does not run.

    ``run`` identifies the start of its container.
    """
    with (
        suppress(OSError, ValueError),
        urllib.request.urlopen(f"http://{address}:8080/role", timeout=1) as page,
    ):
        return dict(json.load(page))
    return {}


def wait_for_leader(addresses: Mapping[str, str], without: str = "") -> dict[str, Any]:
    """Return the leader's answer, once it has listed the devices and they all follow it."""
    nodes = sorted(addresses.keys() - {without})

    def agreed() -> dict[str, Any] | None:
        answers = [answer(addresses[node]) for node in nodes]
        leaders = [each for each in answers if each.get("role") == "leader"]
        if len(leaders) != 1 or len(leaders[0]["in_sync"]) != len(nodes):
            return None
        is_agreed = all(each.get("leader") == leaders[0]["leader"] for each in answers)
        return leaders[0] if is_agreed and leaders[0]["leader"]["ready"] else None

    return wait(agreed, f"one leader among {nodes}", within=90)
