"""An application's last write reaches its database by name, however the two are stopped."""

import pytest

from tests.support import labs, sites
from tests.support.labs import wait

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
CHAIN = """
name = "{name}"
{top}

[workload.db]
image = "REGISTRY/web:1"
serves = [80]
health = {{ tcp = ":80", every = "1s" }}
init = true
{db}
""" + "".join(
    f"""
[workload.{name}]
image = "REGISTRY/web:1"
user = "0"
serves = [80]
needs = ["{needed}"]
stop_after = "30s"
volumes = ["{{results}}:/out"]
entrypoint = ["sh", "-c"]
command = ['''
    flush() {{{{ sleep {{seconds}}; timeout 3 wget -qO- http://{needed}/ && touch /out/{name}; }}}}
    trap 'flush; exit' TERM
    httpd -p 80 -h /www; while :; do sleep 0.2; done''']
{{{name}}}
"""
    for name, needed in (("api", "db"), ("app", "api"))
)
PINNED = 'every = "site"\nfailover = "{}"\nrequire = {{ host = "{}" }}'
SPREAD = {
    "db": PINNED.format("strict", "n1"),
    "api": PINNED.format("none", "n2"),
    "app": PINNED.format("none", "n3"),
}
ON_N1 = dict.fromkeys(("db", "api", "app"), 'every = "host=n1"')


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("stop-order"), "--nodes=3") as lab:
        for node in NODES:
            lab.edgectl("node", "label", node, f"host={node}")
        wait(lambda: sites.see_each_other(lab, NODES), "the devices to see each other")
        yield lab


def deploy(lab, results, name, placement, *, seconds=2, top=""):
    text = CHAIN.format(name=name, results=results, seconds=seconds, top=top, **placement)
    lab.edgectl("deploy", lab.manifest(name, text), "--yes")


def assert_stored(lab, results, name):
    wait(lambda: not any(lab.containers(each, name) for each in NODES), "the stop", within=90)
    assert sorted(each.name for each in results.iterdir()) == ["api", "app"]


@pytest.mark.parametrize("command", ["stop", "delete", "stop --site=lab"])
def test_dependants_on_other_devices_stop_first(lab, tmp_path, command):
    """They take longer than the database's lease."""
    name = command.replace(" --", "-").replace("=", "-")
    deploy(lab, tmp_path, name, SPREAD, seconds=6)
    lab.edgectl(*command.split(), name, "--yes")
    assert_stored(lab, tmp_path, name)


def test_a_deletion_stops_local_dependants_first(lab, tmp_path):
    deploy(lab, tmp_path, "local", ON_N1)
    lab.edgectl("delete", "local", "--yes")
    assert_stored(lab, tmp_path, "local")


def test_a_move_takes_the_last_write_along(lab):
    together = {"db": 'volumes = ["data:/data"]', "api": "", "app": ""}
    deploy(lab, "results", "moved", together, top="together = true")
    (source,) = {each["node"] for each in lab.rows("ps", "moved")}
    target = min(set(NODES) - {source})
    lab.edgectl("move", "moved", "--to", target)
    assert lab.edgectl("exec", "moved/app", "--", "ls", "/out").stdout.split() == ["api", "app"]


def test_a_shutdown_stops_dependants_first(lab, tmp_path):
    deploy(lab, tmp_path, "shutdown", ON_N1)
    lab.run("n1", "edge-node shutdown")  # as edge-shutdown.service does
    assert sorted(each.name for each in tmp_path.iterdir()) == ["api", "app"]
