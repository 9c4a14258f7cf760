"""The rollout commands of edgectl against a real hub, with fake devices.

The tests run in order. test_bake_time.py covers the device's side.
"""

import json
import os
import signal
import subprocess
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from edge.rollout.shapes import Rollout, Wave
from edge.tools.ctl.fleet.fleet import open_fleet
from tests.support import fake_devices, hubs, registries

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")
LIMITS = Rollout(
    strategy="canary",
    waves=(Wave(nodes=("n1",)), Wave(share=10_000)),
    healthy_for=1.0,
    progress_deadline=120.0,
)
LOG = "listening\nno such table: users"


def proved(_):
    """Report that the new revision has passed its bake time."""
    return {"state": "running", "healthy": True, "proved": True}


class Scenario:
    """The hub, the registry and the devices of one fleet."""

    def __init__(self, site, registry, stage):
        self.site, self.registry, self.stage = site, registry, stage
        self.ec, self.rows = site.edgectl, site.rows

    def manifest(self, tag):
        """Write a manifest of three replicas and return its path."""
        path = self.site.folder / "web.toml"
        image = f"{self.registry.name}/web:{tag}"
        lines = ['name = "web"', "[workload.w]", f'image = "{image}"', "replicas = 3"]
        path.write_text("\n".join(lines))
        return str(path)

    def mood(self, mood, *names):
        """Set the state that the fake devices report, and send their reports."""
        for name in names or NODES:
            self.stage.puppets[name].mood = mood
        self.stage.report(*(names or NODES))

    def sign(self, number):
        """Sign the next revision as a canary rollout, with a changed variable."""
        os.environ["EDGE_HOME"] = str(self.site.home)
        with open_fleet() as opened:
            opened.snapshot.documents("deployment/")
            before = opened.ledger.deployments["web"]
            head = opened.ledger.head("deployment/web")
            (workload,) = before.workloads
            deployment = msgspec.structs.replace(
                before,
                version=before.version + 1,
                issued_at=opened.now(),
                parent=head.digest if head else "",
                workloads=(msgspec.structs.replace(workload, env={"N": str(number)}),),
                rollout=LIMITS,
                fallback=before.version,
            )
            opened.submit(deployment)
        return deployment.version

    def status(self):
        """Return the rollout as edgectl shows it."""
        return self.rows("rollout", "status", "web")

    def watching(self):
        """Watch the rollout that is under way, from its first line on."""
        process = subprocess.Popen(
            [sys.executable, "-m", "edge.tools.ctl.main", "rollout", "watch", "web"],
            env={**os.environ, "EDGE_HOME": str(self.site.home)},
            cwd=hubs.ROOT,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert process.stderr is not None
        assert "rolling out" in process.stderr.readline()
        return process

    def until(self, fact, is_so):
        """Wait until the rollout status meets a condition."""
        self.site.until(fact, lambda: is_so(self.status()))

    def versions(self):
        """Return device → the version it runs."""
        return {row["node"]: row["revision"] for row in self.rows("ps", "web")}


@pytest.fixture(scope="module")
def scenario(tmp_path_factory):
    """Three devices that run version 1."""
    folder = tmp_path_factory.mktemp("rollout")
    (folder / "registry").mkdir()
    with (
        hubs.site(folder) as site,
        registries.registry(folder / "registry") as registry,
        fake_devices.device_runner() as stage,
    ):
        for tag in ("1", "2"):
            registry.image("web", tag)
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        site.start()
        site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)
        join = site.edgectl("token", "create", "--site", "s", "--uses", "3").stdout
        for name in NODES:
            stage.join(name, join)
        site.until(
            "three devices are ready",
            lambda: [row["state"] for row in site.rows("get", "nodes")] == ["ready"] * 3,
        )
        scenario = Scenario(site, registry, stage)
        scenario.ec("deploy", scenario.manifest("1"))
        before = os.environ.get("EDGE_HOME")
        yield scenario
        os.environ.pop("EDGE_HOME", None)
        if before is not None:
            os.environ["EDGE_HOME"] = before


def test_commands_report_that_no_rollout_is_in_progress(scenario):
    assert scenario.status()["phase"] == "idle"
    assert "no rollout in progress" in scenario.ec("rollout", "status", "web").stdout
    for word in ("pause", "resume", "promote", "abort"):
        done = scenario.ec("rollout", word, "web", code=1)
        assert f"cannot {word} revision 1 of web: no rollout" in done.stderr
    assert "revision 1 deployed" in scenario.ec("rollout", "watch", "web").stderr


def test_an_unknown_name_is_not_found(scenario):
    for words in (("status",), ("watch",), ("pause",), ("undo",), ("history",)):
        scenario.ec("rollout", *words, "nope", code=3)


def test_undo_of_the_first_revision_suggests_delete(scenario):
    done = scenario.ec("rollout", "undo", "web", code=1)
    assert "is its first revision; `edgectl delete web`" in done.stderr


def test_undo_creates_a_revision_with_the_old_content(scenario):
    scenario.ec("deploy", scenario.manifest("2"))
    done = scenario.ec("rollout", "undo", "web")
    assert "web: rolling back from revision 2 to 1" in done.stderr
    assert "~ image: web:2 (" in done.stderr
    assert set(scenario.versions().values()) == {3}
    assert scenario.rows("diff", scenario.manifest("1"))["parts"] == []


def test_history_lists_all_revisions(scenario):
    """The table shows the newest first, JSON the oldest first."""
    rows = scenario.rows("rollout", "history", "web")
    assert [(row["version"], row["is_newest"]) for row in rows] == [
        (1, False),
        (2, False),
        (3, True),
    ]
    lines = scenario.ec("rollout", "history", "web").stdout.splitlines()
    assert lines[1].startswith("3 ")
    assert lines[1].endswith("newest")


def test_undo_to_a_given_revision(scenario):
    assert "no such revision" in scenario.ec("rollout", "undo", "web", "--to", "9", code=3).stderr
    assert scenario.rows("rollout", "undo", "web", "--to", "2") == {"name": "web", "version": 4}
    assert set(scenario.versions().values()) == {4}


def test_new_operator_verifies_old_revisions_by_the_parent_chain(scenario):
    other = hubs.Site(
        folder=scenario.site.folder / "other",
        port=scenario.site.port,
        broker_port=scenario.site.broker_port,
    )
    root = scenario.rows("fleet", "show")["root"]
    words = ("--fleet", "shop", "--hub", scenario.site.url, "--root", root)
    other.edgectl("context", "add", "shop", *words)
    command = other.edgectl("key", "make", "--name", "anna", "--no-passphrase").stdout
    scenario.ec(*command.split()[1:])
    other.edgectl("rollout", "undo", "web", "--to", "1")
    assert set(scenario.versions().values()) == {5}


def test_status_shows_waves_and_devices(scenario):
    scenario.sign(6)
    scenario.until("n1 runs it", lambda status: status["units"][0]["version"] == 6)
    status = scenario.status()
    assert (status["phase"], status["wave"], status["waves"]) == ("rolling", 1, 2)
    assert [unit["wave"] for unit in status["units"]] == [1, 2, 2]
    text = scenario.ec("rollout", "status", "web").stdout
    assert text.startswith("web: revision 6 (canary, replacing 5) rolling out, wave 1")
    assert "wave 1 of 2: 0 of 1 verified, 1 updating" in text
    assert "on n1: healthy, in bake time" in text


def test_pause_and_resume(scenario):
    done = scenario.ec("rollout", "pause", "web")
    assert "revision 6 will reach no more devices" in done.stderr
    scenario.until("it is paused", lambda found: found["phase"] == "paused")
    assert "paused by an operator" in scenario.ec("rollout", "status", "web").stdout
    assert "it is paused" in scenario.ec("rollout", "pause", "web", code=1).stderr
    word = scenario.rows("rollout", "resume", "web")
    assert word == {"name": "web", "version": 2, "target": 6, "action": "resume", "wave": 0}
    scenario.until("it resumes", lambda found: found["phase"] == "rolling")
    assert "it is not paused" in scenario.ec("rollout", "resume", "web", code=1).stderr


def test_interrupting_watch_does_not_cancel_the_rollout(scenario):
    watching = scenario.watching()
    watching.send_signal(signal.SIGINT)
    _, output = watching.communicate(timeout=hubs.PATIENCE)
    assert watching.returncode == 130
    assert "`edgectl rollout watch web`" in output
    assert scenario.status()["phase"] == "rolling"


def test_a_promote_opens_the_next_wave(scenario):
    """No health proof is needed."""
    scenario.ec("rollout", "promote", "web")
    scenario.until("its last wave has already started", lambda found: found["wave"] == 2)
    assert (
        "its last wave has already started"
        in scenario.ec("rollout", "promote", "web", code=1).stderr
    )
    with ThreadPoolExecutor(max_workers=1) as pool:
        watching = pool.submit(scenario.ec, "rollout", "watch", "web", "-o", "json")
        scenario.mood(proved)
        lines = watching.result().stdout.splitlines()
    assert json.loads(lines[-1])["phase"] == "done"
    assert set(scenario.versions().values()) == {6}
    assert "its rollout is done" in scenario.ec("rollout", "abort", "web", code=1).stderr


def test_failure_shows_its_reason_and_log_and_rolls_back(scenario):
    slot = next(u["slot"] for u in scenario.status()["units"] if u["node"] == "n1")
    scenario.stage.puppets["n1"].failures = (
        scenario.stage.puppets["n1"].failed(slot, 7, "code 1", LOG),
    )
    scenario.sign(7)
    done = scenario.ec("rollout", "watch", "web", code=6)
    assert "on n1" in done.stderr
    assert "    no such table: users" in done.stderr
    assert "rolled back to revision 6" in done.stderr
    assert set(scenario.versions().values()) == {6}
    assert "failed and was rolled back" in scenario.ec("rollout", "pause", "web", code=1).stderr


def test_an_undo_goes_through_the_waves(scenario):
    done = scenario.ec("rollout", "undo", "web", "-o", "wide")
    assert "web: rolling back from revision 7 to 6" in done.stderr
    assert "warning: revision 6" not in done.stderr
    assert "= unchanged w.1" in done.stderr
    assert "web: revision 8 deployed" in done.stderr
    assert set(scenario.versions().values()) == {8}


def test_abort_rolls_back_all_devices(scenario):
    scenario.mood(fake_devices.always_healthy)
    scenario.sign(9)
    scenario.until("n1 runs it", lambda found: found["units"][0]["version"] == 9)
    done = scenario.ec("rollout", "abort", "web")
    assert "roll back to revision 8" in done.stderr
    done = scenario.ec("rollout", "watch", "web", code=6)
    assert "aborted" in done.stderr
    assert set(scenario.versions().values()) == {8}
    assert "was aborted" in scenario.ec("rollout", "resume", "web", code=1).stderr


def test_watch_exits_with_8_when_superseded(scenario):
    scenario.sign(10)
    watching = scenario.watching()
    scenario.until("n1 runs it", lambda found: found["units"][0]["version"] == 10)
    scenario.sign(11)
    _, output = watching.communicate(timeout=hubs.PATIENCE)
    assert watching.returncode == 8
    assert "revision 11 was deployed" in output


def test_maintenance_window_is_shown_and_can_be_ended(scenario):
    assert "moon" in scenario.ec("maintenance", "moon", "2h", code=3).stderr
    (quiet,) = scenario.rows("maintenance", "s", "2h")
    assert quiet["site"] == "s"
    assert "site s: maintenance until" in scenario.ec("get", "nodes").stderr
    assert "no site is in maintenance" in scenario.ec("maintenance", "s", "--end").stdout
    assert scenario.rows("alerts") == []


def test_support_bundle_redacts_values_and_lists_omissions(scenario):
    scenario.sign("hunter2")
    path = scenario.site.folder / "support.tar.gz"
    write = ("bundle", "support", "--file", str(path), "--node", "n9")
    shown = scenario.ec(*write).stdout
    with tarfile.open(path) as archive:
        files = {
            each.name.partition("/")[2]: archive.extractfile(each).read().decode()
            for each in archive
        }
    assert files["CONTENTS.txt"].strip() == shown.strip()
    assert "is missing" not in shown
    assert "without n9: cannot find a device" in shown
    assert '"N": "[removed]"' in files["deployments.json"]
    assert {row["name"] for row in json.loads(files["nodes.json"])} == set(NODES)
    assert "hunter2" not in "".join(files.values())
    assert "it already exists" in scenario.ec(*write, code=1).stderr


def test_history_and_undo_name_the_revisions_that_were_rolled_back(scenario):
    lines = scenario.ec("rollout", "history", "web").stdout.splitlines()
    assert {line.split()[0] for line in lines if "rolled back" in line} == {"7", "9"}
    done = scenario.ec("rollout", "undo", "web", "--to", "9", "--timeout", "1ms", code=None)
    assert "warning: revision 9" in done.stderr
