"""What a client of a service receives during updates and rollbacks."""

from collections.abc import Iterator

import pytest

from tests.support import labs
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
APP = """name = "{name}"
[rollout]
healthy_for = "1s"
progress_deadline = "120s"
{rollout}
[workload.web]
image = "REGISTRY/web:{tag}"
serves = [80]
health = {{ http = "http://:80/{check}", every = "1s", timeout = "5s" }}
entrypoint = ["sh", "-c", "echo {page} >/dev/shm/index.html; exec httpd -f -h /dev/shm"]
[workload.client]
image = "REGISTRY/web:1"
entrypoint = ["sh", "-c", '''
until wget -qO /dev/null http://web/ 2>/dev/null; do sleep 1; done
while sleep 0.03; do
    answer=$(wget -qO- http://web/ 2>&1)
    [ "$answer" = "$last" ] || echo "$answer" >>/dev/shm/answers
    last=$answer
done''']
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("serving"), "--nodes", "1") as lab:
        yield lab


def deploy(lab: Lab, name: str, page: str, **changes: str) -> int:
    fields = {"rollout": "", "tag": "1", "check": "", **changes}
    manifest = lab.manifest(name, APP.format(name=name, page=page, **fields))
    done = lab.edgectl("deploy", manifest, "--yes", "--timeout", "200s", code=None)
    print(done.stderr)  # shown if the test fails
    return done.returncode


def answers(lab: Lab, name: str) -> list[str]:
    """Return the client's answers and errors, without repetitions."""
    labels = f"-f label=tutti.deployment={name} -f label=tutti.workload=client"
    command = f"podman exec $(podman ps -q {labels}) cat /dev/shm/answers || true"
    return lab.run("n1", command).splitlines()


@pytest.fixture
def app(lab: Lab, request) -> Iterator[str]:
    name = request.node.name.rpartition("_")[2]
    assert deploy(lab, name, "one") == 0
    wait(lambda: answers(lab, name), "the first answer", every=1)
    yield name
    lab.edgectl("delete", name, "--yes")


def test_no_connection_is_refused_during_a_slow_pull(lab: Lab, app: str):
    lab.lab("delay", "n1", "300ms")
    assert deploy(lab, app, "two", tag="2") == 0
    lab.lab("heal")
    wait(lambda: "two" in answers(lab, app), "the new revision", every=1)
    assert answers(lab, app) == ["one", "two"]


def test_the_failed_container_gets_no_connection_in_a_rollback(lab: Lab, app: str):
    assert deploy(lab, app, "failed", check="missing") != 0
    wait(lambda: len(lab.containers("n1", app)) == 2, "the rollback", every=1)
    assert answers(lab, app) == ["one"]


def test_a_blue_container_gets_no_connection_once_it_is_retired(lab: Lab, app: str):
    rollout = 'strategy = "blue-green"\nkeep_for = "1h"'
    assert deploy(lab, app, "two", rollout=rollout) == 0
    lab.edgectl("rollout", "watch", app, "--timeout", "60s")
    lab.edgectl("rollout", "promote", app, "--yes")
    wait(lambda: "two" in answers(lab, app), "the promotion", every=1)
    assert deploy(lab, app, "three", rollout=rollout) == 0
    assert answers(lab, app) == ["one", "two"]
