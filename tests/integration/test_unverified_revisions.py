"""A machine takes over deployments whose signer's key lapsed before the machine saw them."""

import dataclasses
import os
import shutil

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.support import labs, programs

pytestmark = pytest.mark.long
NODES = ("n1", "n2")
MANIFEST = """\
name = "{name}"
[workload.web]
image = "REGISTRY/web{image}"
replicas = 2
sites = ["lab"]
health = {{ http = "http://:80/healthz", every = "1s" }}
{more}
"""
CANARY = '[rollout]\nstrategy = "canary"\nhealthy_for = "2s"'
BLUE_GREEN = '[rollout]\nstrategy = "blue-green"\nhealthy_for = "1s"'
RELEASABLE = f'deploy_keys = ["ci"]\n{CANARY}'


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("unverified"), "--nodes", "2") as lab:
        yield lab


def manifest(lab, name, image=":1", more=CANARY):
    return lab.manifest(name, MANIFEST.format(name=name, image=image, more=more))


def add_operator(lab, name, *limits):
    """Return the new operator's machine, and the command that added the operator."""
    machine = dataclasses.replace(lab, folder=lab.folder / name)
    machine.folder.mkdir()
    shown = lab.rows("fleet", "show")
    hub = ("--hub", shown["hub"], "--root", shown["root"])
    machine.edgectl("context", "add", lab.name, "--fleet", shown["fleet"], *hub)
    shutil.copy(lab.folder / "home/contexts.json", machine.folder / "home")  # plain HTTP registry
    words = machine.edgectl("key", "make", "--name", name, "--no-passphrase").stdout.split()[1:]
    lab.edgectl(*words, *limits)
    return machine, words


def containers(lab, name):
    return {each for node in NODES for each in lab.containers(node, name)}


def signed(machine, name):
    return machine.rows("describe", "deployment", name)["deployment"]


def assert_stops_at_canary(lab, heir, name, more, revision):
    before = containers(lab, name)
    heir.edgectl("deploy", manifest(lab, name, ":bad", more), "--yes", code=ExitCode.ROLLOUT_FAILED)
    labs.wait(
        lambda: (
            [(e["revision"], e["healthy"]) for e in heir.rows("ps", name)] == [(revision, True)] * 2
        ),
        "the rollback",
    )
    assert containers(lab, name) & before
    assert f"{name} rolled back to" in heir.edgectl("doctor", code=ExitCode.FAILURE).stdout
    subject = f"rollback target of {name}"
    labs.wait(lambda: subject in heir.edgectl("alerts", "-o", "json").stdout, subject, within=180)


@pytest.fixture(scope="module")
def heir(lab):
    anna, _ = add_operator(lab, "anna")
    for name in ("same", "changed", "stolen", "unwanted", "deleted"):
        anna.edgectl("deploy", manifest(lab, name), "--yes")
    anna.edgectl("delete", "deleted", "--yes")
    anna.edgectl("stop", "stolen", "--yes")
    for image in (":1", ":2"):
        anna.edgectl("deploy", manifest(lab, "green", image, BLUE_GREEN), "--yes")
    anna.edgectl("rollout", "promote", "green")
    lab.edgectl("operator", "remove", "anna")
    return add_operator(lab, "heir")[0]


def test_the_deployment_is_reported_as_unverified(heir):
    rows = {row["name"]: row for row in heir.rows("get", "deployments")}
    assert [rows["same"][key] for key in ("verified", "healthy", "images")] == [False, 2, []]
    listing = heir.edgectl("get", "deployments")
    assert "same" in listing.stdout
    assert "deployment same" in listing.stderr
    assert "deleted" not in listing.stdout + listing.stderr
    for words in (("describe", "deployment"), ("show",), ("stop",)):
        assert "edgectl deploy" in heir.edgectl(*words, "same", code=ExitCode.NOT_ALLOWED).stderr
        heir.edgectl(*words, "deleted", code=ExitCode.NOT_FOUND)


def test_redeploying_what_runs_restarts_nothing(lab, heir):
    before = containers(lab, "same")
    heir.edgectl("deploy", manifest(lab, "same"), "--yes")
    assert containers(lab, "same") == before
    assert signed(heir, "same")["version"] == 2


def test_a_bad_image_stops_at_the_canary_and_rolls_back(lab, heir):
    assert_stops_at_canary(lab, heir, "changed", CANARY, 1)
    assert not signed(heir, "changed").get("parent")
    undo = ("rollout", "undo", "changed", "--to", "1", "--yes")
    heir.edgectl(*undo, code=ExitCode.NOT_ALLOWED)  # it would sign revision 1
    heir.edgectl("deploy", manifest(lab, "changed", ":2"), "--yes")


def test_a_promoted_revision_is_the_rollback_target(lab, heir):
    for image in (":1", ":user"):
        heir.edgectl("deploy", manifest(lab, "green", image, BLUE_GREEN), "--yes")
        assert signed(heir, "green")["fallback"] == 2
    heir.edgectl("delete", "green", "--yes")


def test_a_thiefs_revision_is_replaced_at_once_or_deleted(lab, heir):
    heir.edgectl("deploy", manifest(lab, "stolen", ":2", ""), "--yes")
    assert len(containers(lab, "stolen")) == 2  # the deploy ends the thief's stop
    assert not signed(heir, "stolen").get("fallback")
    heir.edgectl("delete", "unwanted", "--yes")
    assert not containers(lab, "unwanted")
    assert not heir.edgectl("get", "deployments").stderr
    for name in ("same", "changed", "stolen"):
        heir.edgectl("delete", name, "--yes")


def test_the_scope_of_an_expired_operators_deployment_must_be_chosen(lab):
    limits = ("--site", "lab", "--scope", "north")
    bob, words = add_operator(lab, "bob", *limits)
    add_operator(lab, "colleague", *limits)
    cases = {"kept": ("north", "--scope=north"), "taken": ("", "--fleet-wide")}
    more = f'secrets = {{ pw = "/run/secrets/pw" }}\n{CANARY}'
    for name in cases:
        bob.edgectl("secret", "set", f"{name}/pw", "--from-file", "-", "--yes", given="old")
        bob.edgectl("deploy", manifest(lab, name, more=more), "--yes")
    lab.edgectl(*words, *limits, "--expires", "1ms", "--yes")
    heir, _ = add_operator(lab, "carl")
    for name, (scope, option) in cases.items():
        file, before = manifest(lab, name, more=more), containers(lab, name)
        assert "--scope north" in heir.edgectl("plan", file).stdout
        heir.edgectl("deploy", file, "--yes", code=ExitCode.NOT_ALLOWED)
        heir.edgectl("deploy", file, "--yes", option, code=ExitCode.FAILURE)  # the secret is lost
        heir.edgectl("secret", "set", f"{name}/pw", "--from-file", "-", given="new", code=None)
        heir.edgectl("deploy", file, "--yes", option)
        assert signed(heir, name).get("scope", "") == scope
        assert containers(lab, name) == before
        assert f"{name}/pw from" not in heir.edgectl("plan", file).stderr
        heir.edgectl("delete", name, "--yes")


@pytest.fixture(scope="module")
def release_heir(lab):
    key = lab.edgectl("deploy-key", "add", "ci").stdout
    environment = {**os.environ, "EDGE_HOME": str(lab.folder / "ci"), "EDGE_DEPLOY_KEY": key}
    for name in ("shop", "till"):
        lab.edgectl("deploy", manifest(lab, name, more=RELEASABLE), "--yes")
        words = ("release", name, "2")
        done = programs.run(
            programs.EDGECTL, words, environment=environment, folder=lab.folder, within=120
        )
        assert done.returncode == 0, done.stderr
    lab.edgectl("deploy-key", "remove", "ci")
    return add_operator(lab, "dora")[0]


def test_a_released_image_is_kept_only_if_the_manifest_names_it(lab, release_heir):
    before = containers(lab, "shop")
    digest = signed(lab, "shop")["workloads"][0]["image"]["digest"]
    for more in (RELEASABLE, CANARY):
        words = ("deploy", manifest(lab, "shop", more=more), "--yes")
        assert digest in release_heir.edgectl(*words, code=ExitCode.NOT_ALLOWED).stderr
    release_heir.edgectl("deploy", manifest(lab, "shop", f"@{digest}", RELEASABLE), "--yes")
    assert containers(lab, "shop") == before


def test_a_release_is_rolled_back_to_and_dropped_only_on_request(lab, release_heir):
    assert_stops_at_canary(lab, release_heir, "till", RELEASABLE, 2)
    words = ("deploy", manifest(lab, "till", more=RELEASABLE), "--yes")
    assert "--as-written" in release_heir.edgectl(*words, code=ExitCode.NOT_ALLOWED).stderr
    release_heir.edgectl(*words, "--as-written")
    assert signed(release_heir, "till")["workloads"][0]["image"]["tag"] == "1"
