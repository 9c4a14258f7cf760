"""Distinguishes a sensor whose clock is behind from one that sends old readings.

Stale readings start no alert, so a wrong clock or time zone would hide every alarm. With a slow
clock, the age of the readings stays the same. In contrast, a repeated message gets older, and a
backlog catches up. The same test finds a clock that has stepped back, whose readings would
otherwise rank behind those from before the step.
"""

from collections import Counter
from typing import NamedTuple

from edge.telemetry.collect_rules import CollectedValue
from edge.util.units import MINUTE

STEADY_PERIOD = MINUTE
AGE_TOLERANCE = STEADY_PERIOD / 3


class _Lag(NamedTuple):
    newest: float
    """The latest time that any reading of the series was given."""
    since: float = 0.0
    """From when the readings have had this age, or 0 if they are current."""
    age: float = 0.0
    is_steady: bool = False


class SlowClocks:
    """Finds the series of one MQTT subscription whose sensor's clock is behind."""

    def __init__(self) -> None:
        self._lags: dict[tuple[str, str], _Lag] = {}

    def find(
        self, values: list[CollectedValue], now: float, stale_after: float, series_max: int
    ) -> set[tuple[str, str]]:
        """Return the series among one message's ``values`` whose sensor's clock is behind.

        Such a series' readings are older than ``stale_after`` seconds or than an earlier reading,
        and their age has been steady for `STEADY_PERIOD`. A series with several values in the
        message is sending its history, and never counts. At most twice ``series_max`` series are
        tracked.
        """
        counts = Counter(each.series for each in values)
        slow = set()
        for value in values:
            lag = self._lags.pop(value.series, _Lag(0.0))
            if value.at is None or counts[value.series] > 1:
                continue
            age = now - value.at
            is_same_age = bool(lag.since) and abs(age - lag.age) <= AGE_TOLERANCE
            is_old = age > stale_after or value.at < lag.newest
            if is_same_age and (lag.is_steady or (is_old and now - lag.since >= STEADY_PERIOD)):
                lag = _Lag(now, now, age, is_steady=True)  # the clock may drift further
                slow.add(value.series)
            elif not is_old:
                lag = _Lag(value.at)
            elif not is_same_age:
                lag = _Lag(max(lag.newest, value.at), now, age)
            self._lags[value.series] = lag
            if len(self._lags) > 2 * series_max:
                del self._lags[next(iter(self._lags))]
        return slow
