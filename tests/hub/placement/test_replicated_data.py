"""Placement and advice follow a replicated volume's name through edits and outages."""

import pytest

from edge import placement
from edge.model import Volume
from edge.rollout.shapes import Rollout, Wave
from tests.hub.replicated_site import DB, PROMOTE, REDIS, WEB, Site, replicated
from tests.support import builders

OTHER = (Volume(source="other", target="/data"),)
ROLLING = Rollout(strategy="rolling", waves=(Wave(share=10_000),))


def test_an_undone_rename_goes_to_the_original_and_not_to_outdated_data():
    site = Site()
    site.deploy(replicated("redis"))
    site.has("n1", "copy", slot=REDIS, hold="outdated")
    site.has("n3", "primary", slot=REDIS, generation=2)
    site.deploy(replicated())
    assert site.where(DB) == ["n3"]


def test_a_redeploy_under_an_earlier_name_goes_to_the_current_original():
    site = Site(failover="available")
    site.deploy(replicated("redis", failover="available"))
    site.lose("n1")
    site.take_over(REDIS, "n3")
    site.has("n3", "primary", slot=REDIS, generation=2)
    site.delete()
    site.deploy(replicated(failover="available"))
    assert site.where(DB) == ["n3"]


def test_a_former_original_that_missed_the_takeover_is_not_used():
    site = Site(failover="available")
    site.take_over(DB, "n3")
    site.has("n3", "primary", generation=2)
    site.delete()
    site.lose("n3")
    site.deploy(replicated(failover="available"))
    assert site.where(DB) == []
    assert "outdated" in site.row(DB).reason


@pytest.mark.parametrize("rollout", [{}, {"fallback": 1, "rollout": ROLLING}])
def test_a_rename_during_an_outage_does_not_block_the_failover(rollout):
    site = Site(failover="available")
    site.lose("n1")
    site.deploy(replicated("redis", failover="available"), **rollout)
    site.claims["n3"] = (builders.status(DB, 1, term=2),)
    site.has("n3", "primary", generation=2)
    assert "n3" in site.where(DB)
    assert site.where(REDIS) == []
    site.revoke("n1")
    assert "n3" not in site.where(DB)
    assert site.where(REDIS) == ["n3"]


@pytest.mark.parametrize("name", ["db", "redis"])
def test_without_failover_a_redeploy_waits_and_advises_promotion(name):
    site = Site()
    site.lose("n1")
    site.delete()
    site.deploy(replicated(name))
    (waiting,) = site.state.placement.unplaced
    for text in (placement.explain(waiting), site.row(waiting.slot).reason):
        assert text.count(PROMOTE + "n3") == 1
        assert "--leave-data" not in text


def test_a_renamed_workload_goes_to_the_copy_when_its_device_is_replaced():
    site = Site()
    site.lose("n1")
    site.deploy(replicated("redis"))
    site.replace("n1")
    assert (site.row(REDIS).node, site.row(REDIS).term) == ("n3", 2)
    assert [each.advice for each in site.findings("replicas")] == [PROMOTE + "n3"]


@pytest.mark.parametrize("name", ["db", "redis"])
@pytest.mark.parametrize("standby_role", ["copy", "none"])
def test_a_replacement_device_cannot_start_empty(name, standby_role):
    site = Site()
    site.has("n3", standby_role)
    site.lose("n1", "n2", "n3")
    site.deploy(replicated(name))
    site.replace("n1")
    row = site.row(f"notes/{name}.1")
    assert not row.node or row.term > 1


def test_a_new_volume_name_is_new_data():
    site = Site()
    site.lose("n1")
    site.deploy(replicated("redis", volumes=OTHER))
    site.revoke("n1")
    assert site.row(REDIS).term == 1


def test_another_site_starts_with_its_own_data():
    site = Site()
    site.node("n2", site="annex")
    site.deploy(replicated(every="site"))
    row = site.row("notes/db~annex")
    assert (row.node, row.term) == ("n2", 1)


@pytest.mark.parametrize("rollout", [{}, {"fallback": 1, "rollout": ROLLING}])
def test_together_gathers_the_group_at_the_original(rollout):
    site = Site(builders.workload("web"))
    assert site.where(WEB) == ["n2"]
    site.deploy(replicated(), builders.workload("web"), together=True, **rollout)
    assert site.where(DB) == site.where(WEB) == ["n1"]
    site.deploy(replicated(), builders.workload("web"))
    assert site.where(DB) == ["n1"]


@pytest.mark.parametrize("offline", [(), ("n1",), ("n2",)])
def test_joined_originals_wait_only_for_an_offline_device(offline):
    second = replicated("redis", volumes=OTHER)
    site = Site(second)
    site.has("n2", "primary", "other", REDIS)
    site.lose(*offline)
    site.deploy(replicated(), second, together=True)
    assert site.where(DB) == ["n1"]
    assert site.where(REDIS) == (["n2"] if offline else ["n1"])


def test_a_revoked_device_is_named_and_doctor_advises_promotion():
    site = Site()
    lost = site.devices["n1"].id
    site.revoke("n1")
    site.waits("n3", f"{lost} is lost, and the copy lacks 9s; to start from it: {PROMOTE}n3")
    assert site.row(DB).reason.startswith("n1 is lost, and the copy lacks 9s")
    assert [each.advice for each in site.findings("replicas")] == [PROMOTE + "n3"]


def test_advice_to_start_empty_names_an_offline_copy():
    site = Site()
    site.lose("n1", "n3")
    site.replace("n1")
    site.waits("n1", f"to start without its data: {PROMOTE}n1 --empty")
    assert "n3" in site.row(DB).reason


def test_a_replica_with_outdated_data_names_the_newer_device():
    site = Site()
    site.lose("n3")
    site.has("n3", "primary", generation=2)
    site.has("n1", "copy", hold="outdated", newer_on="n3")
    site.waits("n1", "")
    (finding,) = site.findings("replicas")
    assert finding.advice == PROMOTE + "n1"
    for text in (finding.text, site.alerts()["workload-down"].text):
        assert "n3" in text.partition(PROMOTE)[2]


def test_a_newer_copy_is_advised_instead_of_a_restored_original():
    site = Site()
    site.has("n1", "copy", hold="outdated", newer_on="n3", sync=99)
    site.waits("n1", f"its data is outdated; to start from it: {PROMOTE}n1")
    assert [each.advice for each in site.findings("replicas")] == [PROMOTE + "n3"]


def test_outdated_data_beside_a_healthy_original_is_no_problem():
    site = Site(failover="available")
    site.take_over(DB, "n3")
    site.has("n3", "primary", generation=2)
    site.has("n1", "copy", hold="outdated", newer_on="n3")
    assert site.findings("volumes") == site.left_behind() == []


def test_a_stray_volume_of_a_replicated_workload_is_never_reattached():
    site = Site()
    site.stored["n2"] = site.stored["n1"]
    site.settle()
    (finding,) = site.findings("volumes")
    assert "reattach" not in f"{finding} {site.alerts()['data-left-behind']}"


def test_a_vanished_volume_raises_an_alert_at_once():
    site = Site()
    site.has("n1", "none", hold="vanished")
    alert = site.alerts()["volume-vanished"]
    assert (alert.subject, alert.delay, alert.advice) == ("notes/data@n1", 0, PROMOTE + "n3")
    assert [each.level for each in site.findings("volumes")] == ["problem"]
    site.has("n1", "copy")
    assert "volume-vanished" not in site.alerts()
