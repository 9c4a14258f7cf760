"""Drains, moves, promotions and backups against a real hub in this process.

The devices only send reports, and answer remote calls from a table.
"""

import pytest

from edge.model import Volume, VolumeStatus, control_labels
from edge.model.replication import Replicate
from edge.placement.left_behind import LeftBehindVolume
from edge.tools.ctl.deploy import reattach
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit
from edge.tools.ctl.waiting import watch
from tests.support import builders, scripted_site
from tests.support.scripted_site import COPY, DB, DEVICES, LISTED, data_status, db

site = scripted_site.site
pytestmark = pytest.mark.slow


def test_a_drain_waits_until_the_data_has_moved(site):
    site.deploy(db(failover="available"))
    site.script_move()
    assert site.run("node drain n1 --wait") == 0
    assert not site.steps
    assert "warning" not in site.err
    assert site.settings().labels == {control_labels.DRAIN_MOVE_DATA_LABEL: control_labels.MOVE_ALL}
    for command in ("drain n1 --leave-data", "cordon n1", "uncordon n1"):
        assert site.run("node drain n1") == site.run(f"node {command}") == 0
        assert control_labels.DRAIN_MOVE_DATA_LABEL not in site.settings().labels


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
    assert control_labels.move_request(site.revision.workloads[0], DB) == ("n2", 1)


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
    assert all(map(control_labels.has_move_request, site.revision.workloads))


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
    site.deploy(db(volumes=()))
    wait = watch.wait_for_revision

    def start_and_wait(*arguments):
        site.report("n1")
        site.report("n2", DB, term=2)
        return wait(*arguments)

    monkeypatch.setattr(watch, "wait_for_revision", start_and_wait)
    assert site.run("move shop --to n2") == 0
    assert not control_labels.has_move_request(site.revision.workloads[0])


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


def test_folder_of_a_device_needs_a_full_path_a_device_and_a_new_release(site, monkeypatch):
    site.deploy(db())
    site.listed = {"n1": [LISTED]}
    assert site.run("volumes restore --from-device srv shop/data@n1") == 2
    assert site.run("volumes restore --from-device /srv shop/data") == 2
    assert site.run("volumes restore --from-device /srv shop/data@n1") == 0
    _, name, body, call = site.calls[-1]
    assert (name, body.folder, call.sent) == ("volume-import", "/srv", b"")

    def refuse(*_):
        raise CommandExit(1, "n1: cannot volume-import: this device's edge-node is too old")

    monkeypatch.setattr(type(call), "read_all", refuse)
    assert site.run("volumes restore --from-device /srv shop/data@n1") == 1
    assert "edgectl upgrade" in site.err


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
        fleet.snapshot.documents("deployment/")
        with pytest.raises(CommandExit, match="replicated"):
            reattach.prepare_volume_reattach(fleet, left, leaves_data=True)


def test_an_older_device_can_remove_a_copy_but_not_read_it(site):
    site.deploy(db())
    site.report("n2", data=[data_status(role="copy")], schemas=("11", "feature/replication"))
    site.listed["n2"] = [COPY]
    assert site.run("cp volume/shop/data@n2:/file .") == 1
    assert site.run("volumes backup shop/data@n2 b.tar") == 1
    assert site.run("volumes remove shop/data@n2 --yes") == 0
    assert [call[:2] for call in site.calls] == [("n2", "volume-remove")]


@pytest.fixture
def without_long_polls(monkeypatch):
    """Make a wait for a revision take one of the site's steps each second."""
    status = HubClient.status
    monkeypatch.setattr(HubClient, "status", lambda hub, name, *_: (status(hub, name)[0], ""))


@pytest.mark.usefixtures("without_long_polls")
def test_scale_has_its_timeout_for_the_removal_and_again_for_the_start(site, monkeypatch):
    monkeypatch.setattr(watch, "wait_for_receipt", lambda *arguments: arguments[-1])
    site.deploy(db(volumes=(), replicas=2))
    site.report("n1", DB, "shop/db.2")
    idle = [lambda: None] * 3
    site.steps += [*idle, lambda: site.report("n1"), *idle, lambda: site.report("n1", DB)]
    assert site.run("scale shop 1 --yes --timeout 6s") == 0
    assert not site.steps


@pytest.mark.usefixtures("without_long_polls")
@pytest.mark.parametrize(("node", "term", "code"), [("n2", 2, 0), ("n1", 1, 6)])
def test_reattach_succeeds_only_on_the_device_with_the_volume(site, monkeypatch, node, term, code):
    def confirm(*_, **__):
        if node == "n1":
            assert site.run("node cordon n2") == 0

    monkeypatch.setattr(terminal, "confirm_or_abort", confirm)
    site.deploy(db())
    site.listed["n2"] = [LISTED]
    site.report("n2", volumes=(VolumeStatus(**LISTED, slot=DB),))
    site.steps += [lambda: site.report("n1"), lambda: site.report(node, DB, term=term)]
    assert site.run("volumes reattach shop/data@n2 --leave-data") == code


def test_listings_warn_while_the_hub_lacks_the_broker(site):
    for problem in ("timed out", ""):
        site.hub.writer.state.broker_problem = problem
        for command in ("ps", "get nodes", "get deployments"):
            assert site.run(command) == 0
            assert site.err.count("stale") == bool(problem)
