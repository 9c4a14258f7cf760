"""edgectl against a real hub, broker and registry, with fake devices.

The tests run in order, from `fleet init` on. test_fleet.py covers real containers.
"""

import json
import os
import tomllib
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support import fake_devices, hubs, programs, registries

NODES = ("n1", "n2", "n3")
VALUE = b"correct-horse-battery-staple"


class Scenario:
    """The hub, the registry and the devices of one fleet."""

    def __init__(self, site, registry, stage):
        self.site, self.registry, self.stage = site, registry, stage
        self.ec, self.rows = site.edgectl, site.rows
        self.proof = ""
        self.other = site

    def manifest(self, name, image="web:1", **fields):
        """Write a manifest of one workload ``w`` and return its path."""
        lines = [f'name = "{name}"', "[workload.w]"]
        lines.append(f'image = "{self.registry.name}/{image}"')
        if "every" not in fields:
            fields = {"replicas": 1, **fields}
        lines += [f"{key} = {value}" for key, value in fields.items()]
        path = self.site.folder / f"{name}.toml"
        path.write_text("\n".join(lines))
        return str(path)

    def device(self, name):
        """Return a fake device."""
        return self.stage.puppets[name]


@pytest.fixture(scope="module")
def scenario(tmp_path_factory):
    """A hub that was just made, a registry with images, no device yet."""
    folder = tmp_path_factory.mktemp("ctl")
    (folder / "registry").mkdir()
    with (
        hubs.site(folder) as site,
        registries.registry(folder / "registry") as registry,
        fake_devices.device_runner() as stage,
    ):
        registry.image("web", "1")
        registry.image("web", "2")
        yield Scenario(site, registry, stage)


def test_rejects_a_second_fleet_init(scenario):
    first = scenario.ec("fleet", "init", "shop", "--no-passphrase").stdout
    assert first.startswith("sha256:")
    assert "already exists" in scenario.ec("fleet", "init", "shop", code=1).stderr
    assert scenario.rows("fleet", "show")["root"] == first.strip()


def test_suggests_hub_adopt_when_there_is_no_hub(scenario):
    """The exit code is 1, not 5, because no hub is unreachable."""
    assert "run `edgectl hub adopt`" in scenario.ec("ps", code=1).stderr


def test_adoption_needs_the_right_fingerprint_and_code(scenario):
    proof = scenario.proof = scenario.site.init()
    scenario.site.start()
    adopt = ("hub", "adopt", scenario.site.url, "--fingerprint")
    fingerprint = proof.partition(":")[0]
    assert "its fingerprint is" in scenario.ec(*adopt, "0" * 64, code=4).stderr
    assert "one-time code" in scenario.ec(*adopt, f"{fingerprint}:wrong", code=4).stderr
    scenario.ec(*adopt, proof)
    assert scenario.rows("trust", "show")["hubs"][0]["url"] == scenario.site.url


def test_adopting_again_changes_nothing(scenario):
    before = scenario.rows("trust", "show")["version"]
    scenario.ec("hub", "adopt", scenario.site.url, "--fingerprint", scenario.proof)
    assert scenario.rows("trust", "show")["version"] == before


def test_devices_join_with_a_token(scenario):
    """The join file goes to stdout, messages to stderr."""
    words = ("token", "create", "--site", "store-7", "--uses", "20")
    done = scenario.ec(*words, "--label", "role=sensor", "--expires", "24h")
    join = tomllib.loads(done.stdout)
    assert (join["fleet"], join["hubs"]) == ("shop", [scenario.site.url])
    assert "20 devices at store-7" in done.stderr
    for name in NODES:
        scenario.stage.join(name, done.stdout)

    def is_ready():
        return [row["state"] for row in scenario.rows("get", "nodes")] == ["ready"] * 3

    scenario.site.until("three devices are ready", is_ready)
    (token,) = scenario.rows("token", "list")
    assert (token["used"], token["state"]) == (3, "open")


def test_get_nodes_has_the_documented_keys(scenario):
    keys = "name id site labels state address revisions last_seen"
    assert [" ".join(row) for row in scenario.rows("get", "nodes")] == [keys] * 3


def test_records_when_a_device_was_first_seen(scenario):
    """Bulk approval depends on that time."""
    heads = json.loads((scenario.site.home / "contexts/shop/heads.json").read_bytes())
    assert set(heads["first_seen"]) == {scenario.device(name).id for name in NODES}


def test_plan_shows_placements_and_signs_nothing(scenario):
    plan = scenario.rows("plan", scenario.manifest("web", replicas=3))
    assert [(c["kind"], c["node"]) for c in plan["changes"]] == [("new", node) for node in NODES]
    assert scenario.rows("get", "deployments") == []


def test_deploy_waits_for_healthy_replicas(scenario):
    """Also checks the documented keys of `ps`."""
    scenario.ec("deploy", scenario.manifest("web", replicas=3))
    rows = scenario.rows("ps")
    keys = "deployment workload replica revision node site state healthy address since"
    assert [" ".join(row) for row in rows] == [keys] * 3
    assert {(row["healthy"], row["revision"]) for row in rows} == {(True, 1)}


def test_unchanged_manifest_creates_no_revision(scenario):
    done = scenario.ec("deploy", scenario.manifest("web", replicas=3))
    assert "web: revision 1 unchanged" in done.stderr


def test_diff_lists_changed_fields(scenario):
    manifest = scenario.manifest("web", "web:2", replicas=3)
    diff = scenario.rows("diff", manifest)
    (part,) = diff["parts"]
    assert (part["name"], part["kind"], diff["version"]) == ("w", "changed", 2)
    (field,) = part["fields"]
    assert field["path"] == "image"
    assert field["before"].startswith("web:1 (")
    assert field["after"].startswith("web:2 (")
    assert "~ image: web:1 (" in scenario.ec("diff", manifest).stdout


def test_plan_shows_download_sizes_and_downtime(scenario):
    manifest = scenario.manifest("web", "web:2", replicas=3)
    plan = scenario.rows("plan", manifest)
    size = len(b"web 2 amd64")
    assert [(c["pull"], c["order"]) for c in plan["changes"]] == [(size, "stop-first")] * 3
    assert plan["pulls"] == ["0.0 MiB on 3 devices, up to 0.0 MiB per device"]
    assert "the manifest has no [rollout]" in plan["losses"][0]


def test_exit_code_option_reports_changes(scenario):
    """0 means no change, 2 a change, and 1 any error."""
    same = scenario.manifest("web", replicas=3)
    assert "unchanged" in scenario.ec("plan", same, "--exit-code").stdout
    scenario.ec("diff", same, "--exit-code")
    other = scenario.manifest("web", "web:2", replicas=3)
    for word in ("plan", "diff"):
        scenario.ec(word, other, "--exit-code", code=2)
        scenario.ec(word, "nowhere.toml", "--exit-code", code=1)
        scenario.ec(word, "nowhere.toml", code=3)


def test_new_image_updates_replicas_in_place(scenario):
    manifest = scenario.manifest("web", "web:2", replicas=3)
    changes = scenario.rows("plan", manifest)["changes"]
    assert {change["kind"] for change in changes} == {"changed"}
    scenario.ec("deploy", manifest)
    assert {row["revision"] for row in scenario.rows("ps")} == {2}


@pytest.mark.parametrize(
    ("image", "fields", "code", "said"),
    [
        ("nope:1", {}, 1, "bad.toml:3: workload.w.image: cannot find"),
        ("web@sha256:" + "0" * 64, {}, 1, "the registry has no such image"),
        ("web:1", {"require": '{ zone = "x" }'}, 6, "needs label zone=x"),
        ("web:1", {"resources": '{ memory = "64GiB" }'}, 6, "MiB free (n1, n2, n3)"),
        ("web:1", {"every": '"role=x"'}, 6, "would run nowhere"),
        ("web:1", {"colour": "3"}, 1, "bad.toml:5: workload.w.colour"),
        ("web:1", {"replicas": '"three"'}, 1, "bad.toml:4: workload.w.replicas"),
    ],
)
def test_rejects_unusable_manifests_before_signing(scenario, image, fields, code, said):
    """The error gives the manifest line, or a reason for each device."""
    done = scenario.ec("deploy", scenario.manifest("bad", image, **fields), code=code)
    assert said in done.stderr
    assert [row["name"] for row in scenario.rows("get", "deployments")] == ["web"]


def test_plan_shows_the_wave_of_each_device(scenario):
    manifest = scenario.manifest("web", "web:1", replicas=3)
    file = scenario.site.folder / "web.toml"
    file.write_text(f'{file.read_text()}\n[rollout]\nstrategy = "canary"\n')
    plan = scenario.rows("plan", manifest)
    assert sorted(change["wave"] for change in plan["changes"]) == [1, 2, 2]


def test_a_port_that_is_taken_everywhere_is_refused(scenario):
    scenario.ec("deploy", scenario.manifest("web", replicas=3, ports='["80:80"]'))
    done = scenario.ec("deploy", scenario.manifest("bad", ports='["80:80"]'), code=6)
    assert "port 80/tcp is taken by web/w.1 (n1)" in done.stderr


def test_unschedulable_replica_fails_the_deploy_unless_allowed(scenario):
    scenario.ec("delete", "web")
    manifest = scenario.manifest("web", replicas=4, ports='["80:80"]')
    assert "cannot place web/w.4" in scenario.ec("deploy", manifest, code=6).stderr
    assert sum(row["healthy"] for row in scenario.rows("ps", "web")) == 3
    assert "no deployment 'wbe'" in scenario.ec("ps", "wbe").stderr
    scenario.ec("deploy", manifest, "--allow-unplaced")


def test_a_failing_device_fails_the_deploy_with_its_reason(scenario):
    scenario.device("n2").mood = lambda _: {"state": "failed", "reason": "no room"}
    manifest = scenario.manifest("ill", every='"*"')
    done = scenario.ec("deploy", manifest, code=6)
    assert "w@n2 on n2: no room" in done.stderr
    assert done.stderr.count("no room") == 1
    scenario.device("n2").mood = fake_devices.always_healthy


def test_deploy_timeout_exits_with_7_and_shows_progress(scenario):
    for name in NODES:
        scenario.device(name).mood = lambda _: {"state": "pulling", "reason": "12 MB"}
    manifest = scenario.manifest("slow", "web:2")
    done = scenario.ec("deploy", manifest, "--timeout", "2s", code=7)
    assert "continues" in done.stderr
    assert "pulling (12 MB)" in done.stderr
    for name in NODES:
        scenario.device(name).mood = fake_devices.always_healthy
    scenario.ec("deploy", scenario.manifest("slow", "web:2", env='{ A = "1" }'))


def test_delete_waits_for_removal(scenario):
    for name in ("ill", "slow", "web"):
        scenario.ec("delete", name)
    assert scenario.rows("ps") == []
    assert "there is no deployment" in scenario.ec("delete", "web", code=3).stderr


def test_deleted_name_is_reused_with_a_higher_revision(scenario):
    scenario.ec("deploy", scenario.manifest("web"))
    assert scenario.rows("get", "deployments")[0]["version"] > 1
    scenario.ec("delete", "web")


def test_reports_a_secret_that_is_not_set(scenario):
    manifest = scenario.manifest(
        "sensor", every='"role=sensor"', secrets='{ token = "/run/secrets/token" }'
    )
    assert scenario.rows("plan", manifest)["secrets"] == ["secret sensor/token was never set"]
    output = scenario.ec("deploy", manifest, code=6).stderr
    step = "`edgectl secret set sensor/token --from-file FILE`"
    assert f"waiting for secret sensor/token: run {step}" in output


def test_a_secret_reaches_the_devices_that_need_it(scenario):
    scenario.ec("node", "label", "n3", "role=spare")
    scenario.ec("node", "approve", "n1", "n2")
    words = ("secret", "set", "sensor/token", "--from-file", "-")
    scenario.ec(*words, given=VALUE)

    def has_it():
        held = {name: scenario.device(name).secrets for name in NODES}
        return held == {"n1": {"sensor/token": VALUE}, "n2": {"sensor/token": VALUE}, "n3": {}}

    scenario.site.until("n1 and n2 hold the secret, n3 does not", has_it)
    (row,) = scenario.rows("secret", "list")
    assert row == {"name": "sensor/token", "version": 1, "nodes": ["n1", "n2"], "used": True}


def test_sync_sends_a_secret_to_a_newly_matching_device(scenario):
    scenario.ec("node", "label", "n3", "role=sensor")
    assert "encrypted sensor/token for 1 device" in scenario.ec("secret", "sync").stderr
    scenario.site.until("n3 holds it", lambda: scenario.device("n3").secrets)
    done = scenario.ec("secret", "sync")
    assert done.stderr == "every device has the secrets that it needs\n"


def test_rotated_secret_reaches_all_its_devices(scenario):
    scenario.ec("secret", "set", "sensor/token", "--from-file", "-", given=b"new")

    def is_new():
        return all(scenario.device(name).secrets == {"sensor/token": b"new"} for name in NODES)

    scenario.site.until("everyone has the new value", is_new)


def test_secret_is_not_stored_in_plain_text(scenario):
    files = [path for path in scenario.site.folder.rglob("*") if path.is_file()]
    assert len(files) > 10
    assert [path for path in files if VALUE in path.read_bytes()] == []


def test_drain_moves_replicas_off_a_device(scenario):
    scenario.ec("deploy", scenario.manifest("web", replicas=2))
    output = scenario.ec("node", "drain", "n1", "--wait").stderr
    assert "on n1 keeps running until its replacement is healthy" in output
    assert "n1: drained" in output
    assert "warning: cannot place" not in output

    def is_left():
        rows = scenario.rows("ps", "web")
        places = {row["node"] for row in rows if row["healthy"]}
        return places == {"n2", "n3"} and len(rows) == 2

    scenario.site.until("web left n1", is_left)
    scenario.ec("node", "uncordon", "n1")


def test_drain_explains_why_no_device_can_take_a_replica(scenario):
    scenario.ec("node", "cordon", "n1", "n3")
    try:
        output = scenario.ec("node", "drain", "n2").stderr
    finally:
        scenario.ec("node", "uncordon", "n2")
        scenario.ec("node", "uncordon", "n1", "n3")
    (warning,) = (line for line in output.splitlines() if "cannot place web/" in line)
    assert "cordoned (n1, n3)" in warning


def test_plan_explains_failover(scenario):
    manifest = scenario.manifest("far", failover='"available"')
    (prospect,) = scenario.rows("plan", manifest)["prospects"]
    assert "fails over to" in prospect
    assert "needs 2 of 3 devices connected" in prospect


def test_strict_deployment_sets_the_site_voters(scenario):
    manifest = scenario.manifest("till", failover='"strict"')
    plan = scenario.rows("plan", manifest)
    assert plan["voters"] == ["n1, n2, n3 will be the voters of site store-7 (its failover quorum)"]
    assert "needs 2 of 3 voters (n1, n2, n3)" in plan["prospects"][0]
    assert scenario.rows("site", "voters", "store-7")["version"] == 0
    assert "n1, n2, n3 will be the voters of site store-7" in scenario.ec("deploy", manifest).stderr
    assert scenario.rows("plan", manifest)["voters"] == []


def test_voters_change_one_at_a_time(scenario):
    """A majority must have the previous voter list first."""
    words = ("site", "voters", "store-7")

    def is_known():
        return scenario.rows(*words)["held_by"] == ["n1", "n2", "n3"]

    scenario.site.until("all voters have the list", is_known)
    assert "cannot change 2 voters" in scenario.ec(*words, "--set", "n1", code=1).stderr
    assert "not an approved" in scenario.ec(*words, "--add", "n9", code=1).stderr
    done = scenario.ec(*words, "--remove", "n3")
    assert "removed voter n3 (version 2)" in done.stderr
    assert "both voters are needed" in done.stdout
    assert scenario.rows(*words)["voters"] == ["n1", "n2"]
    done = scenario.ec(*words, "--add", "n3", "--force")
    assert scenario.rows(*words)["version"] == 3
    scenario.ec(*words, "--add", "n3", "--remove", "n1", code=2)
    scenario.ec("site", "voters", "nowhere", code=3)
    scenario.ec("delete", "till")


def test_doctor_finds_nothing_wrong(scenario):
    findings = scenario.rows("doctor")
    assert [each for each in findings if each["level"] == "problem"] == []
    assert {"key", "broker", "devices"} <= {each["subject"] for each in findings}


def test_mqtt_certificate_writes_three_files_with_a_private_key(scenario):
    folder = scenario.site.folder / "dash"
    scenario.ec("mqtt", "certificate", "board", "--folder", str(folder))
    written = {path.name for path in folder.iterdir()}
    assert written == {"board.crt", "board.key", "ca.crt"}
    assert (folder / "board.key").stat().st_mode & 0o077 == 0
    scenario.ec("mqtt", "certificate", "board", "--folder", str(folder))


def test_another_operator_deploys_from_another_machine(scenario):
    """Root adds the key; from then on each sees what the other signed."""
    root = scenario.rows("fleet", "show")["root"]
    other = scenario.other = hubs.Site(
        folder=scenario.site.folder / "other",
        port=scenario.site.port,
        broker_port=scenario.site.broker_port,
    )
    words = ("--fleet", "shop", "--hub", scenario.site.url, "--root", root)
    other.edgectl("context", "add", "shop", *words)
    command = other.edgectl("key", "make", "--name", "anna", "--no-passphrase").stdout
    assert command.startswith("edgectl operator add anna ")
    assert "no operator" in other.edgectl("ps", code=4).stderr
    scenario.ec(*command.split()[1:])
    other.edgectl("deploy", scenario.manifest("web", "web:2", replicas=2))
    (web,) = [row for row in scenario.rows("get", "deployments") if row["name"] == "web"]
    assert web["version"] == scenario.rows("plan", scenario.manifest("web"))["version"] - 1


def test_another_operator_starts_what_was_scaled_and_stopped(scenario):
    assert len(scenario.rows("scale", "web", "3")["replicas"]) == 3
    assert scenario.rows("stop", "web/w")["replicas"] == []
    started = scenario.other.rows("start", "web")
    assert [row["state"] for row in started["replicas"]] == ["running"] * 3


def test_plan_warns_that_a_deploy_ends_an_override(scenario):
    plan = scenario.rows("plan", scenario.manifest("web", "web:2", replicas=2))
    assert ["edgectl scale" in each for each in plan["warnings"]] == [True]


def test_scaling_an_unknown_name_exits_with_3(scenario):
    scenario.ec("stop", "nothing", code=3)
    scenario.ec("scale", "web/nothing", "1", code=3)


@pytest.mark.long
def test_a_per_device_workload_stops_and_starts_but_does_not_scale(scenario):
    scenario.ec("deploy", scenario.manifest("agent", every='"role=sensor"'))
    before = {row["replica"] for row in scenario.rows("ps", "agent")}
    version = scenario.rows("stop", "agent")["version"]
    assert scenario.rows("stop", "agent")["version"] == version
    listed = {row["name"]: row["stopped"] for row in scenario.rows("get", "deployments")}
    assert listed["agent"] == ["w"]
    scenario.ec("scale", "agent", "2", code=1)
    assert {row["replica"] for row in scenario.rows("start", "agent")["replicas"]} == before
    scenario.ec("delete", "agent")


@pytest.mark.long
def test_stop_and_start_do_not_promote_an_unfinished_rollout(scenario):
    rollout = '{ A = "1" }\n[rollout]\nstrategy = "blue-green"'
    scenario.ec("deploy", scenario.manifest("staged", env=rollout))
    second = scenario.manifest("staged", "web:2", env=rollout)
    scenario.ec("deploy", second, "--timeout", "1s", code=7)
    scenario.ec("stop", "staged")
    scenario.ec("start", "staged")
    status = scenario.rows("rollout", "status", "staged")
    assert (status["version"], status["phase"] == "done") == (2, False)
    scenario.ec("delete", "staged")


@pytest.mark.long
def test_a_canary_revision_without_replicas_applies_at_once(scenario):
    rollout = '{ A = "1" }\n[rollout]\nstrategy = "canary"\nwaves = ["1", "100%"]'
    scenario.ec("deploy", scenario.manifest("idle", env=rollout))
    scenario.ec("stop", "idle")
    scenario.ec("start", "idle")
    scenario.ec("rollout", "undo", "idle", code=1)
    scenario.ec("deploy", scenario.manifest("idle", replicas=0, env=rollout), "--timeout", "10s")
    scenario.ec("delete", "idle")


def test_superseded_deploy_exits_with_8(scenario):
    for name in NODES:
        scenario.device(name).mood = lambda _: {"state": "pulling"}
    with ThreadPoolExecutor(max_workers=1) as pool:
        first = scenario.manifest("race")
        watching = pool.submit(scenario.ec, "deploy", first, code=8)

        def is_begun():
            return any(row["deployment"] == "race" for row in scenario.rows("ps"))

        scenario.site.until("the first one waits", is_begun)
        second = scenario.manifest("race", env='{ A = "1" }')
        scenario.other.edgectl("deploy", second, "--timeout", "1s", code=7)
        assert "revision 2 was deployed" in watching.result().stderr
    for name in NODES:
        scenario.device(name).mood = fake_devices.always_healthy
    scenario.ec("delete", "race")


def test_detects_a_hub_that_lost_documents(scenario):
    """`edgectl` remembers the newest documents that it saw."""
    heads = scenario.site.home / "contexts/shop/heads.json"
    kept = json.loads(heads.read_bytes())
    kept["heads"]["deployment/gone"] = {"counter": [3], "digest": "sha256:" + "0" * 64}
    heads.write_text(json.dumps(kept))
    done = scenario.ec("get", "deployments")
    assert "the hub no longer has deployment/gone" in done.stderr


def test_deploys_what_init_writes_without_naming_the_file(scenario, tmp_path):
    folder = tmp_path / "My Café_2"
    folder.mkdir()

    def run(*words, code=0, home=scenario.site.home):
        environment = {**os.environ, "EDGE_HOME": str(home)}
        done = programs.run(programs.EDGECTL, words, environment=environment, folder=folder)
        assert done.returncode == code, done.stderr
        return done

    scenario.registry.image(
        "odd_db",
        "1",
        ExposedPorts={"22/tcp": {}, "53/udp": {}, "9/sctp": {}},
        Volumes={"/a/data/": {}, "/b/data": {}},
        Healthcheck={"Test": ["CMD-SHELL", "true"], "Interval": 1},
    )
    run("init", f"{scenario.registry.name}/odd_db:2", code=1)
    assert not any(folder.iterdir())
    run("init", f"{scenario.registry.name}/odd_db:1", home=tmp_path / "no-fleet")
    written = (folder / "tutti.toml").read_text()
    assert tomllib.loads(written)["workload"]["odd-db"]["serves"] == [22, "53/udp"]
    (folder / "tutti.toml").unlink()
    run("init", f"{scenario.registry.name}/odd_db:1")
    assert (folder / "tutti.toml").read_text() == written
    run("plan", "--exit-code", code=2)
    done = run("deploy", "-o", "json")
    assert "tutti.toml" in done.stderr
    assert json.loads(done.stdout)["name"] == "my-cafe-2"
    run("diff", "--exit-code")
    run("delete", "my-cafe-2")


def test_revocation_is_permanent_and_lists_secrets_to_rotate(scenario):
    done = scenario.ec("node", "revoke", "n3", "--yes")
    assert "device held sensor/token: rotate these secrets" in done.stderr
    states = {row["name"]: row["state"] for row in scenario.rows("get", "nodes")}
    assert states["n3"] == "revoked"
    assert "it was revoked" in scenario.ec("node", "approve", "n3", code=3).stderr


def test_events_are_json_lines(scenario):
    lines = scenario.ec("events", "-o", "json").stdout.splitlines()
    kinds = {json.loads(line)["kind"] for line in lines}
    assert "accepted" in kinds


def test_unreachable_registry_exits_with_1(scenario):
    scenario.registry.stop()
    done = scenario.ec("deploy", scenario.manifest("web", "web:1"), code=1)
    assert "cannot reach registry" in done.stderr


def test_unreachable_hub_exits_with_5(scenario):
    scenario.site.stop()
    for words in (("ps",), ("get", "nodes"), ("token", "create", "--site", "x")):
        assert "cannot reach https://127.0.0.1" in scenario.ec(*words, code=5).stderr
    for words in (("scale", "web", "1"), ("stop", "web"), ("start", "web")):
        scenario.ec(*words, code=5)
    (finding,) = [
        each
        for each in json.loads(scenario.ec("doctor", "-o", "json", code=1).stdout)
        if each["level"] == "problem"
    ]
    assert finding["subject"] == "hub"
