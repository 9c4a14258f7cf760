"""A device's view of its site, in reports and in its local status."""

from msgspec.structs import replace

from edge.names import Slot
from netmesh.view import MeshView, Peer
from node.failover import claims
from node.failover.claims import OwnershipClaim
from node.failover.models import FailoverOutcome
from node.failover.owners import ReplicaOwner
from node.failover.reporting import site_view
from node.lease.protocol import Lease

SLOT = Slot("web/web.1")


def view(**changes: object) -> MeshView:
    """Return a site with one other device in it."""
    given = {"device": "d-2", "name": "n2", "state": "alive", "heartbeat": b"b", **changes}
    return MeshView(at=100.0, peers={"d-2": Peer(**given)})


def test_report_forwards_heartbeats_only_for_peers_without_the_hub() -> None:
    (cut,) = site_view.build_neighbour_report(view())
    (linked,) = site_view.build_neighbour_report(view(has_hub=True))
    assert (cut.beat, linked.beat) == ("Yg", "")


def test_report_lists_at_most_100_neighbours_with_unhealthy_ones_first():
    (peer,) = view(has_hub=True).peers.values()
    peers = {f"d-{n:03}": replace(peer, device=f"d-{n:03}") for n in range(150)}
    peers["d-149"] = replace(peers["d-149"], state="dead")
    reported = site_view.build_neighbour_report(replace(view(), peers=peers))
    assert len(reported) == 100
    assert (reported[-1].device, reported[-1].state) == ("d-149", "dead")


def test_reason_is_truncated_and_omitted_for_live_peers() -> None:
    (dead,) = site_view.build_neighbour_report(view(state="dead", reason="x" * 1000))
    (alive,) = site_view.build_neighbour_report(view(reason="was silent"))
    assert len(dead.reason) == site_view.MAX_REASON_LENGTH
    assert not alive.reason


def test_peer_times_are_seconds_ago_or_none() -> None:
    (seen_peer,) = site_view.peer_status_rows(view(heard_at=98.0, since=90.0), 100.0)
    (never,) = site_view.peer_status_rows(view(), 100.0)
    assert (seen_peer["heard"], seen_peer["for"]) == (2.0, 10.0)
    assert (never["heard"], never["for"]) == (None, None)


def test_slot_row_has_owner_wait_reason_and_lease_time() -> None:
    lease = Lease(slot=SLOT, term=3, until=108.0)
    outcome = FailoverOutcome(owned={SLOT: 3}, waits={SLOT: "no room"}, leases={SLOT: lease})
    owners = {SLOT: ReplicaOwner(device="d-1", term=3)}
    (shown,) = site_view.replica_status_rows(owners, outcome, {"d-1": "n1"}, view(), 100.0)
    assert shown == {
        "slot": SLOT,
        "holder": "n1",
        "mine": True,
        "term": 3,
        "waits": "no room",
        "homeless": "",
        "lease_left": 8.0,
    }


def test_unknown_owner_is_shown_by_id() -> None:
    owners = {SLOT: ReplicaOwner(device="d-9", term=1)}
    (shown,) = site_view.replica_status_rows(owners, FailoverOutcome(), {}, view(), 100.0)
    assert (shown["holder"], shown["mine"]) == ("d-9", False)
    assert shown["lease_left"] is None


def test_slot_row_shows_the_term_that_the_owner_claims() -> None:
    claim = OwnershipClaim(slot=SLOT, device="d-2", term=3, version=1, state="running")
    owners = {SLOT: ReplicaOwner(device="d-2", term=6)}
    seen = replace(view(), gossip={"d-2": {SLOT: claims.encode(claim)}})
    (shown,) = site_view.replica_status_rows(owners, FailoverOutcome(), {}, seen, 100.0)
    assert shown["term"] == 3
    (shown,) = site_view.replica_status_rows(owners, FailoverOutcome(), {}, view(), 100.0)
    assert shown["term"] == 6


def test_report_has_a_path_only_for_indirectly_reached_peers() -> None:
    states = [("alive", "peer"), ("alive", "direct"), ("dead", "peer"), ("alive", "")]
    reported = [site_view.build_neighbour_report(view(state=s, path=p))[0].path for s, p in states]
    assert reported == ["peer", "", "", ""]


def test_indirect_route_is_reported_only_once_stable() -> None:
    """On a lossy network routes change every second."""
    reporter = site_view.IndirectPeerReportTimer(interval=15.0)
    flapping = [view(path="peer" if n % 2 else "direct") for n in range(100)]
    assert not any(reporter.is_due(each, float(n)) for n, each in enumerate(flapping))
    steady = view(path="peer")
    assert not reporter.is_due(steady, 150.0)
    assert reporter.is_due(steady, 160.0)
    assert not reporter.is_due(steady, 300.0)
    assert not reporter.is_due(view(path="direct"), 301.0)
    assert reporter.is_due(view(path="direct"), 361.0)


def test_end_of_a_reported_suspicion_is_reported() -> None:
    """Otherwise the hub would show a partition for minutes."""
    reporter = site_view.IndirectPeerReportTimer(interval=15.0)
    suspected, well = view(state="suspect"), view(state="alive")
    assert not reporter.is_due(suspected, 0.0)
    assert not reporter.is_due(well, 1.0)
    for now, is_due in ((2.0, True), (4.0, False), (18.0, True)):
        reporter.record_report(site_view.build_neighbour_report(suspected))
        assert not reporter.is_due(suspected, now)
        assert reporter.is_due(well, now + 1.0) is is_due
    assert not reporter.is_due(well, 99.0)
