"""A slot is busy until somebody looked at what was done to it."""

from node.reconcile.inflight import InFlightActions

SLOT = "recorder/recorder.1"


def test_a_slot_is_busy_until_a_look_after_its_chain() -> None:
    """Or a container just started would count as stopped."""
    flight = InFlightActions()
    assert SLOT not in flight.uncertain
    flight.begin(SLOT)
    assert SLOT in flight.uncertain
    flight.end(SLOT)
    assert not flight.busy
    assert SLOT in flight.uncertain
    flight.end_observation(flight.begin_observation())
    assert SLOT not in flight.uncertain


def test_what_ended_during_a_look_was_not_seen_by_it() -> None:
    """The look may have passed its container before it was there."""
    flight = InFlightActions()
    flight.begin(SLOT)
    shown = flight.begin_observation()
    flight.end(SLOT)
    flight.end_observation(shown)
    assert SLOT in flight.uncertain


def test_a_look_that_failed_shows_nothing() -> None:
    """The next one does."""
    flight = InFlightActions()
    flight.end(SLOT)
    flight.begin_observation()
    assert SLOT in flight.uncertain


def test_a_chain_that_begins_anew_is_busy_whatever_was_seen() -> None:
    """Its own end is another one."""
    flight = InFlightActions()
    flight.end(SLOT)
    shown = flight.begin_observation()
    flight.begin(SLOT)
    flight.end_observation(shown)
    assert SLOT in flight.uncertain
