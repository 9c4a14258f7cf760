"""A site's rollout from an offline bundle."""

import functools

import pytest

from edge import envelope
from edge.bundles import layout, reader
from edge.bundles.layout import BundleError
from edge.errors import StoreError
from edge.rollout.shapes import Wave, Window
from node.bundles import documents
from node.desired.decide import FailoverDecision
from node.desired.observed import ObservedState
from tests.support import builders as a
from tests.support import bundle_site, virtual_time
from tests.support.bundle_site import DEVICES, Site, export, revision

UPDATED, UNTOUCHED, ROLLED_BACK = [1, 2], [1], [1, 2, 1]


def in_virtual_time(test):
    @functools.wraps(test)
    def run(*arguments, **keywords):
        virtual_time.run(test(*arguments, **keywords))

    return run


async def imported(tmp_path, newest=None, *, broken=(), off=()) -> Site:
    """Return a site whose n3 has just imported a bundle."""
    site = Site(tmp_path, broken)
    await site.run(1)
    for name in off:
        site.kill(name)
    site.nodes["n3"].import_bundle(export(tmp_path / "drive", newest or revision()))
    return site


def histories(site):
    return list(site.history.values())


@pytest.mark.parametrize("loss", [0.0, 0.2])
@in_virtual_time
async def test_waves_open_in_order_and_the_site_then_falls_silent(tmp_path, loss):
    site = await imported(tmp_path)
    site.loss, holder = loss, site.nodes["n3"]
    while not site.nodes["n1"].agent.rollouts.bake.has_passed("web/web@n1", 2):
        assert histories(site)[1:] == [UNTOUCHED, UNTOUCHED]
        assert holder.has_copy
        await site.run(1)
    await site.run(90)
    assert histories(site) == [UPDATED] * 3
    assert (holder.states, holder.has_copy) == (["updated"] * 3, False)
    assert len(list((holder.settings.run / "bundle-reports").iterdir())) == 3
    assert not any(each.agent.intake.refusals for each in site.nodes.values())
    sent = site.sent
    await site.run(300)
    assert site.sent == sent


@in_virtual_time
async def test_bad_revision_stops_at_the_first_wave(tmp_path):
    site = await imported(tmp_path, broken=[("n1", 2)])
    await site.run(60)
    assert histories(site) == [ROLLED_BACK, UNTOUCHED, UNTOUCHED]
    assert (site.nodes["n3"].states, site.nodes["n3"].has_copy) == (["failed"] * 3, False)


@pytest.mark.parametrize(("policy", "first"), [("rollback", ROLLED_BACK), ("pause", UPDATED)])
@in_virtual_time
async def test_late_failure_rolls_the_first_wave_back_for_good(tmp_path, policy, first):
    site = await imported(tmp_path, revision(on_failure=policy), broken=[("n3", 2)], off=["n2"])
    await site.run(60)
    assert histories(site) == [first, UNTOUCHED, ROLLED_BACK]
    site.kill("n3")
    site.kill("n1")
    site.boot("n1")  # alone, so only its disk knows of the failure
    await site.run(60)
    assert site.history["n1"] == first


@in_virtual_time
async def test_device_that_was_off_is_updated_from_the_copy(tmp_path):
    site = await imported(tmp_path, off=["n2"])
    await site.run(60)
    site.kill("n3")
    holder = site.boot("n3")
    await site.run(20)
    assert (holder.states, holder.has_copy) == (["updated", "offline", "updated"], True)
    site.boot("n2")
    await site.run(60)
    assert (holder.states, holder.has_copy) == (["updated"] * 3, False)


@in_virtual_time
async def test_returning_first_wave_device_does_not_begin_a_failed_revision(tmp_path):
    newest = revision(waves=(Wave(nodes=("n1", "n2")), Wave(share=10_000)), order="start-first")
    site = await imported(tmp_path, newest, broken=[("n1", 2)], off=["n2"])
    await site.run(60)
    site.boot("n2")
    await site.run(60)
    assert histories(site) == [ROLLED_BACK, UNTOUCHED, UNTOUCHED]


@in_virtual_time
async def test_copy_is_kept_until_standby_devices_have_their_images(tmp_path):
    site = await imported(tmp_path)
    await site.run(1)
    standby = site.nodes["n2"].agent
    standby.receive(envelope.bundle([a.signed(a.deployment("db", workloads=(a.workload(),)))]))
    standby.site_decision = FailoverDecision(standby={"db/web.1": 2})
    await site.run(60)
    assert (site.nodes["n3"].states, site.nodes["n3"].has_copy) == (["updated"] * 3, True)
    standby.observed = ObservedState(images=frozenset(e.image_id for e in a.image().platforms))
    await site.run(10)
    assert not site.nodes["n3"].has_copy


@in_virtual_time
async def test_crash_loop_is_a_failure_even_while_the_container_is_up(tmp_path):
    site = await imported(tmp_path, a.deployment("web", 2, workloads=(bundle_site.WORKLOAD,)))
    await site.run(30)
    rollouts = site.nodes["n1"].agent.rollouts
    rollouts.record_crash_loop("web/web@n1", 2, "ended with exit code 1", "")
    site.changed()
    await site.run(10)
    assert site.nodes["n3"].states == ["failed", "updated", "updated"]
    rollouts.crash_loops.reported.clear()  # after a stable run
    site.changed()
    await site.run(10)
    assert site.nodes["n3"].states == ["updated"] * 3


@in_virtual_time
async def test_window_holds(tmp_path):
    site = await imported(tmp_path, revision(window=Window(opens="0 0 29 2 *", lasts=60.0)))
    await site.run(60)
    assert (histories(site), site.nodes["n3"].states) == ([UNTOUCHED] * 3, ["waiting"] * 3)


@in_virtual_time
async def test_disruption_budget_holds(tmp_path):
    site = await imported(tmp_path, revision(order="stop-first"))
    site.has_budget = False
    await site.run(60)
    assert histories(site) == [UNTOUCHED] * 3
    site.has_budget = True
    await site.run(60)
    assert histories(site) == [UPDATED] * 3


@in_virtual_time
async def test_last_device_to_get_a_permit_finishes(tmp_path):
    """No neighbour's result arrives afterwards to make it recompute its desired state."""
    site = await imported(tmp_path, revision(order="stop-first"), off=["n2"])
    await site.run(90)
    assert site.nodes["n3"].states == ["updated", "offline", "updated"]


@in_virtual_time
async def test_everything_is_removed_when_the_hub_is_back(tmp_path):
    site = await imported(tmp_path, off=["n2"])
    await site.run(60)
    for name, node in site.nodes.items():
        node.agent.receive(envelope.bundle([bundle_site.assignment(name, 2, ahead=False, seq=9)]))
    site.changed()
    await site.run(10)
    assert not any(each.gossip or each.staging.folder.exists() for each in site.nodes.values())
    assert histories(site) == [UPDATED, UNTOUCHED, UPDATED]


@in_virtual_time
async def test_old_bundle_is_refused_by_the_importer_and_by_a_neighbour(tmp_path):
    site = Site(tmp_path)
    newer = bundle_site.assignment("n2", 1, ahead=False, seq=9)
    site.nodes["n2"].agent.receive(envelope.bundle([newer]))
    bundle = export(tmp_path / "drive", revision())
    with pytest.raises(BundleError, match="older"):
        site.nodes["n2"].import_bundle(bundle)
    site.nodes["n3"].import_bundle(bundle)
    await site.run(60)
    assert site.nodes["n3"].states == ["updated", "refused", "updated"]
    assert site.history["n2"] == UNTOUCHED


@pytest.mark.parametrize("fault", ["changed", "cut short", "unplugged"])
@in_virtual_time
async def test_damaged_bundle_leaves_the_earlier_import_in_place(tmp_path, fault):
    site = await imported(tmp_path, off=["n2"])
    await site.run(40)
    holder = site.nodes["n3"]
    before = sorted(holder.staging.folder.rglob("*"))
    bundle = export(tmp_path / "drive", revision(3))
    path = bundle.folder / layout.device_file(DEVICES["n2"].id)
    content = path.read_bytes()
    path.write_bytes(content[::-1] if fault == "changed" else content[:100])
    if fault == "unplugged":
        path.unlink()
    with pytest.raises(BundleError):
        holder.import_bundle(bundle)
    await site.run(20)
    assert sorted(holder.staging.folder.rglob("*")) == before
    assert histories(site) == [UPDATED, UNTOUCHED, UPDATED]


def test_deletion_is_not_counted_as_a_refusal(tmp_path):
    agent = bundle_site.open_agent("n1", tmp_path)
    last = a.assignment(DEVICES["n1"], 2, replicas=(), ahead=True)
    documents.apply_documents(
        [envelope.bundle([a.signed(e)]) for e in (a.tombstone(), last)], agent
    )
    assert not agent.assigned
    assert not agent.intake.refusals


def test_bundle_of_another_fleet_is_refused(tmp_path):
    export(tmp_path / "drive", revision(), fleet="other")
    with pytest.raises(BundleError):
        reader.find_bundle(tmp_path / "drive", a.FLEET, "home")


@in_virtual_time
async def test_full_disk_is_reported_and_the_update_resumes(tmp_path, monkeypatch):
    def fail(*_):
        raise StoreError("no space left on device")

    site = await imported(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(site.nodes["n2"].agent.device.store, "save_documents", fail)
        await site.run(40)
        assert site.nodes["n3"].states == ["updated", "disk-full", "updated"]
        assert site.history["n2"] == UNTOUCHED
    await site.run(40)
    assert site.nodes["n3"].states == ["updated"] * 3


@in_virtual_time
async def test_without_room_only_the_documents_are_copied(tmp_path):
    site = Site(tmp_path)
    holder = site.nodes["n3"]
    holder.import_bundle(export(tmp_path / "drive", revision()), has_room=False)
    assert {each.suffix for each in holder.staging.folder.glob("*/*")} == {".box"}
    await site.run(60)
    assert holder.states == ["updated"] * 3
