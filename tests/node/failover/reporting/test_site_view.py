"""How a device sees its site, in a report and in its own status."""

from msgspec.structs import replace

from edge.names import Slot
from netmesh.view import MeshView, Peer
from node.failover import claims
from node.failover.claims import Claim
from node.failover.models import FailoverOutcome
from node.failover.owners import SlotOwner
from node.failover.reporting import site_view
from node.lease.protocol import Lease

SLOT = Slot("web/web.1")


def view(**changes: object) -> MeshView:
    """Return a site with one other device in it."""
    given = {"device": "d-2", "name": "n2", "state": "alive", "heartbeat": b"b", **changes}
    return MeshView(at=100.0, peers={"d-2": Peer(**given)})


def test_a_report_brings_signs_of_life_of_those_cut_from_the_hub_only() -> None:
    """The others give their own."""
    (cut,) = site_view.report_neighbours(view())
    (linked,) = site_view.report_neighbours(view(has_hub=True))
    assert (cut.beat, linked.beat) == ("Yg", "")


def test_a_report_has_room_for_a_hundred_neighbours_and_first_for_those_in_trouble():
    """On a larger site the hub hears of itself that the others are well."""
    (peer,) = view(has_hub=True).peers.values()
    peers = {f"d-{n:03}": replace(peer, device=f"d-{n:03}") for n in range(150)}
    peers["d-149"] = replace(peers["d-149"], state="dead")
    told = site_view.report_neighbours(replace(view(), peers=peers))
    assert len(told) == 100
    assert (told[-1].device, told[-1].state) == ("d-149", "dead")


def test_a_reason_in_a_report_is_short_and_only_of_what_is_wrong() -> None:
    """A liar's megabyte ends here."""
    (dead,) = site_view.report_neighbours(view(state="dead", reason="x" * 1000))
    (alive,) = site_view.report_neighbours(view(reason="was silent"))
    assert len(dead.reason) == site_view.REASON_MAX
    assert not alive.reason


def test_times_are_seconds_ago_and_none_for_never() -> None:
    """People do not know CLOCK_BOOTTIME."""
    (heard,) = site_view.peer_rows(view(heard_at=98.0, since=90.0), 100.0)
    (never,) = site_view.peer_rows(view(), 100.0)
    assert (heard["heard"], heard["for"]) == (2.0, 10.0)
    assert (never["heard"], never["for"]) == (None, None)


def test_a_slot_tells_its_holder_by_name_and_what_it_waits_for() -> None:
    """With the seconds that are left of its lease."""
    lease = Lease(slot=SLOT, term=3, until=108.0)
    outcome = FailoverOutcome(owned={SLOT: 3}, waits={SLOT: "no room"}, leases={SLOT: lease})
    owners = {SLOT: SlotOwner(device="d-1", term=3)}
    (shown,) = site_view.slot_rows(owners, outcome, {"d-1": "n1"}, view(), 100.0)
    assert shown == {
        "slot": SLOT,
        "holder": "n1",
        "mine": True,
        "term": 3,
        "waits": "no room",
        "homeless": "",
        "lease_left": 8.0,
    }


def test_a_device_nobody_knows_is_told_by_its_id() -> None:
    """And what is not ours is not."""
    owners = {SLOT: SlotOwner(device="d-9", term=1)}
    (shown,) = site_view.slot_rows(owners, FailoverOutcome(), {}, view(), 100.0)
    assert (shown["holder"], shown["mine"]) == ("d-9", False)
    assert shown["lease_left"] is None


def test_the_term_of_a_neighbours_slot_is_the_one_it_says_itself() -> None:
    """Ours is higher where a claim did not prevail; it counts for the next takeover."""
    claim = Claim(slot=SLOT, device="d-2", term=3, version=1, state="running")
    owners = {SLOT: SlotOwner(device="d-2", term=6)}
    seen = replace(view(), gossip={"d-2": {SLOT: claims.encode(claim)}})
    (shown,) = site_view.slot_rows(owners, FailoverOutcome(), {}, seen, 100.0)
    assert shown["term"] == 3
    (shown,) = site_view.slot_rows(owners, FailoverOutcome(), {}, view(), 100.0)
    assert shown["term"] == 6


def test_a_report_says_who_is_reached_only_through_others() -> None:
    """Nothing of those that answer directly, or not at all."""
    states = [("alive", "peer"), ("alive", "direct"), ("dead", "peer"), ("alive", "")]
    told = [site_view.report_neighbours(view(state=s, path=p))[0].path for s, p in states]
    assert told == ["peer", "", "", ""]


def test_a_way_around_is_reported_when_it_stays() -> None:
    """Each report costs: a lossy network changes its ways every second."""
    detours = site_view.RouteReporter(interval=15.0)
    flapping = [view(path="peer" if n % 2 else "direct") for n in range(100)]
    assert not any(detours.is_due(each, float(n)) for n, each in enumerate(flapping))
    steady = view(path="peer")
    assert not detours.is_due(steady, 150.0)
    assert detours.is_due(steady, 160.0)
    assert not detours.is_due(steady, 300.0)
    assert not detours.is_due(view(path="direct"), 301.0)
    assert detours.is_due(view(path="direct"), 361.0)


def test_the_end_of_a_suspicion_is_reported_to_whoever_heard_of_it() -> None:
    """The hub would else think for minutes that a site is cut in two."""
    detours = site_view.RouteReporter(interval=15.0)
    suspected, well = view(state="suspect"), view(state="alive")
    assert not detours.is_due(suspected, 0.0)
    assert not detours.is_due(well, 1.0)
    for now, is_told in ((2.0, True), (4.0, False), (18.0, True)):
        detours.record_reported(site_view.report_neighbours(suspected))
        assert not detours.is_due(suspected, now)
        assert detours.is_due(well, now + 1.0) is is_told
    assert not detours.is_due(well, 99.0)
