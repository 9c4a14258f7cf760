import pytest

from tests.soak import events
from tests.soak.session import SoakError


def test_a_seed_determines_the_sequence():
    assert events.random_sequence(50, 1) == events.random_sequence(50, 1)
    assert events.random_sequence(50, 1) != events.random_sequence(50, 2)


@pytest.mark.parametrize("seed", range(5))
def test_a_full_run_has_every_kind_of_event(seed):
    sequence = events.random_sequence(150, seed)
    assert len(sequence) == 150
    assert {events.parse(each)[0] for each in sequence} == set(events.KINDS.values())


@pytest.mark.parametrize("count", [1, 2, 20, 75])
def test_a_short_run_has_one_long_outage(count):
    kinds = [events.parse(each)[0] for each in events.random_sequence(count, 1)]
    assert sum(kind.is_long_outage for kind in kinds) == 1


@pytest.mark.parametrize("event", ["", "reboot", "update:nothing"])
def test_an_unknown_event_is_refused(event):
    with pytest.raises(SoakError):
        events.parse(event)
