"""Two customers with one device each: one is held for many revisions, and then stopped."""

import shutil
from pathlib import Path

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.util.units import DAY
from hub.blobs.collector import GarbageCollector
from hub.blobs.store import USAGE_FILE, BlobStore
from tests.support import labs

pytestmark = pytest.mark.long
BAKERY, HOTEL = "n1", "n2"
REVISIONS_ELSEWHERE = 15
DOCKERFILE = """
FROM scratch
COPY busybox /
COPY build.txt /www/
CMD ["/busybox", "httpd", "-f", "-h", "/www"]
"""
MANIFEST = """
name = "energy"

[workload.web]
build = "app"
every = "site"
ports = ["8080:80"]
env = {{ EDIT = "{edit}", TARIFF = "@{{tariff}}" }}
volumes = ["flows:/data", "cache:/cache"]
# Without a health check, each revision would take ten seconds longer.
health = {{ tcp = ":80", every = "1s" }}

[values]
tariff = "standard"

[values.site.hotel]
tariff = "night-{edit}"
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("held"), "--site", "bakery:1,hotel:1") as lab:
        yield lab


def deploy(lab: labs.Lab, build: int, edit: int) -> None:
    """Deploy an image that exists only on the hub, so that nothing else can supply it."""
    app = lab.folder / "app"
    app.mkdir(exist_ok=True)
    shutil.copy(shutil.which("busybox"), app)
    (app / "build.txt").write_text(f"build {build}")
    (app / "Dockerfile").write_text(DOCKERFILE)
    lab.edgectl("deploy", lab.manifest("energy", MANIFEST.format(edit=edit)), "--yes")


def served_build(lab: labs.Lab, node: str) -> str:
    return labs.wait(lambda: lab.fetch(node, "/build.txt"), f"an answer from {node}")


def tariff(lab: labs.Lab, site: str) -> str:
    command = ("/busybox", "sh", "-c", "echo $TARIFF")
    return lab.edgectl("exec", f"energy/web~{site}", "--", *command).stdout.strip()


def collect_garbage(lab: labs.Lab) -> int:
    """Let two days pass for the hub's image store; return how many images it has deleted."""
    (usage,) = lab.machine("hub").rglob(USAGE_FILE)
    before = len(list(usage.parent.glob("images/*.json")))
    collector = GarbageCollector(BlobStore(str(usage.parent)))
    for _ in range(2):
        collector.sweep(DAY)
    return before - len(list(usage.parent.glob("images/*.json")))


def test_held_site_outlasts_revisions_a_collection_and_a_replacement(lab):
    deploy(lab, build=1, edit=0)
    container = lab.containers(HOTEL, "energy")
    lab.edgectl("rollout", "hold", "energy", "--site", "hotel", "--yes")
    for edit in range(1, REVISIONS_ELSEWHERE + 1):
        deploy(lab, build=min(edit + 1, 3), edit=edit)
    assert (served_build(lab, BAKERY), served_build(lab, HOTEL)) == ("build 3", "build 1")
    assert lab.containers(HOTEL, "energy") == container
    kept = sorted(row["version"] for row in lab.rows("rollout", "history", "energy"))
    assert kept[:2] == [1, REVISIONS_ELSEWHERE - 8]

    assert collect_garbage(lab) == 1  # build 2, which no kept revision has

    lab.lab("wipe", HOTEL)
    assert served_build(lab, HOTEL) == "build 1"
    assert tariff(lab, "hotel") == "night-0"

    lab.edgectl("rollout", "hold", "energy", "--site", "hotel", "--off", "--yes")
    assert served_build(lab, HOTEL) == "build 3"
    assert tariff(lab, "hotel") == f"night-{REVISIONS_ELSEWHERE}"


def test_volumes_of_a_stopped_site_are_restored_without_touching_another(lab):
    def flows() -> Path:
        return Path(lab.run(HOTEL, "podman volume inspect -f '{{.Mountpoint}}' tutti-energy_flows"))

    deploy(lab, build=3, edit=REVISIONS_ELSEWHERE)
    container = lab.containers(BAKERY, "energy")
    lab.run(HOTEL, f"echo saved > {flows()}/flows.json")
    lab.edgectl("volumes", "backup", f"energy/flows@{HOTEL}", "flows.tar")
    lab.run(HOTEL, f"echo broken > {flows()}/flows.json")

    lab.edgectl("stop", "energy", "--site", "hotel")
    assert {row["node"] for row in lab.rows("volumes", "--site", "hotel")["volumes"]} == {HOTEL}
    lab.edgectl("restart", "--site", "hotel", code=ExitCode.NOT_FOUND)
    lab.edgectl("volumes", "restore", "flows.tar", f"energy/flows@{HOTEL}", "--replace", "--yes")
    lab.lab("restart", HOTEL)
    labs.wait(lambda: not lab.edgectl("logs", HOTEL, code=None).returncode, "the daemon's start")
    lab.edgectl("stop", "energy", "--site", "hotel")
    assert not lab.containers(HOTEL, "energy")

    lab.edgectl("start", "energy", "--site", "hotel")
    assert lab.run(HOTEL, f"cat {flows()}/flows.json") == "saved"
    lab.edgectl("restart", "--site", "hotel")
    lab.edgectl("logs", "--site", "hotel")
    assert lab.containers(BAKERY, "energy") == container
