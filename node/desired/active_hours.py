"""Pauses replicas outside the active hours in their manifest.

While the clock is not set, each replica stays in its current state.
"""

from collections.abc import Iterable

from edge.model import Hours
from edge.rollout import windows
from edge.rollout.shapes import Window
from edge.runs import schedule
from node.containers.replica import Container, Replica


def pause_reason(replica: Replica, wall: float | None, containers: Iterable[Container]) -> str:
    """Return why a replica is paused now, or ""; ``wall`` is Unix time, if the clock is set."""
    hours = replica.workload.hours
    if hours is None:
        return ""
    if wall is None:
        is_running = any(each.slot == replica.slot and each.is_running for each in containers)
        return "" if is_running else "waiting for clock sync"
    window = _window(hours)
    if windows.began_at(window, wall) is not None:
        return ""
    opens = windows.opens_next(window, wall)
    if opens is None:
        return f"time zone {hours.zone} is not installed on this device"
    return f"paused until {schedule.format_local_time(opens, hours.zone)} {hours.zone} (`hours`)"


def are_over(hours: Hours | None, wall: float | None) -> bool:
    """Return whether a workload has operating hours, and the time is known to be outside them."""
    return hours is not None and wall is not None and windows.began_at(_window(hours), wall) is None


def has_known_start(replica: Replica, wall: float | None) -> bool:
    """Return whether the time is known at which a replica's operating hours next begin.

    It is unknown if the clock is not set (``wall`` is None) or the time zone is missing.
    """
    return wall is not None and next_start_or_stop_time([replica], wall) is not None


def next_start_or_stop_time(replicas: Iterable[Replica], wall: float) -> float | None:
    """Return when the next of these replicas is due to start or stop."""
    active = (_window(each.workload.hours) for each in replicas if each.workload.hours is not None)
    times = (at for window in active for at in _edges(window, wall))
    return min((at for at in times if at is not None and at > wall), default=None)


def _edges(window: Window, wall: float) -> tuple[float | None, float | None]:
    period = windows.current_period(window, wall)
    return windows.opens_next(window, wall), period.closes_at if period else None


def _window(hours: Hours) -> Window:
    return Window(opens=hours.opens, lasts=hours.lasts, zone=hours.zone)
