"""Drains, moves, promotions and backups against a real hub in this process.

The devices only send reports, and answer remote calls from a table.
"""

import itertools
import time
from collections import deque
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from edge import sealing
from edge.ctl import main
from edge.ctl.commands import node as node_commands
from edge.ctl.deploy import reattach, watch
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.home import contexts, keys
from edge.ctl.output.exits import CommandExit
from edge.ctl.remote import call_client
from edge.documents import schemas
from edge.model import Volume, VolumeStatus
from edge.model.replication import REPLICATION_FEATURE, DataStatus, Replicate
from edge.placement import data_moves
from edge.placement.left_behind import LeftBehindVolume
from tests.support import blob_hub, builders, offline_hub

pytestmark = pytest.mark.slow
DEVICES = {name: builders.Device(name) for name in ("n1", "n2", "n3")}
DB = "shop/db.1"
DATA = (Volume(source="data", target="/data"),)
LISTED = {"deployment": "shop", "volume": "data"}
COPY = {**LISTED, "is_copy": True, "age": 7200.0}


def db(name="db", **changes):
    return builders.workload(name, **{"volumes": DATA, "failover": "none", **changes})


def data_status(move="", **changes):
    return DataStatus(**{"slots": (DB,), "role": "primary", "move": move, **changes})


class FakeCall:
    """A remote call with a fixed response."""

    def __init__(self, response):
        self.chunks, self.sent = deque([b"", response]), b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def take(self):
        return self.chunks.popleft() if self.chunks else None

    def read_all(self, *_):
        return b"".join(self.chunks)

    def send(self, content):
        self.sent += content

    send_eof = wait_for_end = __exit__


class Site:
    """Runs edgectl, and acts for the devices. Replicas start on n1, and n3 is not approved."""

    def __init__(self, hub, capture):
        self.hub, self.capture, self.sequence = hub, capture, itertools.count(1)
        self.steps = deque()
        """Actions to take while a command waits, one for each poll."""
        self.listed, self.calls, self.archive = {}, [], blob_hub.layer(b"rows")

    @property
    def ledger(self):
        return self.hub.writer.state.ledger

    @property
    def revision(self):
        return self.ledger.deployments["shop"]

    def settings(self, name="n1"):
        return self.ledger.nodes[DEVICES[name].id]

    def run(self, line):
        self.capture.readouterr()
        code = main.run(lambda: main.cli.main(line.split(), "edgectl", standalone_mode=False))
        self.out, err = self.capture.readouterr()
        self.err = err.decode()
        print(self.err)  # noqa: T201 - for a failing test
        return code

    def report(self, name, *slots, data=(), is_old=False, term=1, **more):
        async def deliver():
            offline_hub.report(self.hub.writer, DEVICES[name], next(self.sequence), **fields)
            await self.hub.writer.run_scheduler()

        features = [] if is_old else [REPLICATION_FEATURE]
        has_volume = slots and any(each.volumes for each in self.revision.workloads)
        fields = {
            "schemas": schemas.encode_capabilities(schemas.newest_schema(), "0.3.0", features),
            "replicas": tuple(builders.status(s, self.revision.version, term=term) for s in slots),
            "volumes": (VolumeStatus(**LISTED, slot=slots[0]),) if has_volume else (),
            "data": tuple(data),
            **more,
        }
        self.hub.run(deliver())

    def deploy(self, *workloads, **changes):
        assert not self.hub.submit(builders.deployment("shop", workloads=workloads, **changes))
        slots = (f"shop/{e.name}{'@n1' if e.every else '.1'}" for e in workloads)
        self.report("n1", *slots)
        assert self.run("node approve n2") == 0
        self.report("n2")
        self.report("n3")

    def script_move(self):
        def source(move, *slots, **more):
            status = data_status(move, target="n2", **more)
            return lambda: self.report("n1", *slots, data=[status])

        self.steps += [
            source("copying", DB),
            source("handed-over", hand_to="n2", term=1),
            lambda: self.report("n2", DB, data=[data_status("starting")], term=2),
            lambda: self.report("n2", DB, term=2),
            lambda: self.report("n1"),
        ]

    def fail_move(self, request):
        self.report("n1", DB, data=[data_status("failed", problem="disk full", request=request)])

    def open_call(self, _fleet, node, name, body):
        listing = msgspec.json.encode({"volumes": self.listed.get(node, [])})
        call = FakeCall({"volumes": listing, "volume-backup": self.archive}.get(name, b"done\n"))
        self.calls += [] if name == "volumes" else [(node, name, body, call)]
        return call


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setenv("EDGE_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "hub").mkdir()
    with blob_hub.blob_hub(tmp_path / "hub", *DEVICES.values()) as hub:
        monkeypatch.setattr(time, "time", hub.clock)
        anchor, url = offline_hub.root_fingerprint(), f"https://127.0.0.1:{hub.port}"
        folder = contexts.create_context("test", contexts.Context(builders.FLEET, anchor, url))
        contexts.use("test")
        with open_fleet() as fleet:
            fleet.record_in_trust_store(builders.signed(hub.writer.state.ledger.trust))
        seeds = sealing.to_text(builders.OPERATOR.seed + builders.seed("open operator"))
        key = keys.generate("operator", "operator", None)
        keys.write(
            folder / "operator.key", replace(key, public=builders.OPERATOR.public, body=seeds)
        )
        made, slept = Site(hub, capsysbinary), []

        def sleep(seconds):
            slept.append(seconds if made.steps else 5 * seconds)
            if made.steps:
                made.steps.popleft()()

        clock = SimpleNamespace(monotonic=lambda: sum(slept), sleep=sleep, time=hub.clock)
        monkeypatch.setattr(watch, "time", clock)
        monkeypatch.setattr(node_commands, "time", clock)
        monkeypatch.setattr(call_client, "open_call", made.open_call)
        assert not hub.submit(builders.node(DEVICES["n1"]))
        made.report("n1")
        yield made


def test_a_drain_waits_until_the_data_has_moved(site):
    site.deploy(db(failover="available"))
    site.script_move()
    assert site.run("node drain n1 --wait") == 0
    assert not site.steps
    assert "warning" not in site.err
    assert site.settings().labels == {data_moves.DRAIN_MOVE_DATA_LABEL: data_moves.MOVE_ALL}
    for command in ("drain n1 --leave-data", "cordon n1", "uncordon n1"):
        assert site.run("node drain n1") == site.run(f"node {command}") == 0
        assert data_moves.DRAIN_MOVE_DATA_LABEL not in site.settings().labels


def report_only_the_volume(site):
    site.report("n1", volumes=(VolumeStatus(**LISTED, slot=DB),))


def test_a_drain_allows_for_a_late_list_of_volumes(site):
    site.deploy(db())
    site.script_move()
    site.steps.insert(-1, lambda: report_only_the_volume(site))
    assert site.run("node drain n1 --wait") == 0
    assert "warning" not in site.err


def test_a_drain_fails_if_the_replica_leaves_without_its_data(site):
    site.deploy(db(failover="available"))
    site.steps += [lambda: site.report("n2", DB, term=2), lambda: report_only_the_volume(site)]
    assert site.run("node drain n1 --wait") == 6
    assert site.run("node drain n1 --wait") == 6
    assert site.run("node drain n1 --wait --leave-data") == 0
    assert site.run("node drain n1 --wait") == 6
    assert site.run("node uncordon n1") == site.run("node drain n1 --wait") == 0
    assert "shop/data@n1" in site.err


def test_a_repeated_drain_fails_if_the_replica_returns_to_its_data(site):
    site.deploy(db(failover="available"))
    site.steps += [lambda: site.report("n2", DB, term=2), lambda: report_only_the_volume(site)]
    assert site.run("node drain n1 --wait") == 6
    site.steps.append(lambda: site.report("n2", data=[data_status("", hand_to="n1", term=2)]))
    assert site.run("node drain n1 --wait") == 6
    assert site.hub.writer.state.slot_owners[DB].node == "n1"


def test_a_drain_follows_the_move_of_a_replica_whose_replacement_is_starting(site):
    site.deploy(db(failover="available"))
    assert site.run("node drain n1 --leave-data") == 0
    site.report("n1", DB)
    site.steps.append(lambda: site.fail_move(3))
    assert site.run("node drain n1 --wait") == 6
    assert "disk full" in site.err


def test_a_second_drain_signs_again_only_after_a_failure(site):
    site.deploy(db())
    assert site.run("node drain n1") == site.run("node drain n1") == 0
    assert site.settings().version == 2
    site.fail_move(2)
    site.steps += [lambda: None, lambda: site.fail_move(3)]
    assert site.run("node drain n1 --wait") == 6
    assert (site.settings().version, len(site.steps)) == (3, 0)
    assert "disk full" in site.err


def test_a_drain_beside_an_older_device_names_it(site):
    site.deploy(db(failover="available"))
    site.report("n3", is_old=True)
    assert site.run("node drain n1") == 0
    assert [*site.settings().labels.values()] == [data_moves.MOVE_WITHOUT_FAILOVER]
    assert "n3" in site.err


def test_an_older_device_keeps_its_replica(site):
    site.deploy(db())
    site.report("n1", DB, is_old=True)
    assert site.run("node drain n1 --wait") == 6
    assert not site.settings().labels
    assert site.run("move shop --to n2") == 1


@pytest.mark.parametrize(
    ("workloads", "hint"),
    [
        ([db(volumes=(Volume(source="/srv/db", target="/data"),))], "/srv/db"),
        ([db(), db("agent", every="*")], "shop/agent@n1"),
    ],
)
def test_data_that_is_tied_to_a_device_stays(site, workloads, hint):
    site.deploy(*workloads)
    assert (site.run("move shop/db --to n2"), hint in site.err) == (1, True)
    site.steps.append(lambda: site.report("n1", DB))
    assert (site.run("node drain n1 --wait"), hint in site.err) == (6, True)
    assert site.revision.version == 1


def test_data_goes_only_to_an_approved_active_device(site):
    site.deploy(db())
    assert site.run("node cordon n2") == 0
    assert site.run("move shop --to n2") == site.run("move shop --to n3") == 1
    assert site.run("node drain n1 --wait") == 6
    assert "edgectl node approve n3" in site.err
    assert site.revision.version == 1


def test_a_move_signs_a_request_and_can_be_retried(site):
    site.deploy(db())
    site.steps.append(lambda: site.fail_move(2))
    assert site.run("move shop/db --to n2") == 6
    site.script_move()
    assert site.run("move shop/db --to n2") == 0
    assert (site.revision.version, len(site.steps)) == (3, 0)
    assert data_moves.move_request(site.revision.workloads[0], DB) == ("n2", 1)


def test_a_running_move_is_awaited_and_not_replaced(site):
    site.deploy(db())
    assert site.run("node approve n3") == 0
    site.report("n1", DB, data=[data_status("copying", target="n2")])
    assert site.run("move shop --to n2 --timeout 3s") == 7
    assert site.run("move shop --to n3") == 1
    assert site.revision.version == 1


def test_a_move_changes_nothing_if_it_is_needless_or_unclear(site):
    site.deploy(db(), db("report"))
    codes = {"shop/db --to n1": 0, "shop --to n2": 2, "x --to n2": 3, "shop/db --to n9": 3}
    codes["shop/db --to n2"] = 1  # the other service would lose its volume
    assert {words: site.run(f"move {words}") for words in codes} == codes
    assert site.revision.version == 1


def test_a_together_group_moves_as_a_whole(site):
    site.deploy(db(), db("web", volumes=()), together=True)
    assert site.run("move shop/web --to n2 --timeout 1s") == 7
    assert all(map(data_moves.has_move_request, site.revision.workloads))


def test_a_move_sends_the_secrets_to_its_target(site, tmp_path):
    (tmp_path / "value").write_text("x")
    site.hub.submit(builders.deployment("shop", workloads=(db(secrets={"pw": "/pw"}, takers=0),)))
    assert site.run("secret set shop/pw --from-file value") == 0
    site.report("n1", DB)
    site.report("n2")
    assert site.run("node approve n2") == 0
    assert DEVICES["n2"].id not in site.ledger.secrets["shop/pw"]
    assert site.run("move shop --to n2 --timeout 1s") == 7
    assert DEVICES["n2"].id in site.ledger.secrets["shop/pw"]


def test_a_replica_without_data_is_reassigned_at_once(site, monkeypatch):
    def deployed(fleet, *_, **__):
        site.report("n1")
        return fleet.hub.status("shop")[0]

    site.deploy(db(volumes=()))
    monkeypatch.setattr(watch, "wait_until_deployed", deployed)
    assert site.run("move shop --to n2") == 0
    assert not data_moves.has_move_request(site.revision.workloads[0])


@pytest.mark.parametrize(("failover", "revision"), [("none", 2), ("available", 1)])
def test_promote_signs_a_revision_only_without_failover(site, failover, revision):
    site.deploy(db(failover=failover, replicate=Replicate()))
    site.listed["n2"] = [COPY]
    assert (site.run("volumes promote shop/data@n2"), site.calls) == (1, [])
    assert "2 h" in site.err
    site.steps += [lambda: site.report("n1"), lambda: site.report("n2", DB, term=2)]
    assert site.run("volumes promote shop/data@n2 --yes") == 0
    assert [call[:2] for call in site.calls] == [("n2", "volume-promote")]
    assert (site.revision.version, len(site.steps)) == (revision, 0)


def test_a_complete_copy_of_unknown_age_can_be_promoted(site):
    """The source of a move has such a copy, which is the only one if the target is lost."""
    site.deploy(db())
    site.listed["n2"] = [{**COPY, "age": None}]
    site.steps += [lambda: site.report("n1"), lambda: site.report("n2", DB, term=2)]
    assert site.run("volumes promote shop/data@n2 --yes") == 0


def test_a_copy_known_to_be_damaged_is_refused_before_the_prompt(site):
    site.deploy(db(replicate=Replicate()))
    site.listed["n2"] = [{**COPY, "is_damaged": True}]
    assert (site.run("volumes promote shop/data@n2"), site.calls) == (1, [])
    assert "--allow-damaged" in site.err
    assert site.run("volumes promote shop/data@n2 --yes --allow-damaged --timeout 1s") == 7
    assert [call[2].allow_damaged for call in site.calls] == [True]


@pytest.mark.parametrize(
    ("listed", "own_sync", "is_named"),
    [
        ([COPY], 7, True),
        ([COPY], 9, False),
        ([{**COPY, "is_damaged": True}], 9, True),
        ([], 0, True),
    ],
    ids=["older", "newer", "damaged", "missing"],
)
def test_promote_names_a_better_copy_before_it_asks(site, listed, own_sync, is_named):
    site.deploy(db(failover="available", replicate=Replicate(copies=2)))
    site.listed["n2"] = listed
    site.report("n2", data=[data_status(role="copy", sync=own_sync)] if listed else [])
    site.report("n3", data=[data_status(role="copy", sync=8)])
    assert site.run("volumes promote shop/data@n2") != 0
    assert ("volumes promote shop/data@n3" in site.err, site.calls) == (is_named, [])


def test_drain_names_the_data_of_a_stopped_workload(site):
    site.deploy(db())
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=(db(replicas=0),)))
    assert site.run("node drain n1") == 0
    assert "shop/data" in site.err


def test_promote_starts_empty_only_on_request(site):
    site.deploy(db(replicate=Replicate()))
    site.listed["n2"] = [{**COPY, "age": None, "is_incomplete": True}]
    assert site.run("volumes promote shop/data@n2 --yes") == 3
    assert site.run("volumes promote shop/typo@n2 --yes --empty") == 3
    assert site.run("volumes promote shop/data@n2 --yes --empty --timeout 1s") == 7
    assert [call[2].allow_empty for call in site.calls] == [True]


def test_backup_reads_the_original_and_restore_sends_it_back(site, tmp_path):
    site.deploy(db())
    site.listed = {"n1": [LISTED], "n2": [COPY]}
    assert (site.run("volumes backup shop/data -"), site.out) == (0, site.archive)
    assert site.run("volumes backup shop/data b.tar") == 0
    whole, site.archive = site.archive, site.archive[:1024]
    assert site.run("volumes backup shop/data b.tar") == 1
    assert (tmp_path / "b.tar").read_bytes() == whole
    assert site.run("volumes restore b.tar shop/data --merge") == 0
    _, name, body, call = site.calls[-1]
    assert (name, body.merge, call.sent) == ("volume-restore", True, whole)
    assert {call[0] for call in site.calls} == {"n1"}


def test_replicated_data_is_restored_only_where_the_workload_uses_it(site, tmp_path):
    site.deploy(db(replicate=Replicate()))
    site.report("n1", DB, data=[data_status()])
    (tmp_path / "b.tar").write_bytes(site.archive)
    assert site.run("volumes restore b.tar shop/data@n2") == 1
    assert "volume-restore" not in [call[1] for call in site.calls]
    assert site.run("volumes restore b.tar shop/data@n1") == 0


def test_data_is_not_restored_while_a_copy_would_be_used_instead(site, tmp_path):
    site.deploy(db(replicate=Replicate()))
    site.report("n3", data=[data_status(role="copy")])
    (tmp_path / "b.tar").write_bytes(site.archive)
    assert (site.run("volumes restore b.tar shop/data@n2"), site.calls) == (1, [])
    assert "edgectl volumes remove shop/data@n3" in site.err


def test_a_diverged_volume_is_not_promoted(site):
    site.deploy(db(replicate=Replicate()))
    site.listed["n2"] = [{**LISTED, "volume": "data-diverged-1"}]
    assert (site.run("volumes promote shop/data-diverged-1@n2 --yes"), site.calls) == (1, [])


def test_a_replicated_workload_is_not_reattached(site):
    site.deploy(db(replicate=Replicate()))
    left = LeftBehindVolume(volume=VolumeStatus(**LISTED), node="n2", slot=DB, runs_on="n1")
    with open_fleet(None) as fleet:
        fleet.fetch("deployment/")
        with pytest.raises(CommandExit, match="replicated"):
            reattach.prepare_volume_reattach(fleet, left)


def test_a_copy_can_be_removed_but_not_read(site):
    site.deploy(db())
    site.report("n2", data=[data_status(role="copy")])
    site.listed["n2"] = [COPY]
    assert site.run("cp volume/shop/data@n2:/file .") == 1
    assert site.run("volumes backup shop/data@n2 b.tar") == 1
    assert site.run("volumes remove shop/data@n2 --yes") == 0
    assert [call[:2] for call in site.calls] == [("n2", "volume-remove")]
