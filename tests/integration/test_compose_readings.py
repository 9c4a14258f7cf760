"""A Compose deployment keeps the behaviour of the release that deployed it.

Each release's own `edgectl` signs the first revision. The hub is real, and the device is a fake.
"""

import os
import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.support import fake_devices, hubs, registries
from tests.support.release_commits import RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
COMMITS = {"0.2.0": RELEASE_0_2, "0.3.0": RELEASE_0_3, "0.4.0": RELEASE_0_4, "0.5.0": RELEASE_0_5}
PROJECT = """\
services:
  db:
    image: IMAGE
    healthcheck: {test: "true"}
  web:
    image: IMAGE
    depends_on: [db]
    ports: ["PORT:80"]
    deploy: {labels: [a=b]}
    volumes: ["./app.conf:/app.conf", "./conf:/conf:ro"]
    x-edge: {reload: SIGHUP}
"""
BEHAVIOUR = {
    "0.2.0": (True, ["db"], False, ["/app.conf", "/conf/a"], ["node"]),
    "0.3.0": (None, None, True, [], None),
}


@dataclass
class Fleet:
    site: hubs.Site
    image: str
    port: int = 8000

    def write(self, name: str, text: str = PROJECT) -> Path:
        folder = self.site.folder / name
        (folder / "conf").mkdir(parents=True, exist_ok=True)
        (folder / "conf/a").write_text("a")
        (folder / "app.conf").write_text("table=@{node}")
        self.port += 1
        file = folder / "compose.yaml"
        file.write_text(text.replace("IMAGE", self.image).replace("PORT", str(self.port)))
        return file

    def deploy_with(self, release: str, file: Path, **variables: str) -> None:
        self.run_with(release, "deploy", str(file), "--yes", **variables)

    def run_with(self, release: str, *words: str, **variables: str) -> None:
        source = self.site.folder / release
        if not source.exists():
            source.mkdir()
            git = ["git", "-c", "safe.directory=*", "archive", COMMITS[release]]
            tar = subprocess.check_output(git, cwd=hubs.ROOT)
            subprocess.run(["tar", "-x"], input=tar, cwd=source, check=True)
        program = "from edge.ctl.main import main; raise SystemExit(main())"
        variables |= {"EDGE_HOME": str(self.site.home), "PYTHONPATH": str(source)}
        command = [sys.executable, "-c", program, *words]
        subprocess.run(command, cwd=source, env=os.environ | variables, check=True)

    def deploy(self, file: Path, code: int = 0) -> str:
        return self.site.edgectl("deploy", str(file), "--yes", code=code).stderr

    def behaviour(self, name: str) -> tuple[object, ...]:
        revision = self.site.rows("describe", "deployment", name)["deployment"]
        web = revision["workloads"][-1]
        files = sorted(web.get("files", ()))
        needs, labels = (web.get(key) or None for key in ("needs", "values"))
        return revision.get("together"), needs, web.get("publish") == "site", files, labels


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    yield from start_fleet(tmp_path_factory)


def start_fleet(tmp_path_factory, features=()):
    folder = tmp_path_factory.mktemp("readings")
    (folder / "registry").mkdir()
    with (
        hubs.site(folder) as site,
        registries.registry(folder / "registry") as registry,
        fake_devices.device_runner() as devices,
    ):
        registry.image("web", "1")
        registry.image("web", "2")
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        site.start()
        site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)
        devices.join("n1", site.edgectl("token", "create", "--site", "lab").stdout, features)
        site.until("n1 is ready", lambda: site.rows("get", "nodes")[0]["state"] == "ready")
        yield Fleet(site, f"{registry.name}/web:1")


def test_a_deployment_of_0_2_keeps_its_behaviour_through_every_edit(fleet):
    edgectl = fleet.site.edgectl
    text = PROJECT + "    gpus: all\n"
    file = fleet.write("old", text)
    fleet.deploy_with("0.2.0", file)
    assert fleet.behaviour("old") == BEHAVIOUR["0.2.0"]
    edgectl("stop", "old", "--yes")
    fleet.deploy(file)
    assert fleet.behaviour("old") == BEHAVIOUR["0.2.0"]
    plan = fleet.site.rows("plan", str(file))
    assert not plan["is_new_version"]
    assert "x-edge: { read_as: 0.2.0 }" in str(plan["notes"])

    key = edgectl("deploy-key", "add", "ci").stdout.strip()
    fleet.deploy(fleet.write("old", "services: {web: {image: IMAGE, x-edge: {deploy_keys: [ci]}}}"))
    replace(fleet.site, extra={"EDGE_DEPLOY_KEY": key}).edgectl("release", "old", "2")
    for words in ("rollout undo old", "scale old/web 2", "stop old", "start old"):
        edgectl(*words.split(), "--yes")
    edgectl("apply", str(fleet.write("old", text).parent), "--yes")
    assert fleet.behaviour("old") == BEHAVIOUR["0.2.0"]

    edgectl("delete", "old", "--yes")
    fleet.deploy(fleet.write("old"))
    assert fleet.behaviour("old") == BEHAVIOUR["0.3.0"]


def test_a_deployment_of_0_3_is_unchanged_until_the_file_chooses_a_reading(fleet):
    file = fleet.write("new")
    fleet.deploy_with("0.3.0", file)
    plan = fleet.site.rows("plan", str(file))
    assert not plan["is_new_version"]
    for release, behaviour in BEHAVIOUR.items():
        fleet.deploy(fleet.write("new", PROJECT + f"x-edge: {{ read_as: {release} }}"))
        assert fleet.behaviour("new") == behaviour


def test_a_revision_that_0_3_downgraded_is_not_taken_for_one_of_0_2(fleet):
    file = fleet.write("downgraded")
    fleet.deploy_with("0.3.0", file, EDGE_COMPATIBLE_WITH="0.2.0")
    fleet.deploy(file)
    assert fleet.behaviour("downgraded") == BEHAVIOUR["0.3.0"]


def test_a_read_only_folder_that_cannot_be_sent_fails_the_deploy(fleet):
    text = "services: {web: {image: IMAGE, volumes: ['./conf:/conf:ro']}}"
    file = fleet.write("unsent", text)
    (file.parent / "conf/large").write_text("password=hunter2\n" + " " * 300_000)
    assert 'public: ["./conf/large"]' in fleet.deploy(file, code=1)
    assert "starts empty" in fleet.deploy(fleet.write("unsent", text.replace(":ro", "")))


@pytest.mark.parametrize("padding", [0, 300_000])
def test_a_writable_web_site_never_starts_empty_because_it_looks_secret(fleet, padding):
    """A large file cannot be encrypted, and the device cannot receive a small one."""
    text = "services: {web: {image: IMAGE, volumes: ['./conf:/www']}}\n"
    file = fleet.write(f"site{padding}", text)
    (file.parent / "conf/index.html").write_text("<p>")
    (file.parent / "conf/app.js").write_text('password = "hunter2"\n' + " " * padding)
    assert "app.js" in fleet.site.edgectl("deploy", str(file), code=1).stderr
    fleet.write(file.parent.name, text + "x-edge: {public: [./conf]}")
    assert "app.js" not in str(fleet.site.rows("plan", str(file))["warnings"])


def test_plan_names_the_devices_that_would_stop_a_job_without_a_timeout(fleet):
    file = fleet.write("job", "services: {job: {image: IMAGE, restart: on-failure}}")
    assert "7 days on n1" in str(fleet.site.rows("plan", str(file))["warnings"])
