"""Distinguishes a sensor whose clock is behind from one that sends old readings.

Stale readings start no alert, so a wrong clock or time zone would hide every alarm. With a slow
clock, the age of the readings stays the same. In contrast, a repeated message gets older, and a
backlog catches up.
"""

from collections import Counter
from typing import NamedTuple

from edge.telemetry.collect_rules import CollectedValue
from edge.util.units import MINUTE

STEADY_PERIOD = MINUTE
AGE_TOLERANCE = STEADY_PERIOD / 3


class _Lag(NamedTuple):
    since: float
    age: float
    is_steady: bool = False


class SlowClocks:
    """Finds the series of one MQTT subscription whose sensor's clock is behind."""

    def __init__(self) -> None:
        self._lags: dict[tuple[str, str], _Lag] = {}

    def find(
        self, values: list[CollectedValue], now: float, stale_after: float, series_max: int
    ) -> set[tuple[str, str]]:
        """Return the series among one message's ``values`` whose sensor's clock is behind.

        Such a series' readings are older than ``stale_after`` seconds, by an amount that has been
        steady for `STEADY_PERIOD`. A series with several values in the message is sending its
        history, and never counts. At most twice ``series_max`` series are tracked.
        """
        counts = Counter(each.series for each in values)
        slow = set()
        for value in values:
            lag = self._lags.pop(value.series, None)
            if value.at is None or now - value.at <= stale_after or counts[value.series] > 1:
                continue
            age = now - value.at
            if lag is None or abs(age - lag.age) > AGE_TOLERANCE:
                lag = _Lag(now, age)
            elif lag.is_steady or now - lag.since >= STEADY_PERIOD:
                lag = _Lag(now, age, is_steady=True)  # the clock may drift further
                slow.add(value.series)
            self._lags[value.series] = lag
            if len(self._lags) > 2 * series_max:
                del self._lags[next(iter(self._lags))]
        return slow
