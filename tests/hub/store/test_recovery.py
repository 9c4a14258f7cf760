from hypothesis import given
from hypothesis import strategies as st

from edge.documents import kinds
from edge.model import Held
from edge.names import NodeName, Slot
from hub.fleet.document_cache import DocumentCache
from hub.placement.inputs import ReplicaOwner
from hub.store import recovery
from hub.store.recovery import (
    DEVICES_ASKED_PER_DOCUMENT,
    RECOVERY_SETTLE_SECONDS,
    REQUEST_TIMEOUT,
    UNRESPONSIVE_DEVICE_BACKOFF,
    LostDocumentTracker,
)
from tests.support import builders
from tests.support.builders import NOW, Device, place, signed
from tests.support.fleets import cache_of

DEVICES = tuple(Device(f"n{n}") for n in range(1, 6))
N1, N2 = DEVICES[:2]
WEB = signed(builders.deployment(version=3))


def held_entry(stream: str = "deployment/web", version: int = 4, digest: str = "") -> Held:
    return Held(stream=stream, version=version, digest=digest or builders.INDEX)


def tracker_after(
    *held: Held, by: Device = N1, cache: DocumentCache | None = None
) -> LostDocumentTracker:
    """Return a tracker that has checked one report."""
    tracker = LostDocumentTracker()
    tracker.request_missing_documents(cache or DocumentCache(), builders.report(by, held=held), NOW)
    return tracker


def test_requests_documents_that_only_the_device_has() -> None:
    tracker = tracker_after(held_entry(), held_entry("trust", 2))
    assert tracker.is_recovering
    assert tracker.requested_document_names(N1.id) == ("trust", "deployment/web")
    assert tracker.requested_document_names(N2.id) == ()


def test_requests_only_newer_versions() -> None:
    for version in (1, 3):
        assert not tracker_after(held_entry(version=version), cache=cache_of(WEB)).is_recovering
    assert tracker_after(held_entry(version=4), cache=cache_of(WEB)).is_recovering


def test_hub_documents_are_compared_by_sequence_number() -> None:
    cache = cache_of(signed(builders.beacon(7)))
    assert not tracker_after(held_entry("beacon", 7), cache=cache).is_recovering
    assert tracker_after(held_entry("beacon", 8), cache=cache).is_recovering


def test_ignores_kinds_that_are_not_stored() -> None:
    assert not tracker_after(held_entry("report/d-1"), held_entry("nonsense")).is_recovering


def test_asks_at_most_three_devices_per_stream() -> None:
    tracker = LostDocumentTracker()
    for each in DEVICES:
        tracker.request_missing_documents(
            DocumentCache(), builders.report(each, held=(held_entry(),)), NOW
        )
    assert (
        sum(bool(tracker.requested_document_names(each.id)) for each in DEVICES)
        == DEVICES_ASKED_PER_DOCUMENT
    )


def test_asks_the_device_with_the_newest_version() -> None:
    tracker = tracker_after(held_entry(version=4))
    tracker.request_missing_documents(
        DocumentCache(), builders.report(N2, held=(held_entry(version=5),)), NOW
    )
    tracker.request_missing_documents(
        DocumentCache(), builders.report(N1, 2, held=(held_entry(version=4),)), NOW
    )
    assert (tracker.requested_document_names(N1.id), tracker.requested_document_names(N2.id)) == (
        (),
        ("deployment/web",),
    )


def test_pause_ends_after_the_quiet_period() -> None:
    """By whatever way; the next device may hold what this one did not."""
    tracker = tracker_after(held_entry(version=3))
    tracker.expire_requests(cache_of(WEB), (N1.id,), NOW)
    assert tracker.requests == {}
    assert (tracker.is_recovering, tracker.summary) == (
        True,
        "any other lost documents",
    )
    tracker.expire_requests(cache_of(WEB), (N1.id,), NOW + RECOVERY_SETTLE_SECONDS)
    assert (tracker.is_recovering, tracker.summary) == (False, "")
    assert tracker.distrusted == {}


def test_refused_document_is_not_requested_again() -> None:
    tracker = tracker_after(held_entry(version=4))
    tracker.record_returned_documents(DocumentCache(), N1.id, {"deployment/web": 3})
    assert tracker.requests  # an older revision came first
    tracker.record_returned_documents(DocumentCache(), N1.id, {"deployment/web": 4})
    assert tracker.requests == {}
    assert not tracker.request_missing_documents(
        DocumentCache(), builders.report(N1, 2, held=(held_entry(),)), NOW
    )
    assert tracker.request_missing_documents(
        DocumentCache(), builders.report(N1, 3, held=(held_entry(version=5),)), NOW
    )


def test_device_that_returns_nothing_is_distrusted_for_a_while() -> None:
    tracker = tracker_after(held_entry())
    ended = tracker.expire_requests(DocumentCache(), (N1.id, N2.id), NOW + REQUEST_TIMEOUT)
    assert (ended.streams, ended.distrusted) == (("deployment/web",), (N1.id,))
    report = builders.report(N1, 2, held=(held_entry(version=9),))
    assert not tracker.request_missing_documents(DocumentCache(), report, NOW + REQUEST_TIMEOUT)
    assert tracker.request_missing_documents(
        DocumentCache(), report, NOW + REQUEST_TIMEOUT + UNRESPONSIVE_DEVICE_BACKOFF
    )


def test_offline_device_is_not_distrusted() -> None:
    tracker = tracker_after(held_entry())
    assert tracker.expire_requests(DocumentCache(), (), NOW + REQUEST_TIMEOUT).distrusted == ()
    assert tracker.request_missing_documents(
        DocumentCache(), builders.report(N1, 2, held=(held_entry(),)), NOW + REQUEST_TIMEOUT
    )


def test_returning_documents_extends_the_deadline() -> None:
    tracker = tracker_after(held_entry(), held_entry("trust", 2))
    tracker.extend_deadline(N1.id, NOW + 50)
    assert tracker.expire_requests(DocumentCache(), (N1.id,), NOW + REQUEST_TIMEOUT).streams == ()
    assert tracker.is_recovering


def test_encodes_a_request() -> None:
    assert (
        recovery.encode_document_request(("trust", "beacon")) == b'{"streams":["trust","beacon"]}'
    )
    assert recovery.encode_document_request(()) == b""
    assert recovery.encode_document_request((), 12) == b'{"streams":[],"behind":12}'


def test_recovered_assignments_give_the_slot_owners() -> None:
    slots = (place("web/web.1", term=4), place("web/web@n1"), place("web/web.2"))
    first = builders.assignment(N1, replicas=slots)
    second = builders.assignment(N2, replicas=(place("web/web.1", term=5),))
    known = {Slot("web/web.2"): ReplicaOwner(node=NodeName("n3"), term=1)}
    assert recovery.recovered_owners([first, second], known) == {
        "web/web.1": ReplicaOwner(node=NodeName("n2"), term=5)
    }


KINDS = st.sampled_from([*kinds.STORED_KINDS, "report", "x"])
HELD = st.builds(
    held_entry, st.builds("{}/{}".format, KINDS, st.integers(1, 3)) | KINDS, st.integers(1, 4)
)
REPORTS = st.tuples(st.sampled_from(DEVICES), st.lists(HELD, max_size=6))


@given(st.lists(REPORTS, max_size=12))
def test_requests_are_ordered_bounded_and_expire(
    reports: list[tuple[Device, list[Held]]],
) -> None:
    tracker = LostDocumentTracker()
    for device, held in reports:
        tracker.request_missing_documents(
            DocumentCache(), builders.report(device, held=tuple(held)), NOW
        )
    for device in DEVICES:
        asked = tracker.requested_document_names(device.id)
        assert list(asked) == kinds.in_verification_order(asked)
    assert all(
        1 <= len(each.devices) <= DEVICES_ASKED_PER_DOCUMENT for each in tracker.requests.values()
    )
    tracker.expire_requests(DocumentCache(), [each.id for each in DEVICES], NOW + REQUEST_TIMEOUT)
    assert not tracker.is_recovering


@given(st.lists(REPORTS, min_size=1, max_size=12))
def test_lying_devices_pause_the_hub_at_most_once_an_hour_each(
    reports: list[tuple[Device, list[Held]]],
) -> None:
    tracker = LostDocumentTracker()
    ids = [each.id for each in DEVICES]
    paused = 0.0
    for step in range(int(UNRESPONSIVE_DEVICE_BACKOFF / REQUEST_TIMEOUT)):
        now = NOW + step * REQUEST_TIMEOUT
        for device, held in reports:
            newer = tuple(held_entry(each.stream, each.version + step) for each in held)
            tracker.request_missing_documents(
                DocumentCache(), builders.report(device, held=newer), now
            )
        paused += REQUEST_TIMEOUT * tracker.is_recovering
        tracker.expire_requests(DocumentCache(), ids, now + REQUEST_TIMEOUT)
    # At worst, each of the five devices is asked and distrusted in a separate minute.
    assert paused <= REQUEST_TIMEOUT * len(DEVICES)


def test_device_whose_document_a_new_leader_replaced_is_not_distrusted() -> None:
    cache = cache_of(signed(builders.beacon(2, term=3)))
    tracker = tracker_after(held_entry("beacon", 8), cache=cache)
    tracker.record_returned_documents(cache, N1.id, {"beacon": 2})
    assert (
        tracker.expire_requests(cache, [N1.id], NOW + REQUEST_TIMEOUT) == recovery.ExpiredRequests()
    )


def test_another_device_is_asked_for_key_lists_that_a_new_device_cannot_prove() -> None:
    """A device that joined after a rotation of the root key does not have the rotation."""
    cache = cache_of(signed(builders.trusted()))
    held = (held_entry("trust", 5), held_entry())
    tracker = tracker_after(*held, cache=cache)
    tracker.record_returned_documents(cache, N1.id, {"trust": 5, "deployment/web": 4})
    assert not tracker.request_missing_documents(cache, builders.report(N1, held=held), NOW)
    tracker.request_missing_documents(cache, builders.report(N2, held=held), NOW)
    assert tracker.requested_document_names(N2.id) == ("trust",)
    cache = cache_of(signed(builders.trusted()), signed(builders.trusted(5)))
    tracker.record_returned_documents(cache, N2.id, {"trust": 5})
    tracker.request_missing_documents(cache, builders.report(N2, held=held), NOW)
    assert tracker.requested_document_names(N2.id) == ("deployment/web",)
