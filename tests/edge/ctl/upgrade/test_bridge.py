"""The order and the results of `edgectl upgrade --bridge`, with scripted devices."""

from types import SimpleNamespace

import msgspec
import pytest

from edge import manifest
from edge.api.nodes import FactsRow, NodeRow
from edge.api.upgrades import UpgradeStatusRow
from edge.ctl.commands import upgrade_bridge
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.upgrade.older_releases import bridge, bridge_jobs
from edge.documents import schemas
from edge.documents.upgrades import ReleaseBlob
from edge.errors import Unreachable, WireError
from edge.rollout.shapes import Limit
from edge.upgrades.older_releases.bridge import OLD_SCHEMA, BridgeOrder
from edge.upgrades.releases import release_id
from node.upgrade.bridge import trial_record
from node.upgrade.messages import Record
from tests.support import builders as a

RELEASE = a.release(
    system="shop", blobs=(ReleaseBlob(name="root", digest="sha256:" + "a" * 64, size=1),)
)
ORDER = BridgeOrder(release=RELEASE, healthy_for=30, deadline=400, floor=7)


def output(*paths: str, log: str = "", **record: str) -> str:
    content = msgspec.json.encode(Record(**record)).decode() if record else ""
    return bridge_jobs.SEPARATOR.join(("\n".join(paths), content, log))


OLD, NEW = "/usr/lib/tutti/state", "/usr/lib/tutti/system.json"
COMMITTED = output(OLD, NEW, phase="committed", candidate=release_id(RELEASE))
ROLLED_BACK = output(OLD, phase="failed", reason="web is not healthy")


def node(name: str, architecture: str = "amd64", **fields) -> NodeRow:
    facts = FactsRow(architecture=architecture, memory=1, cpus=1)
    fields = {"site": name[0], "schema": OLD_SCHEMA, "state": "ready", **fields}
    return NodeRow(name=name, id=name, labels={}, facts=facts, **fields)


@pytest.fixture
def run(monkeypatch):
    """Return a function that bridges devices with these outputs, and gives what happened."""
    monkeypatch.setattr(bridge.Bridge, "_upload", lambda *_: None)

    def bridge_devices(outputs: dict[str, list[str]]) -> tuple[list[str], CommandExit | None]:
        steps, devices = [], [node(name) for name in outputs]

        def run_job(_self, name: str, workload: str) -> tuple[int, str]:
            text = outputs[name].pop(0) if workload == "status" else ""
            if workload == "install" or not outputs[name]:
                steps.append(f"{'install' if workload == 'install' else 'end'} {name}")
            if workload == "install" and name == "cut":
                raise Unreachable("the device is rebooting")
            return 0, text

        monkeypatch.setattr(bridge.Bridge, "_run_job", run_job)
        monkeypatch.setattr(bridge.Bridge, "_deploy", lambda *_: None)
        monkeypatch.setattr(bridge, "remove_jobs", lambda *_: steps.append("remove"))
        monkeypatch.setattr(bridge, "POLL_INTERVAL", 0)
        fleet = SimpleNamespace(
            ui=terminal, hub=SimpleNamespace(nodes=lambda: devices, replicas=lambda _: ())
        )
        try:
            bridge.Bridge(fleet=fleet, order=ORDER, files={}).run(devices, "x", Limit(count=9))
        except CommandExit as error:
            return steps, error
        return steps, None

    return bridge_devices


def test_one_image_goes_first_and_then_one_of_each_site(run):
    images = {name: [output(OLD), COMMITTED] for name in ("a2", "b1", "b2", "c1")}
    steps, error = run({"a1": [output()], **images})
    assert error is None
    assert ", ".join(steps) == (
        "end a1, install a2, end a2, install b1, install c1, end b1, end c1, "
        "install b2, end b2, remove"
    )


@pytest.mark.parametrize(
    ("last", "reason"),
    [
        (ROLLED_BACK, "web is not healthy"),
        (output(OLD, log="the disk is full\n"), "the disk is full"),
        (output(OLD, phase="trial"), "crashed"),
        (output(OLD), "restarted"),
        (output(OLD, NEW, phase="committed", candidate="other"), "earlier run"),
    ],
)
def test_first_failure_stops_the_bridge_and_gives_its_reason(run, last, reason):
    unfinished = [
        output(OLD, "/run/tutti-bridge", phase="trial"),
        "the job was interrupted",
        output(OLD, NEW, phase="trial", candidate=release_id(RELEASE)),
        output(OLD, NEW, phase="failed", candidate=release_id(RELEASE)),
    ]
    steps, error = run({"a1": [output(OLD), *unfinished, last], "b1": [output(OLD)]})
    assert steps == ["install a1", "end a1", "remove"]
    assert error.code == ExitCode.ROLLOUT_FAILED
    assert reason in str(error)


def test_second_run_waits_for_a_device_that_is_switching(run):
    steps, error = run({"a1": [output(OLD, "/run/tutti-bridge"), COMMITTED]})
    assert (steps, error) == (["end a1", "remove"], None)


def test_install_is_not_repeated_after_its_call_breaks(run):
    steps, error = run({"cut": [output(OLD), ROLLED_BACK]})
    assert (steps, error.code) == (["install cut", "end cut", "remove"], ExitCode.ROLLOUT_FAILED)


def test_broken_upload_resumes_with_the_parts_that_arrived(run, monkeypatch):
    def upload(_self, _node: str, present: set[str]) -> None:
        if "/mnt/part" not in present:
            raise Unreachable("the link is down")

    monkeypatch.setattr(bridge.Bridge, "_upload", upload)
    assert run({"a1": [output(OLD), output(OLD, "/mnt/part"), COMMITTED]})[1] is None


def test_devices_on_trial_come_first_and_unreachable_ones_are_named():
    def status(**fields) -> UpgradeStatusRow:
        return UpgradeStatusRow(system="shop", architecture="amd64", **fields)

    nodes = [
        node("a1"),
        node("b1", upgrade=status(state="verifying")),
        node("c1", upgrade=status(state="verifying", target=3)),
        node("d1", upgrade=status(state="unaffected")),
        node("e1", "arm64"),
        node("f1", reporting=False),
        node("g1", schema=1),
    ]
    selected, left_out = upgrade_bridge.select_devices(nodes, "amd64", ())
    assert [each.name for each in selected] == ["b1", "a1"]
    assert [each.split()[0] for each in left_out] == ["f1", "g1"]
    assert upgrade_bridge.select_devices(nodes, "amd64", ["a1", "e1"]) == (
        nodes[:1],
        ["e1 is not amd64"],
    )


def test_jobs_run_only_when_called_and_the_old_release_can_read_them():
    parsed = manifest.parse(bridge_jobs.render_manifest("bridge", ORDER, "a.example/b:1", {"shop"}))
    workloads = [each.template for each in parsed.workloads]
    assert all(each.run.called for each in workloads)
    assert max(schemas.required_schema(each)[0] for each in workloads) <= OLD_SCHEMA


def test_options_that_the_device_would_lose_are_found():
    status = bridge_jobs.parse_status(output(OLD, "/usr/sbin/sshd"))
    assert status.lost_options(ORDER) == ["ssh_key"]
    with pytest.raises(WireError):
        bridge_jobs.parse_status("")


def test_trial_has_the_signed_terms_and_the_old_daemons_health():
    status = {
        "hub": "connected",
        "replicas": [{"slot": "web/web.1", "version": 2, "healthy": True}],
        "site_view": {"peers": [{"state": "alive"}, {"state": "dead"}]},
    }
    record = trial_record(ORDER, status)
    assert (record.healthy_for, record.deadline, record.floor) == (30, 400, 7)
    assert (record.baseline.hub, record.baseline.neighbours) == ("direct", 1)
    assert record.baseline.replicas == {"web/web.1 revision 2": True}
