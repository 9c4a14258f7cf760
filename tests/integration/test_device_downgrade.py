"""Downgrades a device that runs a Compose file to the real 0.2.0 daemon, and upgrades it again.

Without preparation, that needs the copy in a revision that `edgectl` 0.3.0 signed.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge import envelope
from edge.ctl.output.exits import ExitCode
from edge.documents.older_releases.compatible import RUNS_COPY_REASON
from edge.documents.upgrades import UpgradePermit
from edge.lab.layout import HUB_MACHINE_NAME
from tests.adversary import victim, world
from tests.support import builders, image_builders, labs, mixed_releases, podman_box
from tests.support.build_projects import project
from tests.support.lab_operators import Runner
from tests.support.labs import Lab, wait
from tests.support.mixed_releases import SECRET, Mixed, check_out
from tests.support.release_commits import RELEASE_0_2, RELEASE_0_3

release = mixed_releases.release
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.parametrize("release", [RELEASE_0_2], indirect=True),
]
STACK = """
name: stack
services:
  db:
    image: REGISTRY/web:1
    expose: [80]
  web:
    image: REGISTRY/web:1
    depends_on: [db]
    ports: ["8080:80"]
    environment: {RELEASE: "NUMBER"}
    secrets: [token]
    volumes: ["data:/data", "./conf:/conf:ro"]
volumes:
  data:
secrets:
  token: {file: ./token}
"""
BUILT = 'name = "app"\n[workload.web]\nbuild = "."\nports = ["8081:80"]\n'
READ_ALL = "cat /data/kept /run/secrets/token /conf/a && wget -qO- http://db/"
START_OLD_AGENT = """
import sys
from pathlib import Path
from edge import envelope
from tests.adversary import victim

agent = victim.started(Path(sys.argv[1]))
assert {each.slot for each in agent.replicas()} == set(sys.argv[2:])
assert all(name.startswith("assignment") for name in agent.device.store.damaged)
agent.receive(envelope.bundle([victim.honest_assignment(3)]))  # the hub drops the permit
assert agent.ledger.assignment.seq == 3 and not agent.intake.refusals
assert {each.slot for each in agent.replicas()} == set(sys.argv[2:])
"""


@pytest.fixture(scope="module")
def release_0_3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    yield from check_out(RELEASE_0_3, tmp_path_factory)


@pytest.fixture
def mixed(release: Path, release_0_3: Path, tmp_path: Path) -> Iterator[Mixed]:
    """An upgraded fleet of one device, with a backup of the old hub and data in the stack."""
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/a").write_text("text")
    (tmp_path / "token").write_text(SECRET)
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        fleet, network = Mixed(lab=lab, old=release), f"10.{octet}.0.0/24"
        try:
            fleet.before("lab", "up", "--name", lab.name, "--subnet", network, "--nodes", "1")
            fleet.stop_process(HUB_MACHINE_NAME)
            shutil.copytree(fleet.hub, tmp_path / "backup")
            fleet.upgrade(HUB_MACHINE_NAME)
            fleet.upgrade("n1")
            wait_for_schema(lab, is_old=False)
            Mixed(lab=lab, old=release_0_3).before("deploy", write_stack(lab, 1), "--yes")
            lab.edgectl("exec", "stack/web", "--", "sh", "-c", "printf data > /data/kept")
            yield fleet
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


def deploy(lab: Lab, number: int) -> str:
    """Deploy a variant of the stack, and return the messages."""
    return lab.edgectl("deploy", write_stack(lab, number), "--yes").stderr


def write_stack(lab: Lab, number: int) -> str:
    file = lab.folder / "compose.yaml"
    file.write_text(STACK.replace("REGISTRY", lab.registry).replace("NUMBER", str(number)))
    return str(file)


def wait_for_schema(lab: Lab, *, is_old: bool) -> None:
    def has_reported() -> bool:
        described = lab.rows_or_none("describe", "node", "n1")
        schema = described["node"]["schema"] if described else 0
        return schema > 0 and (schema < 11) == is_old

    wait(has_reported, "the device to report its version")


def wait_until_serving(lab: Lab, revision: int, *, is_copy: bool = False) -> None:
    """Wait for the published port, the service name, the secret file and the volume's data."""

    def is_serving() -> bool:
        rows = lab.rows_or_none("ps", "stack")
        states = [(each["revision"], each["healthy"]) for each in rows]
        if states != [(revision, True)] * 2 or not lab.fetch("n1"):
            return False
        if (RUNS_COPY_REASON in lab.edgectl("ps", code=None).stdout) != is_copy:
            return False
        output = lab.edgectl("exec", "stack/web", "--", "sh", "-c", READ_ALL, code=None).stdout
        return output == f"data{SECRET}textweb 1 on db-1\n"

    try:
        wait(is_serving, f"revision {revision} to serve")
    except AssertionError as error:
        done = lab.edgectl("exec", "stack/web", "--", "sh", "-c", READ_ALL, code=None)
        pytest.fail(f"{error}\n{done}\n{lab.edgectl('ps', code=None).stdout}{lab.logs()}")


def has_mount(lab: Lab, target: str) -> bool:
    """Return whether web has a mount: the full revision mounts /conf, and its copy each file."""
    mounts = lab.edgectl("exec", "stack/web", "--", "cat", "/proc/mounts", code=None).stdout
    return f" {target} " in mounts


def test_a_downgraded_device_keeps_serving(mixed: Mixed):
    lab = mixed.lab
    wait_until_serving(lab, 1)
    assert has_mount(lab, "/conf")
    assert "unchanged" in deploy(lab, 1)

    mixed.downgrade("n1")
    wait(lambda: has_mount(lab, "/conf/a"), "the copy's containers")
    wait_until_serving(lab, 1, is_copy=True)
    containers = set(lab.containers("n1", "stack"))
    assert "n1 was downgraded" in lab.edgectl("doctor", code=None).stdout
    mixed.upgrade(HUB_MACHINE_NAME)  # a restart makes the hub schedule again
    wait_until_serving(lab, 1, is_copy=True)
    assert set(lab.containers("n1", "stack")) == containers
    assert mixed.told("damaged") | mixed.told("behind") == set()

    mixed.upgrade("n1")
    wait(lambda: has_mount(lab, "/conf"), "the full revision")
    wait_until_serving(lab, 1)

    mixed.downgrade("n1")
    wait_until_serving(lab, 1, is_copy=True)
    deploy(lab, 2)
    wait_until_serving(lab, 2)
    mixed.upgrade("n1")
    wait_for_schema(lab, is_old=False)
    deploy(lab, 2)
    wait_until_serving(lab, 3)
    assert has_mount(lab, "/conf")


def test_a_downgraded_device_keeps_running_a_built_image(
    mixed: Mixed, release_0_3: Path, monkeypatch
):
    lab, folder = mixed.lab, project(mixed.lab, "app", 8081)
    (folder / "tutti.toml").write_text(BUILT)

    def wait_for_page(text: str) -> None:
        def is_serving() -> bool:
            states = [each["healthy"] for each in lab.rows_or_none("ps", "app")]
            return states == [True] and lab.fetch("n1", port=8081) == text

        wait(is_serving, f"the page {text!r}")

    with podman_box.podman_box(f"bld{os.getpid()}") as box:
        builder = image_builders.podman_program(box, lab.layout.nodes[0].namespace_path)
        monkeypatch.setenv("EDGE_BUILDER", str(builder))
        Mixed(lab=lab, old=release_0_3).before("deploy", str(folder / "tutti.toml"), "--yes")
        wait_for_page("app")

        mixed.downgrade("n1")
        wait_for_schema(lab, is_old=True)
        wait_for_page("app")
        (container,) = lab.containers("n1", "app")
        lab.run("n1", f"podman rm --force --time 0 {container}")
        wait(lambda: set(lab.containers("n1", "app")) - {container}, "0.2.0 to recreate it")
        wait_for_page("app")

        mixed.upgrade("n1")
        wait_for_schema(lab, is_old=False)
        (folder / "www/index.html").write_text("changed")
        lab.edgectl("deploy", str(folder / "tutti.toml"), "--yes")
        wait_for_page("changed")


@pytest.mark.parametrize("is_prepared", [True, False])
def test_a_downgraded_device_serves_a_release_only_if_an_operator_signed_it(
    mixed: Mixed, release_0_3: Path, is_prepared
):
    lab = mixed.lab
    ci = Runner(lab, EDGE_DEPLOY_KEY=lab.edgectl("deploy-key", "add", "ci").stdout)
    text = BUILT.replace('build = "."', 'image = "REGISTRY/web:1"\ndeploy_keys = ["ci"]')
    assert "0.2.0" not in lab.edgectl("deploy", lab.manifest("app", text), "--yes").stderr
    ci("edgectl release app 2")
    if is_prepared:
        Mixed(lab=lab, old=release_0_3).before("rollout", "undo", "app", "--to", "2", "--yes")
    containers = set(lab.containers("n1", "app"))

    mixed.downgrade("n1")
    wait_until_serving(lab, 1, is_copy=True)
    assert "n1" in ci("edgectl release app 1", ExitCode.OVERTAKEN).stderr
    if not is_prepared:
        assert set(lab.containers("n1", "app")) == containers
        assert "app/web.1" in lab.edgectl("doctor", code=ExitCode.FAILURE).stdout
    else:
        wait(lambda: lab.fetch("n1", port=8081).startswith("web 2"), "the released image")

    mixed.upgrade("n1")
    wait_until_serving(lab, 1)
    wait(lambda: lab.fetch("n1", port=8081).startswith("web 2"), "the released image")
    ci("edgectl release app 1")
    assert lab.fetch("n1", port=8081).startswith("web 1")


def test_a_fleet_is_prepared_for_a_hub_downgrade(mixed: Mixed, monkeypatch):
    lab = mixed.lab
    monkeypatch.setenv("EDGE_COMPATIBLE_WITH", "0.2.0")
    deploy(lab, 1)
    wait_until_serving(lab, 2)
    containers = set(lab.containers("n1", "stack"))

    mixed.stop_process(HUB_MACHINE_NAME)
    shutil.rmtree(mixed.hub)
    shutil.copytree(lab.folder / "backup", mixed.hub)
    mixed.downgrade(HUB_MACHINE_NAME)
    wait_until_serving(lab, 2)
    assert set(lab.containers("n1", "stack")) == containers
    mixed.downgrade("n1")
    wait_for_schema(lab, is_old=True)
    wait_until_serving(lab, 2)


def test_a_device_with_an_upgrade_and_a_permit_can_be_downgraded(release: Path, tmp_path: Path):
    state = tmp_path / "state"
    agent = victim.enrolled(world.initial_fleet(), state)
    permit = victim.honest_assignment(2, upgrade=UpgradePermit(target=1, attempt=1))
    agent.receive(envelope.bundle([builders.signed(builders.upgrade()), permit]))
    assert agent.ledger.assignment.upgrade is not None
    command = [release / "dev", "python", "-c", START_OLD_AGENT, state, *agent.assigned]
    subprocess.run(command, cwd=release, env=os.environ | {"PYTHONPATH": ""}, check=True)
    assert victim.started(state).ledger.upgrade == builders.upgrade()
