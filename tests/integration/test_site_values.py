"""The sites' own values, in real containers. The tests share one lab, and build on each other."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.support import labs, mixed_releases
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long
release = mixed_releases.release
MANIFEST = """
name = "shop"

[workload.web]
image = "REGISTRY/web:1"
command = ["sh", "-c", '''
  [ "$GREETING" != bad ] || exit 1
  mkdir -p /tmp/w; echo $GREETING $(cat /etc/zone) >/tmp/w/index.html
  trap exit TERM; httpd -f -p 80 -h /tmp/w & wait''']
every = "*"
ports = ["8080:80"]
env = { GREETING = "@{greeting}" }
files = { "/etc/zone" = "zone.txt" }
health = { http = "http://:80/", every = "500ms", start_period = "30s" }
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("values"), "--site", "east:1,west:1") as made:
        yield made


def import_greetings(lab: Lab, east: str, west: str, code: int = 0) -> str:
    sheet = lab.folder / "sites.csv"
    sheet.write_text(f"site,greeting\neast,{east}\nwest,{west}\n")
    return lab.edgectl("site", "import", str(sheet), "--yes", code=code).stderr


def served(lab: Lab, node: str) -> str:
    return wait(lambda: lab.fetch(node), f"an answer from {node}").strip()


def stored_records(lab: Lab, node: str) -> list[str]:
    """Return the files on a device that are named after a site's record."""
    paths = (str(each.relative_to(lab.machine(node))) for each in lab.machine(node).rglob("*"))
    return [path for path in paths if "record" in path and ("east" in path or "west" in path)]


def test_replica_waits_for_its_sites_value_and_for_the_upgrade_of_its_device(lab, release):
    mixed = mixed_releases.Mixed(lab=lab, old=release)
    mixed.downgrade("n2")
    wait(lambda: "0.6.0" in lab.edgectl("get", "nodes").stdout, "n2 to run 0.6.0")
    lab.edgectl("site", "set", "east", "timezone=Asia/Tokyo", "greeting=hello")
    lab.edgectl("site", "set", "west", "timezone=Europe/Lisbon")
    manifest = lab.manifest("shop", MANIFEST)
    (lab.folder / "zone.txt").write_text("@{timezone}")
    assert "n2" in lab.edgectl("deploy", manifest, "--yes", code=ExitCode.FAILURE).stderr
    plain = 'name = "plain"\n[workload.w]\nimage = "REGISTRY/web:1"\nevery = "*"'
    lab.edgectl("deploy", lab.manifest("plain", plain), "--yes")
    assert stored_records(lab, "n1")
    assert not stored_records(lab, "n2")
    assert not mixed.told("refused")

    mixed.upgrade("n2")
    wait(lambda: stored_records(lab, "n2"), "the upgraded device to get its record")
    assert not [path for path in stored_records(lab, "n2") if "east" in path]
    lab.edgectl("deploy", manifest, "--yes", "--allow-unplaced")
    assert served(lab, "n1") == "hello Asia/Tokyo"
    advice = "edgectl site set west greeting=VALUE"
    wait(lambda: advice in lab.edgectl("status", code=None).stdout, "status to name the value")
    assert advice in lab.edgectl("doctor", "-o", "json", code=None).stdout
    assert not lab.containers("n2", "shop")
    lab.edgectl("site", "set", "west", "greeting=ola")
    assert served(lab, "n2") == "ola Europe/Lisbon"


def test_bad_value_stops_at_the_first_site_and_a_fix_continues(lab):
    wait(lambda: all(row["healthy"] for row in lab.rows("ps")), "all replicas to be healthy")
    untouched = lab.containers("n2", "shop")
    error = import_greetings(lab, "bad", "bad", ExitCode.ROLLOUT_FAILED)
    assert "edgectl site set east greeting=VALUE" in error
    assert served(lab, "n2") == "ola Europe/Lisbon"
    assert lab.containers("n2", "shop") == untouched
    import_greetings(lab, "one", "two")
    assert [served(lab, node) for node in ("n1", "n2")] == ["one Asia/Tokyo", "two Europe/Lisbon"]
    assert {row["revision"] for row in lab.rows("ps")} == {1}
    lab.edgectl("status")
