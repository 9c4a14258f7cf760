"""A shell program that is not root learns its role from the leader socket, without the hub."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support import labs, sites
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

NODES = ("n1", "n2", "n3")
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


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("leader"), "--nodes", "3") as lab:
        write_image(lab.folder / "app")
        lab.edgectl("node", "approve", *NODES)
        lab.edgectl("deploy", "--yes", lab.manifest("till", MANIFEST))
        wait_for_leader(lab)
        lab.cut_hub_and_broker()
        yield lab


def answer(lab: Lab, node: str) -> dict[str, Any]:
    """Return the last answer that a device's program has had, or {} if it does not run."""
    text = lab.fetch(node, "/role")
    return json.loads(text) if text.startswith("{") else {}


def wait_for_leader(lab: Lab, nodes: tuple[str, ...] = NODES) -> dict[str, Any]:
    """Return the leader's answer, once it has listed these devices and they all follow it."""

    def agreed() -> dict[str, Any] | None:
        answers = [answer(lab, node) for node in nodes]
        leaders = [each for each in answers if each.get("role") == "leader"]
        if len(leaders) != 1 or len(leaders[0]["in_sync"]) != len(nodes):
            return None
        is_agreed = all(each.get("leader") == leaders[0]["leader"] for each in answers)
        return leaders[0] if is_agreed and leaders[0]["leader"]["ready"] else None

    return wait(agreed, f"one leader among {nodes}", within=90)


def others(node: str) -> tuple[str, ...]:
    return tuple(each for each in NODES if each != node)


def test_standby_leads_after_a_power_cut(lab: Lab) -> None:
    before = wait_for_leader(lab)
    lab.lab("kill", before["node"])
    killed_at = time.monotonic()
    after = wait_for_leader(lab, others(before["node"]))
    print(f"the failover took {time.monotonic() - killed_at:.1f} s")
    assert after["fence"] > before["fence"]
    lab.lab("boot", before["node"])
    assert wait_for_leader(lab)["fence"] == after["fence"]


def test_isolated_leader_is_killed_and_restarts_as_a_standby(lab: Lab) -> None:
    before = wait_for_leader(lab)
    node = before["node"]
    lab.lab("stall", node, "12")
    after = wait_for_leader(lab, others(node))
    assert wait_for_leader(lab)["fence"] == after["fence"]
    assert answer(lab, node)["run"] != before["run"]


def test_leader_outlasts_a_restart_of_its_daemon(lab: Lab) -> None:
    before = wait_for_leader(lab)
    lab.lab("restart", before["node"])
    wait(lambda: sites.see_each_other(lab, NODES), "the daemon to return")
    standby = others(before["node"])[0]
    lab.lab("kill", standby)  # only the new daemon can record the shorter list
    after = wait_for_leader(lab, others(standby))
    assert (after["run"], after["fence"]) == (before["run"], before["fence"])
    lab.lab("boot", standby)
