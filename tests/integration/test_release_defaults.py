"""A released image never runs with the health check or command of another image."""

import json

import pytest

from tests.support import hub_only_fleet, registries

pytestmark = pytest.mark.long


def settings(check, command):
    return {"Healthcheck": {"Test": ["CMD", f"/check{check}"]}, "Cmd": [f"/run{command}"]}


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with registries.registry(tmp_path_factory.mktemp("registry")) as registry:
        yield registry


@pytest.fixture(scope="module")
def edgectl(tmp_path_factory, registry):
    folder = tmp_path_factory.mktemp("fleet")
    registry.image("web", "main", **settings(1, 1))
    web = {
        "image": f"{registry.name}/web:main",
        "entrypoint": [],
        "x-edge": {"deploy_keys": ["ci"]},
    }
    (folder / "compose.yaml").write_text(json.dumps({"name": "rel", "services": {"web": web}}))
    with hub_only_fleet.running_fleet(folder) as run:
        key = run(folder, "deploy-key", "add", "ci").stdout
        pipeline = {"EDGE_DEPLOY_KEY": key, "EDGE_HOME": str(folder / "ci")}
        run(folder, "deploy", "--yes")

        def edgectl(*words, code=0):
            return run(folder, *words, code=code, **(pipeline if words[0] == "release" else {}))

        yield edgectl


@pytest.mark.parametrize(("changed", "new"), [("HEALTHCHECK", (2, 1)), ("CMD", (1, 2))])
def test_a_release_that_needs_another_command_is_not_signed(edgectl, registry, changed, new):
    pushed = registry.image("web", changed.lower(), **settings(*new))
    assert changed in edgectl("release", "rel/web", changed.lower(), code=1).stderr
    assert pushed.digest not in edgectl("show", "rel").stdout


def test_a_kept_image_keeps_its_own_commands_and_opens_no_port(edgectl, registry):
    released = registry.image("web", "2", **settings(1, 1), ExposedPorts={"4567/tcp": {}})
    assert "accepted" in edgectl("release", "rel/web", "2").stderr
    registry.image("web", "main", **settings(3, 3))
    edgectl("deploy", "--yes")
    signed = edgectl("describe", "deployment", "rel", "-o", "json").stdout
    assert all(each in signed for each in (released.digest, "/check1", "/run1"))
    assert "serves" not in edgectl("show", "rel").stdout
    edgectl("deploy", "--yes", "--as-written")
    assert "/check3" in edgectl("describe", "deployment", "rel", "-o", "json").stdout


def test_a_deploy_warns_of_the_refusal_and_own_commands_avoid_it(edgectl, registry, tmp_path):
    assert "HEALTHCHECK or CMD" in edgectl("deploy", "--yes").stderr
    own = tmp_path / "own.yaml"
    own.write_text("services: {web: {command: /run, healthcheck: {test: [CMD, /check]}}}")
    assert "HEALTHCHECK" not in edgectl("deploy", "-f", "compose.yaml", "-f", str(own)).stderr
    registry.image("web", "4", **settings(4, 4))
    edgectl("release", "rel/web", "4")
