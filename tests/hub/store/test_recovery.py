from hypothesis import given
from hypothesis import strategies as st

from edge.documents import kinds
from edge.model import Held
from edge.names import NodeName, Slot
from hub.fleet.document_cache import DocumentCache
from hub.placement.assignments import SlotOwner
from hub.store import recovery
from hub.store.recovery import (
    DEVICES_PER_STREAM,
    DISTRUST_PERIOD,
    QUIET_PERIOD,
    REQUEST_TIMEOUT,
    RecoveryTracker,
)
from tests.support import builders
from tests.support.builders import NOW, Device, place, signed
from tests.support.fleets import shelf_of

DEVICES = tuple(Device(f"n{n}") for n in range(1, 6))
N1, N2 = DEVICES[:2]
WEB = signed(builders.deployment(version=3))


def lists(stream: str = "deployment/web", version: int = 4, digest: str = "") -> Held:
    """What a report says is held."""
    return Held(stream=stream, version=version, digest=digest or builders.INDEX)


def asking(*held: Held, by: Device = N1, shelf: DocumentCache | None = None) -> RecoveryTracker:
    """A hub that heard one report."""
    made = RecoveryTracker()
    made.check_report(shelf or DocumentCache(), builders.report(by, held=held), NOW)
    return made


def test_what_a_device_has_and_the_hub_has_not_was_lost() -> None:
    """The hub commits before it publishes: there is no other way."""
    made = asking(lists(), lists("trust", 2))
    assert made.is_active
    assert made.requested_streams(N1.id) == ("trust", "deployment/web")
    assert made.requested_streams(N2.id) == ()


def test_what_the_hub_has_as_new_is_not_asked_for() -> None:
    """Older copies are the device's affair, another content ends with the next."""
    for version in (1, 3):
        assert not asking(lists(version=version), shelf=shelf_of(WEB)).is_active
    assert asking(lists(version=4), shelf=shelf_of(WEB)).is_active


def test_numbers_of_the_hub_itself_are_compared_by_their_last() -> None:
    """A number that was used once must not be used again."""
    shelf = shelf_of(signed(builders.beacon(7)))
    assert not asking(lists("beacon", 7), shelf=shelf).is_active
    assert asking(lists("beacon", 8), shelf=shelf).is_active


def test_kinds_that_nobody_hands_in_are_not_asked_for() -> None:
    """A device may list what it likes."""
    assert not asking(lists("report/d-1"), lists("nonsense")).is_active


def test_three_are_asked_for_what_everybody_has() -> None:
    """Ten thousand devices hold the trust document."""
    made = RecoveryTracker()
    for each in DEVICES:
        made.check_report(DocumentCache(), builders.report(each, held=(lists(),)), NOW)
    assert sum(bool(made.requested_streams(each.id)) for each in DEVICES) == DEVICES_PER_STREAM


def test_the_newest_is_asked_of_who_has_it() -> None:
    """The older one would not help."""
    made = asking(lists(version=4))
    made.check_report(DocumentCache(), builders.report(N2, held=(lists(version=5),)), NOW)
    made.check_report(DocumentCache(), builders.report(N1, 2, held=(lists(version=4),)), NOW)
    assert (made.requested_streams(N1.id), made.requested_streams(N2.id)) == (
        (),
        ("deployment/web",),
    )


def test_the_pause_ends_a_moment_after_it_came() -> None:
    """By whatever way; the next device may hold what this one did not."""
    made = asking(lists(version=3))
    made.expire(shelf_of(WEB), (N1.id,), NOW)
    assert made.requests == {}
    assert (made.is_active, made.summary) == (True, "documents that more devices may hold")
    made.expire(shelf_of(WEB), (N1.id,), NOW + QUIET_PERIOD)
    assert (made.is_active, made.summary) == (False, "")
    assert made.distrusted == {}


def test_what_was_handed_in_and_refused_is_not_asked_for_again() -> None:
    """An operator's key that has expired since, another generation of hubs."""
    made = asking(lists(version=4))
    made.record_returned(DocumentCache(), N1.id, {"deployment/web": 3})
    assert made.requests  # an older revision came first
    made.record_returned(DocumentCache(), N1.id, {"deployment/web": 4})
    assert made.requests == {}
    assert not made.check_report(DocumentCache(), builders.report(N1, 2, held=(lists(),)), NOW)
    assert made.check_report(DocumentCache(), builders.report(N1, 3, held=(lists(version=5),)), NOW)


def test_who_lists_what_it_does_not_hand_in_is_doubted_for_a_while() -> None:
    """It paused the hub for a minute, and cannot again for an hour."""
    made = asking(lists())
    ended = made.expire(DocumentCache(), (N1.id, N2.id), NOW + REQUEST_TIMEOUT)
    assert (ended.streams, ended.distrusted) == (("deployment/web",), (N1.id,))
    report = builders.report(N1, 2, held=(lists(version=9),))
    assert not made.check_report(DocumentCache(), report, NOW + REQUEST_TIMEOUT)
    assert made.check_report(DocumentCache(), report, NOW + REQUEST_TIMEOUT + DISTRUST_PERIOD)


def test_who_is_away_is_not_doubted() -> None:
    """Its report was the broker's copy; it asks anew when it is back."""
    made = asking(lists())
    assert made.expire(DocumentCache(), (), NOW + REQUEST_TIMEOUT).distrusted == ()
    assert made.check_report(
        DocumentCache(), builders.report(N1, 2, held=(lists(),)), NOW + REQUEST_TIMEOUT
    )


def test_who_hands_in_has_time_for_the_rest() -> None:
    """Two hundred secrets over a slow uplink."""
    made = asking(lists(), lists("trust", 2))
    made.extend_deadline(N1.id, NOW + 50)
    assert made.expire(DocumentCache(), (N1.id,), NOW + REQUEST_TIMEOUT).streams == ()
    assert made.is_active


def test_the_question_is_a_list_of_streams() -> None:
    """Empty when nothing is asked: the topic is cleared."""
    assert recovery.encode_request(("trust", "beacon")) == b'{"streams":["trust","beacon"]}'
    assert recovery.encode_request(()) == b""
    assert recovery.encode_request((), 12) == b'{"streams":[],"behind":12}'


def test_assignments_that_came_back_say_who_has_what() -> None:
    """The highest term wins; a slot that names its device never moves."""
    slots = (place("web/web.1", term=4), place("web/web@n1"), place("web/web.2"))
    first = builders.assignment(N1, replicas=slots)
    second = builders.assignment(N2, replicas=(place("web/web.1", term=5),))
    known = {Slot("web/web.2"): SlotOwner(node=NodeName("n3"), term=1)}
    assert recovery.recovered_owners([first, second], known) == {
        "web/web.1": SlotOwner(node=NodeName("n2"), term=5)
    }


KINDS = st.sampled_from([*kinds.STORED_KINDS, "report", "x"])
HELD = st.builds(
    lists, st.builds("{}/{}".format, KINDS, st.integers(1, 3)) | KINDS, st.integers(1, 4)
)
REPORTS = st.tuples(st.sampled_from(DEVICES), st.lists(HELD, max_size=6))


@given(st.lists(REPORTS, max_size=12))
def test_questions_are_in_order_bounded_and_end_in_time(
    reports: list[tuple[Device, list[Held]]],
) -> None:
    """Whatever devices list: no pause without an end, nothing asked of everybody."""
    made = RecoveryTracker()
    for device, held in reports:
        made.check_report(DocumentCache(), builders.report(device, held=tuple(held)), NOW)
    for device in DEVICES:
        asked = made.requested_streams(device.id)
        assert list(asked) == kinds.in_verification_order(asked)
    assert all(1 <= len(each.devices) <= DEVICES_PER_STREAM for each in made.requests.values())
    made.expire(DocumentCache(), [each.id for each in DEVICES], NOW + REQUEST_TIMEOUT)
    assert not made.is_active


@given(st.lists(REPORTS, min_size=1, max_size=12))
def test_a_lying_site_pauses_the_hub_once_an_hour(reports: list[tuple[Device, list[Held]]]) -> None:
    """They hand in nothing, and list ever newer numbers."""
    made = RecoveryTracker()
    ids = [each.id for each in DEVICES]
    paused = 0.0
    for step in range(int(DISTRUST_PERIOD / REQUEST_TIMEOUT)):
        now = NOW + step * REQUEST_TIMEOUT
        for device, held in reports:
            newer = tuple(lists(each.stream, each.version + step) for each in held)
            made.check_report(DocumentCache(), builders.report(device, held=newer), now)
        paused += REQUEST_TIMEOUT * made.is_active
        made.expire(DocumentCache(), ids, now + REQUEST_TIMEOUT)
    # Of five liars each is asked, and doubted, in a minute of its own at worst.
    assert paused <= REQUEST_TIMEOUT * len(DEVICES)


def test_a_device_that_took_the_word_of_a_new_leader_is_not_doubted() -> None:
    """It listed the lost one a moment before, and has it no more."""
    shelf = shelf_of(signed(builders.beacon(2, term=3)))
    made = asking(lists("beacon", 8), shelf=shelf)
    made.record_returned(shelf, N1.id, {"beacon": 2})
    assert made.expire(shelf, [N1.id], NOW + REQUEST_TIMEOUT) == recovery.ExpiredRequests()
