"""A slot is busy until the result of its actions has been observed."""

from node.reconcile.inflight import InFlightActions

SLOT = "recorder/recorder.1"


def test_slot_is_uncertain_until_observed_after_its_chain() -> None:
    """Otherwise a container that just started would count as stopped."""
    flight = InFlightActions()
    assert SLOT not in flight.unsettled_replicas
    flight.begin(SLOT)
    assert SLOT in flight.unsettled_replicas
    flight.end(SLOT)
    assert not flight.busy
    assert SLOT in flight.unsettled_replicas
    flight.end_container_listing(flight.begin_container_listing())
    assert SLOT not in flight.unsettled_replicas


def test_chain_that_ends_during_an_observation_stays_uncertain() -> None:
    flight = InFlightActions()
    flight.begin(SLOT)
    finished = flight.begin_container_listing()
    flight.end(SLOT)
    flight.end_container_listing(finished)
    assert SLOT in flight.unsettled_replicas


def test_failed_observation_clears_nothing() -> None:
    flight = InFlightActions()
    flight.end(SLOT)
    flight.begin_container_listing()
    assert SLOT in flight.unsettled_replicas


def test_new_chain_stays_uncertain_after_an_older_observation() -> None:
    flight = InFlightActions()
    flight.end(SLOT)
    finished = flight.begin_container_listing()
    flight.begin(SLOT)
    flight.end_container_listing(finished)
    assert SLOT in flight.unsettled_replicas
