"""The guide "Deploy from CI" on a real lab. The tests share it and run in order."""

import json
import os
import re
import shlex
import shutil
from contextlib import closing
from http.client import HTTPConnection

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.lab.podman import hooks_dir
from tests.support import image_builders, labs, manual, manual_node, podman_box
from tests.support.lab_operators import Runner

pytestmark = pytest.mark.long
NODES = ("n1", "n2")
MANIFEST_TYPES = (
    "application/vnd.oci.image.index.v1+json,application/vnd.oci.image.manifest.v1+json"
)
COMPOSE_FILE = """\
name: timer
services:
  web: {image: "REGISTRY/web:main", ports: ["8083:80"], x-edge: {deploy_keys: [ci]}}
"""
DOCKERFILE = """\
FROM scratch
COPY busybox /bin/httpd
COPY index.html /www/
STOPSIGNAL SIGKILL
CMD ["/bin/httpd", "-f", "-p", "80", "-h", "/www"]
"""


def example(anchor, language):
    text = manual.section(f"guides/pipelines.md#{anchor}")
    return re.search(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)[1]


def shop(lab, tag="1", more=""):
    text = example("create-a-deploy-key", "toml").replace("30s", "2s")
    text = text.replace("registry.example/shop/web:1.4", f"REGISTRY/web:{tag}")
    secret = 'secrets = { pw = "/run/secrets/pw" }'
    return lab.manifest(
        "shop", text.replace("replicas = 2", f'every = "role=web"\n{secret}\n{more}')
    )


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("ci"), "--site", "lab:2,late:1") as lab:
        yield lab


@pytest.fixture(scope="module")
def ci(lab):
    manual_node.end_daemon(lab, "n3")
    lab.edgectl("node", "revoke", "n3", "--yes")
    for node in NODES:
        lab.edgectl("node", "label", node, "role=web", "--yes")
    lab.edgectl("deploy", shop(lab), "--yes", code=ExitCode.FAILURE)  # the key does not exist yet
    key = lab.edgectl(*shlex.split(example("create-a-deploy-key", "sh"))[1:]).stdout
    lab.edgectl("secret", "set", "shop/pw", "--from-file", "-", "--yes", given="hunter2")
    lab.edgectl("deploy", shop(lab), "--yes")
    return Runner(lab, EDGE_DEPLOY_KEY=key)


def wait_for_version(lab, version, nodes=NODES, port=8080):
    labs.wait(
        lambda: all(lab.fetch(e, port=port).startswith(f"web {version}") for e in nodes), version
    )


def newest(lab, name="shop"):
    return lab.rows("rollout", "history", name)[-1]


@pytest.mark.parametrize(("service", "tag"), [("github-actions", "user"), ("gitlab-ci", "2")])
def test_the_examples_release_an_image(lab, ci, service, tag):
    (command,) = re.findall(r"edgectl .*", example(service, "yaml"))
    ci(command, GITHUB_SHA=tag, CI_COMMIT_SHA=tag, GITHUB_RUN_ID="7", CI_PIPELINE_URL="run 7")
    assert f"web:{tag}@" in lab.edgectl("show", "shop").stdout
    assert f"web {tag} (" in lab.edgectl("rollout", "history", "shop").stdout.splitlines()[1]
    assert (newest(lab)["signed_by"], newest(lab)["note"]) == ("deploy key ci", "run 7")


def test_nothing_is_signed_without_a_new_permitted_image(lab, ci):
    before = newest(lab)
    ci("edgectl release shop/web 2; edgectl release shop; edgectl release shop --check")
    ci("edgectl rollout status shop; edgectl rollout watch shop; edgectl rollout history shop")
    ci("edgectl release shop 1 --check", 2)
    ci("edgectl release shop/web missing", ExitCode.FAILURE)
    for command in (
        f"release shop/web {lab.registry}/other:1",
        "release other 1",
        "release shop 1 --upload web",
        "exec shop -- cat /run/secrets/pw",
        "stop shop",
        "delete shop --yes",
        "token create --site lab",
        "get nodes",
        "audit",
    ):
        ci(f"edgectl {command}", ExitCode.NOT_ALLOWED)
    assert newest(lab) == before


@pytest.fixture(scope="module")
def late_device(lab):
    join = lab.folder / "join.toml"
    join.write_text(lab.edgectl("token", "create", "--site", "late").stdout)
    hooks = str(hooks_dir(lab.layout.machine("n3")))
    with manual_node.manual_device(lab, "n3", "new", join, EDGE_NODE_HOOKS=hooks) as device:
        device.start()
        labs.wait(device.is_ready, "the device to enrol")
        yield device


def test_a_device_that_joins_later_runs_the_released_image(lab, ci, late_device):
    lab.edgectl("node", "label", late_device.name, "role=web", "--yes")
    lab.edgectl("secret", "sync", "--yes")
    wait_for_version(lab, "2", ["n3"])
    assert newest(lab)["signed_by"] == "deploy key ci"


def test_a_bad_image_stops_at_the_canary(lab, ci):
    before = {each: lab.containers(each, "shop") for each in (*NODES, "n3")}
    failed = ci("edgectl release shop/web bad", ExitCode.ROLLOUT_FAILED)
    assert "cannot find my table" not in failed.stderr  # the container's log
    wait_for_version(lab, "2")
    assert sum(lab.containers(node, "shop") != old for node, old in before.items()) <= 1


def test_a_release_survives_a_power_cut_without_the_hub(lab, ci):
    for verb, machine in (("kill", "hub"), ("kill", "n1"), ("boot", "n1")):
        lab.lab(verb, machine)
    wait_for_version(lab, "2")
    lab.lab("boot", "hub")
    labs.wait(lambda: [e["healthy"] for e in lab.rows_or_none("ps")] == [True] * 3, "the hub")


def test_operators_keep_the_released_image_and_renew_the_grant(lab, ci):
    lab.edgectl("deploy", shop(lab, more='env = { A = "1" }'), "--yes")
    for command in (["stop"], ["start"], ["rollout", "undo"]):
        lab.edgectl(*command, "shop", "--yes")
    wait_for_version(lab, "2")
    lab.edgectl("plan", shop(lab), "--exit-code")
    lab.edgectl("deploy", shop(lab), "--yes", "--as-written")
    wait_for_version(lab, "1")
    ci("edgectl release shop 2")
    lab.edgectl("deploy", shop(lab, "user"), "--yes")
    wait_for_version(lab, "1")


def test_a_scheduled_release_follows_its_tag_until_an_operator_undoes_it(lab, ci):
    def move_tag(source):
        with closing(HTTPConnection(lab.registry, timeout=30)) as registry:
            registry.request("GET", f"/v2/web/manifests/{source}", None, {"Accept": MANIFEST_TYPES})
            old = registry.getresponse()
            headers = {"Content-Type": old.headers["Content-Type"]}
            registry.request("PUT", "/v2/web/manifests/main", old.read(), headers)
            assert registry.getresponse().status == 201

    move_tag("1")
    file = lab.folder / "compose.yaml"
    file.write_text(COMPOSE_FILE.replace("REGISTRY", lab.registry))
    lab.edgectl("deploy", str(file), "--on", "n1", "--yes")
    for version in "212":
        move_tag(version)
        ci("edgectl release timer")
        wait_for_version(lab, version, ["n1"], port=8083)
    lab.edgectl("rollout", "undo", "timer", "--yes")
    ci("edgectl release timer", ExitCode.ROLLOUT_FAILED)
    wait_for_version(lab, "1", ["n1"], port=8083)
    ci("edgectl release timer main")
    wait_for_version(lab, "2", ["n1"], port=8083)
    lab.edgectl("delete", "timer", "--yes")


def test_a_new_quota_does_not_extend_a_key(lab, ci):
    (before,) = lab.rows("deploy-key", "list")
    lab.edgectl("deploy-key", "renew", "ci", "--quota", "1GiB")
    assert lab.rows("deploy-key", "list") == [{**before, "quota": 1 << 30}]


def test_a_pipeline_uploads_the_image_that_it_built(lab, ci):
    folder = lab.folder / "built"
    folder.mkdir()
    shutil.copy("/usr/bin/busybox", folder)
    (folder / "Dockerfile").write_text(DOCKERFILE)
    (folder / "index.html").write_text("web first")
    settings = 'every = "*"\nports = ["8081:80"]\ndeploy_keys = ["ci"]\ndeploy_key_uploads = true'
    manifest = lab.manifest(
        "built/tutti", f'name = "built"\n[workload.web]\nbuild = "."\n{settings}'
    )
    release = example("release-without-a-registry", "sh").replace("shop", "built")
    build = f"$EDGE_BUILDER build -t localhost/web:ci {folder}"
    with podman_box.podman_box(f"ci{os.getpid()}") as box:
        podman = str(image_builders.podman_program(box, lab.layout.nodes[0].namespace_path))
        operator = Runner(lab, EDGE_HOME=lab.environment["EDGE_HOME"], EDGE_BUILDER=podman)
        assert "any code" in operator(f"edgectl deploy {manifest} --yes").stderr
        (folder / "index.html").write_text("web second")
        ci(f"{build}\n{release}", EDGE_BUILDER=podman)
        (folder / "index.html").write_text("web third")
        operator(f"edgectl deploy {manifest} --yes")
        wait_for_version(lab, "second", port=8081)
        (folder / "Dockerfile").write_text(f"{DOCKERFILE}VOLUME /data\n")
        ci(f"{build}\n{release}", EDGE_BUILDER=podman)
        (folder / "Dockerfile").write_text(DOCKERFILE)
        assert "/data" in ci(f"{build}\n{release}", ExitCode.FAILURE, EDGE_BUILDER=podman).stderr


def test_a_replaced_or_removed_key_is_refused(lab, ci):
    ci("edgectl release shop 2")
    running = lab.containers("n1", "shop")
    new = Runner(
        lab, EDGE_DEPLOY_KEY=lab.edgectl("deploy-key", "add", "ci", "--keep-releases").stdout
    )
    ci("edgectl release shop 1", ExitCode.NOT_ALLOWED)
    new("edgectl release shop 2")
    assert lab.containers("n1", "shop") == running
    new("edgectl release shop 1")
    lab.edgectl("deploy-key", "renew", "ci", "--expires", "1ms")
    new("edgectl release shop 2", ExitCode.NOT_ALLOWED)
    assert "expired" in lab.edgectl("doctor", code=None).stdout
    lab.edgectl("deploy-key", "remove", "ci", "--keep-releases")
    assert lab.rows("deploy-key", "list") == []
    assert newest(lab)["signed_by"] != "deploy key ci"
    wait_for_version(lab, "1")


def test_an_operator_drops_the_image_of_a_stolen_key(lab, ci):
    def new_key():
        return Runner(lab, EDGE_DEPLOY_KEY=lab.edgectl("deploy-key", "add", "ci").stdout)

    new_key()("edgectl release shop 2")
    new_key()("edgectl release shop 1", ExitCode.NOT_ALLOWED)
    lab.edgectl("deploy-key", "remove", "ci")
    lab.edgectl("stop", "shop", "--yes")
    lab.edgectl("deploy", shop(lab), "--yes", "--as-written")
    wait_for_version(lab, "1")


def exported_operator(lab, name, make, add):
    context, machine = lab.rows("context", "show"), Runner(lab, EDGE_HOME=str(lab.folder / name))
    machine("edgectl context add ci --fleet {fleet} --hub {hub} --root {root}".format(**context))
    machine(f"edgectl context insecure-registry {lab.registry}")
    command = machine(f"edgectl key make --name {name} --no-passphrase {make}").stdout
    lab.edgectl(*shlex.split(f"{command} {add}")[1:])
    value = machine(example("apply-manifests-from-a-pipeline", "sh")).stdout
    return Runner(lab, EDGE_OPERATOR_KEY=value)


def test_a_pipeline_applies_a_folder_with_an_operator_key(lab, ci):
    pipeline = exported_operator(lab, "gitops", "", "--site lab")
    (lab.folder / "shops").mkdir()
    for tag in "12":
        workload = (
            f'image = "REGISTRY/web:{tag}"\nsites = ["lab"]\nreplicas = 2\nports = ["8082:80"]'
        )
        lab.manifest("shops/menu", f'name = "menu"\n[workload.web]\n{workload}')
        pipeline(f"edgectl apply {lab.folder}/shops --yes")
        wait_for_version(lab, tag, port=8082)
    assert newest(lab, "menu")["signed_by"] == "gitops"


def test_a_read_only_operator_only_looks(lab, ci):
    viewer, folder = exported_operator(lab, "viewer", "--read-only", ""), lab.folder / "shops"
    assert {e["name"] for e in json.loads(viewer("edgectl get nodes -o json").stdout)} > set(NODES)
    releases = viewer("edgectl audit --operator ci -o json").stdout.splitlines()
    signers = [each for line in releases for each in json.loads(line).get("signers", ())]
    assert {(each["role"], each["removed"]) for each in signers} == {("deploy", True)}
    # An alert about the removed key of an earlier test outlasts its cause.
    labs.wait(lambda: not lab.edgectl("status", code=None).returncode, "no alerts", within=240)
    for command in ("ps", "status", "events", "alerts", "top", "show shop", f"plan {folder}"):
        viewer(f"edgectl {command}")
    for command in (
        f"apply {folder} --yes",
        "stop menu",
        "node cordon n1",
        "exec menu -- true",
        "cp menu:/etc/passwd .",
        "port-forward menu 0:80",
    ):
        viewer(f"timeout 60 edgectl {command}", ExitCode.NOT_ALLOWED)
    lab.edgectl("operator", "remove", "viewer")
    viewer("edgectl ps", ExitCode.NOT_ALLOWED)
