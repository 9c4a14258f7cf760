"""The stored form of the alert list, which a hub that is rolled back can still read.

Release 0.3.0 discards the whole list if one alert has an unknown kind, but skips unknown fields.
Alerts of later kinds are therefore stored in a field of their own.
"""

from contextlib import suppress
from typing import get_args

import msgspec

from edge.api.alerts import OriginalAlertKind
from hub.alerts.models import Alert, AlertList

ORIGINAL_KINDS = frozenset(get_args(OriginalAlertKind))


class _StoredAlerts(AlertList, frozen=True, kw_only=True, omit_defaults=True):
    newer: tuple[object, ...] = ()


def encode_alerts(alerts: AlertList) -> str:
    """Encode the alerts as JSON for the database."""
    stored = _StoredAlerts(
        open=tuple(each for each in alerts.open if each.kind in ORIGINAL_KINDS),
        ended=tuple(each for each in alerts.ended if each.kind in ORIGINAL_KINDS),
        newer=tuple(e for e in (*alerts.open, *alerts.ended) if e.kind not in ORIGINAL_KINDS),
        occurrences=alerts.occurrences,
    )
    return msgspec.json.encode(stored).decode()


def decode_alerts(text: str) -> AlertList:
    """Decode the alerts, skipping those of a later release; raise msgspec's errors."""
    stored = msgspec.json.decode(text, type=_StoredAlerts)
    active = list(stored.open)
    ended = list(stored.ended)
    for entry in stored.newer:
        with suppress(msgspec.ValidationError):
            alert = msgspec.convert(entry, Alert)
            (ended if alert.ended_at else active).append(alert)
    return AlertList(
        open=tuple(sorted(active, key=lambda each: each.began_at)),
        ended=tuple(sorted(ended, key=lambda each: -each.ended_at)),
        occurrences=stored.occurrences,
    )
