"""A site with its uplink cut is updated from an offline bundle.

The tests share one lab and build on each other. n1 is the first wave. The drive is plugged into n3,
which does not run ``tool``, so n2 gets that image from the bundle on n3.
"""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.support import labs, rollouts, sites
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:TAG"
ports = ["8080:80"]
every = "*"
health = { http = "http://:80/healthz", every = "500ms", fail_after = 3 }

[rollout]
strategy = "canary"
waves = ["ring=canary", "100%"]
healthy_for = "3s"
"""
TOOL = """
name = "tool"

[workload.tool]
image = "REGISTRY/web:user"
command = ["sleep", "100000"]
stop_after = "1s"
failover = "none"
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Three devices that run revision 1, and have lost their uplink."""
    with labs.lab(tmp_path_factory.mktemp("bundles"), "--nodes", "3") as lab:
        lab.edgectl("node", "label", "n1", "ring=canary")
        lab.edgectl("deploy", lab.manifest("web", WEB.replace("TAG", "1")), "--yes")
        wait(lambda: sites.see_each_other(lab, NODES), "the devices to see each other")
        cut_uplink(lab)
        yield lab


def cut_uplink(lab: Lab) -> None:
    """Cut the devices off from the hub and the broker, and for good from the registry."""
    lab.lab("partition", ",".join(NODES), "hub,broker")
    for node in NODES:
        lab.run(node, f"ip route replace unreachable {lab.registry.partition(':')[0]}")


def export(lab: Lab, tag: str) -> Path:
    """Deploy a revision of ``web``, which the site cannot receive, and export a bundle."""
    manifest = lab.manifest("web", WEB.replace("TAG", tag))
    lab.edgectl("deploy", manifest, "--yes", "--timeout", "1s", code=None)
    drive = lab.folder / "drive"
    lab.edgectl("bundle", "export", "--site", sites.status(lab, "n1")["site"], str(drive))
    return drive


def import_on_n3(lab: Lab, drive: Path, code: int) -> dict[str, Any]:
    command = ("edge-node", "import", str(drive), "--within", "150", "-o", "json")
    done = lab.edgectl("lab", "exec", "--name", lab.name, "n3", "--", *command, code=code)
    print(done.stderr)
    return json.loads(done.stdout or "{}")


def running(lab: Lab) -> list[list[str]]:
    return [lab.containers(node, "web") for node in NODES]


def healthy_revisions(lab: Lab, deployment: str = "web") -> list[int]:
    """Return what the devices themselves show."""
    replicas = (each for node in NODES for each in sites.status(lab, node)["replicas"])
    return [e["version"] for e in replicas if e["deployment"] == deployment and e.get("healthy")]


def event_time(lab: Lab, node: str, kind: str, version: int) -> float:
    events = sites.events_on_disk(lab, node)
    return next(e["at"] for e in events if e["kind"] == kind and f"revision {version}" in e["text"])


def test_site_is_updated_in_waves(site):
    tool = site.manifest("tool", TOOL)
    site.edgectl("deploy", tool, "--on", "n2", "--yes", "--timeout", "1s", code=None)
    drive = export(site, "2")
    result = import_on_n3(site, drive, 0)
    assert (result["devices"], result["reports"]) == (dict.fromkeys(NODES, "updated"), 3)
    assert (healthy_revisions(site), healthy_revisions(site, "tool")) == ([2, 2, 2], [1])
    passed_at = event_time(site, "n1", "proved", 2)
    assert all(event_time(site, node, "trial", 2) >= passed_at for node in NODES[1:])
    assert not list((site.machine("n3") / "state" / "bundle").glob("*/*"))
    shutil.copytree(drive, site.folder / "old-drive")


def test_reports_reach_the_hub(site):
    drive = site.folder / "drive"
    shutil.rmtree(drive / "tutti-reports")
    assert import_on_n3(site, drive, 0)["reports"] == 3
    site.edgectl("bundle", "import", str(drive))
    replicas = [each for each in site.rows("ps") if each["deployment"] == "web"]
    assert [each["revision"] for each in replicas] == [2, 2, 2]


def test_bad_revision_stops_at_the_first_wave(site):
    before, drive = running(site), export(site, "bad")
    assert import_on_n3(site, drive, 6)["devices"] == dict.fromkeys(NODES, "failed")
    assert rollouts.tried(site, NODES, 3) == ["n1"]
    assert (healthy_revisions(site), running(site)[1:]) == ([2, 2, 2], before[1:])
    site.edgectl("bundle", "import", str(drive))
    wait(lambda: rollouts.is_in(site, "web", 3, "failed"), "the hub to learn of the failure")


def test_old_bundle_is_refused(site):
    import_on_n3(site, site.folder / "old-drive", 1)
    assert healthy_revisions(site) == [2, 2, 2]


def test_power_cut_changes_nothing(site):
    site.lab("kill", "n2")
    site.lab("boot", "n2")
    cut_uplink(site)
    wait(lambda: healthy_revisions(site) == [2, 2, 2], "n2 to run revision 2 again")
    assert rollouts.tried(site, NODES, 3) == ["n1"]


def test_reconnecting_changes_nothing(site):
    before = running(site)
    site.lab("heal")
    folders = [site.machine(node) / "state" / "bundle" for node in NODES]
    wait(lambda: not any(map(Path.exists, folders)), "the hub to take over", within=180)
    wait(lambda: rollouts.versions(site, "web", NODES) == [2, 2, 2], "the hub to show revision 2")
    assert running(site) == before
    assert rollouts.tried(site, NODES, 3) == ["n1"]
