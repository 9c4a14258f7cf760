"""Pausing of replicas outside their active hours."""

from datetime import UTC, datetime

import pytest

from edge.model import Hours
from node.desired import active_hours
from tests.support.decisions import with_holds
from tests.support.replicas import a_container, a_replica, a_workload

SHOP = Hours(opens="0 8 * * 1-6", lasts=12 * 3600.0, zone="Europe/Berlin")
OPEN = a_replica(workload=a_workload(hours=SHOP))


def at(text: str) -> float:
    """Return a time in UTC; 18 December 2026 is a Friday, Berlin an hour ahead."""
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def pause_reason(now: float, *, has_clock: bool = True, is_running: bool = False) -> str:
    containers = [a_container(OPEN)] if is_running else []
    hold = with_holds(OPEN, wall=now if has_clock else None, containers=containers).hold("stops")
    return hold.reason if hold else ""


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ("2026-12-18T06:59", "paused until 2026-12-18 08:00 Europe/Berlin (`hours`)"),
        ("2026-12-18T07:00", ""),
        ("2026-12-18T18:59", ""),
        ("2026-12-18T19:00", "paused until 2026-12-19 08:00 Europe/Berlin (`hours`)"),
        ("2026-12-19T19:00", "paused until 2026-12-21 08:00 Europe/Berlin (`hours`)"),
    ],
)
def test_replica_is_paused_outside_its_hours(now, expected):
    assert pause_reason(at(now)) == expected


def test_without_a_clock_replicas_keep_their_state():
    assert pause_reason(0.0, has_clock=False, is_running=True) == ""
    assert pause_reason(0.0, has_clock=False) == "waiting for clock sync"


def test_replica_without_hours_is_never_paused():
    always = a_replica()
    assert not with_holds(always, wall=0.0).holds
    assert active_hours.next_start_or_stop_time([always], 0.0) is None


def test_next_change_is_the_start_or_end_of_the_hours():
    assert active_hours.next_start_or_stop_time([OPEN], at("2026-12-18T06:00")) == at(
        "2026-12-18T07:00"
    )
    assert active_hours.next_start_or_stop_time([OPEN], at("2026-12-18T09:00")) == at(
        "2026-12-18T19:00"
    )


def test_hours_end_by_local_time_when_the_clocks_change():
    """On 31 October 2027, Berlin's clocks go back from 03:00 to 02:00."""
    sunday = Hours(opens="0 0 * * 0", lasts=24 * 3600.0, zone="Europe/Berlin")
    replica = a_replica(workload=a_workload(hours=sunday))
    assert not active_hours.pause_reason(replica, at("2027-10-31T22:30"), [])
    stops_at = active_hours.next_start_or_stop_time([replica], at("2027-10-31T12:00"))
    assert stops_at == at("2027-10-31T23:00")
