"""A Compose deployment keeps the behaviour of the release that deployed it.

Each release's own `edgectl` signs the first revision. The hub is real, and the device is a fake.
"""

from dataclasses import replace

import pytest

from tests.support.released_edgectl import PROJECT, start_fleet

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
BEHAVIOUR = {
    "0.2.0": (True, ["db"], False, ["/app.conf", "/conf/a"], ["node"]),
    "0.3.0": (None, None, True, [], None),
}


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    yield from start_fleet(tmp_path_factory)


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
    assert "--archive" in fleet.deploy(fleet.write("unsent", text.replace(":ro", "")), code=1)


@pytest.mark.parametrize("padding", [0, 300_000])
def test_a_writable_web_site_never_starts_empty_because_it_looks_secret(fleet, padding):
    """A large file cannot be encrypted, and the device cannot receive a small one."""
    text = "services: {web: {image: IMAGE, volumes: ['./conf:/www']}}\n"
    file = fleet.write(f"site{padding}", text)
    (file.parent / "conf/index.html").write_text("<p>")
    (file.parent / "conf/app.js").write_text('password = "hunter2"\n' + " " * padding)
    refusal = fleet.site.edgectl("deploy", str(file), code=1 if padding else 6).stderr
    assert ("app.js" if padding else "node approve") in refusal
    fleet.write(file.parent.name, text + "x-edge: {public: [./conf]}")
    assert "app.js" not in str(fleet.site.rows("plan", str(file))["warnings"])


def test_plan_names_the_devices_that_would_stop_a_job_without_a_timeout(fleet):
    file = fleet.write("job", "services: {job: {image: IMAGE, restart: on-failure}}")
    assert "7 days on n1" in str(fleet.site.rows("plan", str(file))["warnings"])
