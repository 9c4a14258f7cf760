"""Other devices' health reports about a revision."""

import pytest

from edge.rollout.shapes import Wave
from edge.trust import evidence
from node.rollout import health_reports
from node.rollout.health_reports import PeerHealthReports
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")
STAGED = {"web": a.deployment(version=2, rollout=a.rollout(), fallback=1)}
GOOD = a.report(N1, replicas=(a.status("web/web.1", 2, proved=True),))
BAD = a.report(N1, 2, failures=(a.model.Failure(slot="web/web.1", deployment="web", version=2),))


def test_passed_result_is_recorded_once():
    proofs = PeerHealthReports()
    assert proofs.add_reports([GOOD], STAGED)
    assert not proofs.add_reports([GOOD], STAGED)
    assert [each.node for each in proofs.results_for_revision("web", 2)] == ["n1"]
    assert not proofs.any_device_reported_failure("web", 2)


def test_older_report_does_not_undo_a_failure():
    """The hub can replay any report."""
    proofs = PeerHealthReports()
    assert proofs.add_reports([GOOD, BAD], STAGED)
    assert not proofs.add_reports([GOOD], STAGED)
    assert proofs.any_device_reported_failure("web", 2)


def test_healthy_without_passing_bake_time_is_no_proof():
    healthy = a.report(N1, replicas=(a.status("web/web.1", 2),))
    assert not PeerHealthReports().add_reports([healthy], STAGED)


def test_only_the_newest_revision_is_tracked():
    proofs = PeerHealthReports()
    proofs.add_reports([GOOD], STAGED)
    proofs.add_reports([], {"web": a.deployment(version=3, rollout=a.rollout(), fallback=2)})
    assert not proofs.results
    assert not proofs.add_reports([GOOD], {"web": a.deployment(version=2)})


def test_memory_is_bounded():
    proofs = PeerHealthReports()
    many = [a.report(a.Device(f"n{each}"), replicas=GOOD.replicas) for each in range(60)]
    assert proofs.add_reports(many, STAGED)
    assert len(proofs.results_for_revision("web", 2)) == health_reports.MAX_TRACKED_DEVICES
    names = [f"d{each}" for each in range(100)]
    deployments = {name: a.deployment(name, 2, rollout=a.rollout(), fallback=1) for name in names}
    slots = tuple(a.status(f"{name}/{name}.1", 2, proved=True) for name in names)
    assert proofs.add_reports([a.report(N2, replicas=slots)], deployments)
    assert len(proofs.results) == health_reports.MAX_TRACKED_DEPLOYMENTS


@pytest.mark.parametrize(
    ("site", "status", "canaries", "opens"),
    [
        ("a", {}, ("n1",), True),
        ("b", {}, ("n1",), False),
        ("", {}, ("n1",), False),
        ("a", {"term": 1}, ("n1",), False),
        ("a", {"proved": False}, ("n1",), False),
        ("a", {}, ("n1", "n4", "n5"), False),
    ],
)
def test_moved_canary_opens_only_wave_two_from_its_own_site(site, status, canaries, opens):
    rollout = a.rollout(waves=(Wave(nodes=canaries), Wave(nodes=("n3",)), Wave(share=10_000)))
    staged = {"web": a.deployment(version=2, rollout=rollout, fallback=1)}
    moved = a.status("web/web.1", 2, **{"proved": True, "term": 2, **status})
    proofs = PeerHealthReports()
    for canary in canaries:  # the hub chooses which enrolment records it sends
        sites = {canary: "a", "n2": site}
        proofs.add_reports([a.report(N2, replicas=(moved,))], staged, sites=sites)
    results = proofs.results_for_revision("web", 2)
    assert evidence.is_enough("web", rollout, 1, results) == opens
    assert not evidence.is_enough("web", rollout, 2, results)
