"""A site with its uplink cut is updated from an offline bundle.

The tests share one lab and build on each other. n1 is the first wave. The drive is plugged into n3,
which does not run ``tool``, so n2 gets that image from the bundle on n3.
"""

import shutil
from pathlib import Path

import pytest

from tests.support import labs, rollouts, sites
from tests.support.bundle_drives import export, import_on_n3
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
image = "REGISTRY/TAG"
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


def deploy(lab: Lab, manifest: str, tag: str, *options: str) -> None:
    """Sign a revision that the site cannot receive."""
    path = lab.manifest("next", manifest.replace("TAG", tag))
    done = lab.edgectl("deploy", path, *options, "--yes", "--timeout", "1s", code=None)
    assert done.returncode in {0, 6, 7}, done.stderr


def running(lab: Lab) -> list[list[str]]:
    return [lab.containers(node, "web") for node in NODES]


def healthy_revisions(lab: Lab, deployment: str = "web") -> list[int]:
    """Return what the devices themselves show."""
    replicas = (each for node in NODES for each in sites.status(lab, node).get("replicas", ()))
    return [e["version"] for e in replicas if e["deployment"] == deployment and e.get("healthy")]


def event_time(lab: Lab, node: str, kind: str, version: int) -> float:
    events = sites.events_on_disk(lab, node)
    return next(e["at"] for e in events if e["kind"] == kind and f"revision {version}" in e["text"])


def test_site_is_updated_in_waves(site):
    deploy(site, TOOL, "web:user", "--on", "n2")
    deploy(site, WEB, "2")
    drive = export(site)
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
    deploy(site, WEB, "bad")
    before, drive = running(site), export(site)
    assert import_on_n3(site, drive, 6)["devices"] == dict.fromkeys(NODES, "failed")
    assert rollouts.tried(site, NODES, 3) == ["n1"]
    assert (healthy_revisions(site), running(site)[1:]) == ([2, 2, 2], before[1:])


def test_old_bundle_is_refused(site):
    import_on_n3(site, site.folder / "old-drive", 1)
    assert healthy_revisions(site) == [2, 2, 2]


def test_power_cut_changes_nothing(site):
    site.lab("kill", "n3")
    site.lab("boot", "n3")
    cut_uplink(site)
    wait(lambda: healthy_revisions(site) == [2, 2, 2], "n3 to run revision 2 again")
    drive = site.folder / "drive"
    assert import_on_n3(site, drive, 6)["reports"] == 3
    assert rollouts.tried(site, NODES, 3) == ["n1"]
    site.edgectl("bundle", "import", str(drive))
    wait(lambda: rollouts.is_in(site, "web", 3, "failed"), "the hub to learn of the failure")


def test_device_that_was_off_is_updated_after_the_drive_is_gone(site):
    site.lab("kill", "n2")
    deploy(site, TOOL, "docker.io/library/busybox:1.37", "--on", "n2")
    drive = export(site)
    assert import_on_n3(site, drive, 7, within=10)["devices"]["n2"] == "offline"
    shutil.rmtree(drive)
    site.lab("boot", "n2")
    cut_uplink(site)
    wait(lambda: healthy_revisions(site, "tool") == [2], "n2 to run the new image")
    wait(lambda: healthy_revisions(site) == [2, 2, 2], "n2 to run web again")


def test_reconnecting_changes_nothing(site):
    before = running(site), site.containers("n2", "tool")
    site.lab("heal")
    folders = [site.machine(node) / "state" / "bundle" for node in NODES]
    wait(lambda: not any(map(Path.exists, folders)), "the hub to take over", within=180)
    wait(lambda: [e["state"] for e in site.rows("ps")] == ["running"] * 4, "the hub to see all")
    assert (running(site), site.containers("n2", "tool")) == before
    assert healthy_revisions(site) == [2, 2, 2]
    assert rollouts.tried(site, NODES, 3) == ["n1"]


def test_crash_loop_fails_the_import(site):
    cut_uplink(site)
    crashing = TOOL.replace('["sleep", "100000"]', '["sh", "-c", "sleep 2; exit 1"]')
    deploy(site, crashing.replace('"tool"', '"crash"'), "web:1", "--on", "n2", "--allow-unplaced")
    drive = export(site)
    for _ in range(2):
        assert import_on_n3(site, drive, 6)["devices"]["n2"] == "failed"
