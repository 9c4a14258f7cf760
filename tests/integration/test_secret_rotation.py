"""Secret rotation on a real fleet: two devices with two replicas each.

The tests share one lab, and build on each other.
"""

import json
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support import labs
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long

WORKLOAD = """
[workload.{name}]
image = "REGISTRY/web:1"
command = ["sh", "-c", '''
  [ "$PW" != bad ] || exit 1
  sleep 1; mkdir -p /tmp/w; echo $PW >/tmp/w/index.html
  trap exit TERM; httpd -f -p 80 -h /tmp/w & wait''']
ports = ["{port}:80"]
every = "*"
secrets = {{ pw = "$PW" }}
health = {{ http = "http://:80/", every = "500ms", start_period = "30s" }}
"""
PORTS = {"a": 8081, "b": 8082}
WORKLOADS = "".join(WORKLOAD.format(name=name, port=port) for name, port in PORTS.items())
STAGED = f'name = "api"\n{WORKLOADS}\n[rollout]\nmax_unavailable = 1\nhealthy_for = "3s"\n'
REPLICAS = [(node, port) for node in ("n1", "n2") for port in PORTS.values()]
TILL = """
name = "till"

[workload.db]
image = "REGISTRY/web:1"
every = "site"
command = ["sh", "-c", 'echo $PW >/d/index.html; exec httpd -f -p 80 -h /d']
ports = ["8080:80"]
volumes = ["data:/d"]
secrets = { pw = "$PW" }
failover = "available"
replicate = { every = "10s", failover_after = "60s" }
"""
SET_SECRET = ("secret", "set", "till/pw", "--from-file", "-", "--yes")


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("rotation"), "--nodes", "2") as lab:
        set_secret(lab, "one")
        lab.edgectl("deploy", lab.manifest("api", STAGED), "--yes")
        yield lab


def set_secret(lab: Lab, value: str, *options: str, code: int = 0) -> str:
    words = ("secret", "set", "api/pw", "--from-file", "-", "--yes", *options)
    return lab.edgectl(*words, given=value, code=code).stderr


def served(lab: Lab) -> Counter[str]:
    """Count the replicas by the value that they serve; "" for those that are down."""
    return Counter(lab.fetch(node, port=port) for node, port in REPLICAS)


def wait_until_served(lab: Lab, expected: dict[str, int]) -> None:
    try:
        wait(lambda: served(lab) == expected, f"replicas that serve {expected}", within=120)
    except AssertionError:
        print(served(lab), *(lab.edgectl(each).stdout for each in ("ps", "events")), sep="\n")
        raise


def phase(lab: Lab) -> str:
    return json.loads(lab.edgectl("rollout", "status", "api", "-o", "json").stdout)["phase"]


@contextmanager
def counting_replicas_down(lab: Lab) -> Iterator[list[int]]:
    counts: list[int] = []
    stop = threading.Event()

    def poll() -> None:
        while not stop.wait(0.2):
            counts.append(served(lab)[""])

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield counts
    finally:
        stop.set()
        thread.join()


def has_copy(lab: Lab) -> bool:
    return any(each["state"] == "copy" and each["age"] for each in lab.rows("volumes")["volumes"])


@pytest.mark.timeout(900)
def test_wait_ends_when_the_standby_has_the_new_value(tmp_path):
    """It loses a device, so it has a lab of its own."""
    with labs.lab(tmp_path, "--nodes", "2") as lab:
        lab.edgectl(*SET_SECRET, given="one")
        lab.edgectl("deploy", lab.manifest("till", TILL), "--yes", "--timeout", "5m")
        wait(lambda: has_copy(lab), "the standby has a copy", within=180, every=2)
        (replica,) = lab.rows("ps", "till")
        (standby,) = {"n1", "n2"} - {replica["node"]}
        lab.lab("kill", replica["node"])
        wait(lambda: lab.rows("ps", "till")[0]["state"] == "unknown", "an offline replica", every=1)
        lab.edgectl(*SET_SECRET, "--wait", given="two")
        assert standby in {each["node"] for each in lab.rows("ps", "till") if each.get("healthy")}
        assert wait(lambda: lab.fetch(standby), "an answer") == "two"


def test_containers_get_the_values_of_their_site_and_device(fleet):
    workload = WORKLOAD.format(name="till", port=8083).replace("echo $PW", "echo $PW $(cat /k/key)")
    workload = workload.replace('pw = "$PW"', 'pw = "$PW", key = "/k/key"')
    per = '[secret]\npw = { per = "node" }\nkey = { per = "site" }'
    manifest = f'name = "shop"\n{workload}\n{per}\n[rollout]\nhealthy_for = "1s"'
    fleet.edgectl("secret", "generate", "shop/pw", "--node", "*")
    fleet.edgectl("secret", "generate", "shop/key", "--site", "*")
    fleet.edgectl("deploy", fleet.manifest("shop", manifest), "--yes")
    first, second = (fleet.fetch(node, port=8083).split() for node in ("n1", "n2"))
    assert first[0] != second[0]
    assert first[1] == second[1]
    words = ("secret", "set", "shop/pw", "--node", "n1", "--from-file", "-", "--wait")
    fleet.edgectl(*words, given="new")
    assert fleet.fetch("n1", port=8083).split() == ["new", first[1]]
    assert fleet.fetch("n2", port=8083).split() == second
    fleet.edgectl("delete", "shop")


def test_replicas_restart_one_at_a_time(fleet):
    with counting_replicas_down(fleet) as down:
        set_secret(fleet, "skipped")
        set_secret(fleet, "two")
        wait_until_served(fleet, {"two": 4})
    assert max(down) == 1
    fleet.edgectl("rollout", "watch", "api")


def test_broken_value_stops_at_one_replica_and_is_reported(fleet):
    set_secret(fleet, "bad", "--timeout", "60s", code=6)
    assert served(fleet) == {"two": 3, "": 1}
    assert phase(fleet) == "paused"
    fleet.edgectl("rollout", "watch", "api", code=6)
    assert "rotation" in fleet.edgectl("ps").stdout
    assert "rotation" in fleet.edgectl("doctor", code=1).stdout


def test_old_value_outlasts_a_power_cut_of_everything(fleet):
    for verb in ("kill", "boot"):
        for machine in ("hub", "n1", "n2"):
            fleet.lab(verb, machine)
    wait_until_served(fleet, {"two": 3, "": 1})
    fleet.edgectl("rollout", "watch", "api", code=6)
    assert served(fleet) == {"two": 3, "": 1}


def test_corrected_value_gets_through(fleet):
    with counting_replicas_down(fleet) as down:
        set_secret(fleet, "three", "--timeout", "2m")
    assert (served(fleet), max(down)) == ({"three": 4}, 1)
    assert phase(fleet) in {"done", "idle"}
    for node in ("n1", "n2"):
        assert len(list(fleet.machine(node).glob("**/pinned-secrets/*"))) == 1


def test_offline_device_rotates_when_it_is_back(fleet):
    fleet.lab("kill", "n2")
    wait(lambda: "unknown" in {e["state"] for e in fleet.rows("ps")}, "n2 to be missed")
    lines = set_secret(fleet, "four", "--timeout", "2m").splitlines()
    fleet.lab("boot", "n2")
    assert any(line.startswith("warning:") and "n2" in line for line in lines), lines
    wait_until_served(fleet, {"four": 4})


def test_without_a_rollout_all_restart_and_a_failure_is_reported(fleet):
    fleet.edgectl("deploy", fleet.manifest("api", f'name = "api"\n{WORKLOADS}'), "--yes")
    printed = set_secret(fleet, "bad", "--wait", code=6)
    assert all(f"{name}@{node}" in printed for name in PORTS for node in ("n1", "n2"))
    set_secret(fleet, "five", "--wait")
    assert served(fleet) == {"five": 4}


RELOADING = """
name = "api"

[workload.a]
image = "REGISTRY/web:1"
command = ["sh", "-c", '''
  load() { rm -f /tmp/w/*; grep -q bad /run/secrets/pw || cat /run/secrets/pw >/tmp/w/index.html; }
  mkdir -p /tmp/w; load; trap load HUP; trap exit TERM
  httpd -p 80 -h /tmp/w; while :; do sleep 0.2; done''']
ports = ["8081:80"]
every = "*"
secrets = { pw = "/run/secrets/pw" }
reload = "HUP"
health = { http = "http://:80/", every = "500ms" }

[rollout]
healthy_for = "3s"
"""


def test_secret_file_is_reloaded_in_turn_without_a_restart(fleet):
    fleet.edgectl("deploy", fleet.manifest("api", RELOADING), "--yes")
    wait_until_served(fleet, {"five": 2, "": 2})
    before = [fleet.containers(node, "api") for node in ("n1", "n2")]
    set_secret(fleet, "bad", "--timeout", "2m", code=6)
    assert served(fleet) == {"five": 1, "": 3}
    set_secret(fleet, "six", "--timeout", "2m")
    assert served(fleet) == {"six": 2, "": 2}
    assert [fleet.containers(node, "api") for node in ("n1", "n2")] == before


def test_deploy_during_a_stopped_rotation_explains_its_wait(fleet):
    text = 'name = "one"\n' + WORKLOAD.format(name="a", port=8083) + "env = { X = 'ROUND' }\n"
    text += '[rollout]\nhealthy_for = "2s"\n'

    def deploy(value: str, *options: str, code: int = 0) -> str:
        path = fleet.manifest("one", text.replace("ROUND", value))
        return fleet.edgectl("deploy", path, "--yes", *options, code=code).stderr

    set_value = ("secret", "set", "one/pw", "--from-file", "-", "--yes")
    fleet.edgectl(*set_value, given="good")
    deploy("1")
    assert "set one/pw" in fleet.edgectl(*set_value, "--wait", given="bad", code=6).stderr
    assert "secret rotation stopped" in deploy("2", "--timeout", "1s", code=7)

    def status() -> str:
        return fleet.edgectl("rollout", "status", "one").stdout

    wait(lambda: "is not ready" in status(), "the wait reason", within=90)
    fleet.edgectl(*set_value, "--wait", given="better")
    fleet.edgectl("rollout", "watch", "one")
