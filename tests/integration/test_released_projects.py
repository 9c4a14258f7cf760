"""Projects that an earlier `edgectl` has deployed get no error and no needless revision today."""

import os
import subprocess
from dataclasses import replace

import pytest

from tests.support import image_builders, podman_box, released_edgectl

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
JOBS = """\
services:
  migrate: {image: IMAGE, restart: "no"}
  worker:
    image: IMAGE
    restart: on-failure
"""


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    yield from released_edgectl.start_fleet(tmp_path_factory, features=("packs",))


@pytest.fixture(scope="module")
def builder():
    with podman_box.podman_box(f"rel{os.getpid()}") as box:
        yield {"EDGE_BUILDER": str(image_builders.podman_program(box))}


def revision(fleet, name):
    return fleet.site.rows("describe", "deployment", name)["deployment"]["version"]


@pytest.mark.parametrize("release", ["0.3.0", "0.4.0", "0.5.0"])
def test_on_failure_keeps_its_timeout_until_a_service_changes(fleet, release):
    name = f"jobs{release[2]}"
    file = fleet.write(name, JOBS)
    fleet.deploy_with(release, file)
    fleet.deploy(file)
    assert revision(fleet, name) == 1
    for edit in ("x-edge: {run: {timeout: none}}", "environment: [A=1]"):
        plan = fleet.site.rows("plan", str(fleet.write(name, f"{JOBS}    {edit}")))
        assert ("run.timeout" in str(plan["parts"])) == (release == "0.3.0")


def test_apply_builds_from_another_folder_of_the_repository(fleet, builder, tmp_path):
    for name in ("app", "deploy"):
        (tmp_path / name).mkdir()
    (tmp_path / "app/Dockerfile").write_text("FROM scratch\nCOPY . /")
    (tmp_path / "deploy/app.toml").write_text('name = "app"\n[workload.web]\nbuild = "../app"')
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    subprocess.run(["git", "add", "."], cwd=tmp_path, check=True)
    for words in (["validate"], ["apply"], ["apply", "--build"]):
        fleet.run_with("0.3.0", *words, str(tmp_path / "deploy"), **builder)
        (tmp_path / "deploy/images.lock").unlink(missing_ok=True)
        replace(fleet.site, extra=builder).edgectl(*words, str(tmp_path / "deploy"))
    assert revision(fleet, "app") == 1


def test_a_build_without_the_cache_keeps_the_revision_of_an_equal_image(fleet, builder):
    file = fleet.write("fresh", "services: {web: {build: {no_cache: true, pull: true}}}")
    dockerfile = file.with_name("Dockerfile")
    dockerfile.write_text("FROM scratch\nCOPY app.conf /\nENV A=1")
    fleet.deploy_with("0.3.0", file, **builder)
    today = replace(fleet, site=replace(fleet.site, extra=builder))
    today.deploy(file)
    assert revision(fleet, "fresh") == 1
    for number, edited in enumerate((dockerfile, file.with_name("app.conf")), start=2):
        edited.write_text(f"{edited.read_text()}0")
        today.deploy(file)
        assert revision(fleet, "fresh") == number
