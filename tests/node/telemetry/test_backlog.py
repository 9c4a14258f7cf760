"""A bounded store keeps what matters, however long the hub is away."""

from hypothesis import given
from hypothesis import strategies as st

from edge.telemetry import aggregation
from node.telemetry import backlog
from node.telemetry.backlog import BacklogEntry


def entry(number, temperature=40.0, workload="", **more):
    """Return a quarter of an hour."""
    values = {"temp_c": temperature}
    return BacklogEntry(
        workload, aggregation.window_from_sample(values, number * 900.0, 900.0), **more
    )


@given(st.lists(st.integers(-40, 120), min_size=1, max_size=60), st.integers(200, 4000))
def test_the_extremes_of_all_time_survive(temperatures, most):
    """The hour in which a device was too hot is what somebody looks for."""
    kept = backlog.downsample(tuple(map(entry, range(500), temperatures)), most)
    assert backlog.size_on_disk(kept) <= most
    spans = [each.window.series["temp_c"] for each in kept]
    assert min(span.low for span in spans) == min(temperatures)
    assert max(span.high for span in spans) == max(temperatures)
    assert sum(each.window.lasts for each in kept) == 900.0 * len(temperatures)


def test_what_has_room_stays_as_it_is():
    """Nothing is joined without need."""
    entries = tuple(map(entry, range(10)))
    assert backlog.downsample(entries, backlog.size_on_disk(entries)) == entries


def test_too_many_workloads_leave_the_device_itself():
    """One stretch of each is more than there is room for."""
    entries = (entry(1), *(entry(1, workload=f"web/w{n}") for n in range(100)))
    kept = backlog.downsample(entries, 1000)
    assert backlog.size_on_disk(kept) <= 1000
    assert kept[0].workload == ""


def test_first_is_the_device_and_the_newest():
    """Yesterday explains more than last week."""
    entries = [entry(5, workload="web/a"), entry(1), entry(3), entry(2)]
    found = []
    while entries:
        found.append(backlog.next_to_send(entries))
        entries.remove(found[-1])
    assert [each.window.at / 900 for each in found] == [3, 2, 1, 5]
    assert backlog.next_to_send(()) is None


def test_a_clock_that_was_set_dates_anew_what_it_dated():
    """A board without a battery began in 1970; what an earlier start wrote is its."""
    moved = backlog.shift_times([entry(1), entry(2, is_from_this_run=True)], 1e9)
    assert [each.window.at for each in moved] == [900.0, 1e9 + 1800.0]
