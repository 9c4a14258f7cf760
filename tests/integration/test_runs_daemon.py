"""A daemon with `restart: on-failure` is a job, and exits with 0 on its stop signal."""

import pytest

from tests.support import labs

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
PROJECT = """\
name: app
services:
  worker:
    image: REGISTRY/web:1
    restart: on-failure
    command: [sh, -c, "trap 'exit 0' TERM; busybox sleep 9999 & wait"]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("daemon"), "--nodes", "1") as lab:
        yield lab


def state(lab):
    return "".join(row["state"] for row in lab.rows_or_none("ps", "app"))


@pytest.mark.parametrize("cause", ["restart", "shutdown"])
def test_the_daemon_starts_again(lab, cause):
    file = lab.folder / "compose.yaml"
    file.write_text(PROJECT.replace("REGISTRY", lab.registry))
    lab.edgectl("deploy", str(file), "--timeout", "1s", code=7)
    labs.wait(lambda: state(lab) == "running", "the daemon runs")
    (before,) = labs.wait(lambda: lab.containers("n1", "app"), "its container runs")
    try:
        if cause == "restart":
            lab.edgectl("restart", "app/worker")
        else:  # in systemd's order, with edge-node still running
            lab.run("n1", f"edge-node leave && podman kill --signal TERM {before}")
            labs.wait(lambda: state(lab) != "running", "the device has seen the exit")
            lab.lab("kill", "n1")
            lab.lab("boot", "n1")
        labs.wait(lambda: set(lab.containers("n1", "app")) - {before}, "the daemon runs again")
    finally:
        lab.edgectl("delete", "app")
