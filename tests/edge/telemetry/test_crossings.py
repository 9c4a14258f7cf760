"""A window keeps few crossings, but those that decide an alert."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from edge.telemetry import crossings


def longest_excursion(changes) -> float:
    pairs = pairwise(changes)
    return max((end - start for (start, is_beyond), (end, _) in pairs if is_beyond), default=0)


@given(st.sets(st.integers(0, 600), min_size=1), st.booleans(), st.integers(0, 10))
def test_the_hub_gets_the_first_the_longest_and_the_last_excursion(times, first, sent_early):
    changes = [(at, bool(index % 2) != first) for index, at in enumerate(sorted(times))]
    device = {}
    hub = {}
    for index, change in enumerate(changes):
        device = crossings.merge(device, {">0": [change]})
        if index == sent_early:
            hub = device
    kept = crossings.update(hub, device)[">0"]
    assert len(kept) <= crossings.CROSSINGS_MAX
    assert (kept[0], kept[-1]) == (changes[0], changes[-1])
    assert longest_excursion(kept) == longest_excursion(changes)
