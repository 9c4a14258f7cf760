"""Hides placeholder values from all dashboard links, and sensor readings from filtered links."""

from msgspec.structs import replace

from edge.api.alerts import AlertRow
from hub.alerts.lifecycle import SENSOR_KINDS
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts.event_log import is_sensor_event

GUEST_QUERY_SUFFIX = "&guest"
"""Is added to a dashboard link's queries, because viewers with equal queries share a rendering."""
OTHER_SCOPE_QUERY_SUFFIX = "&other-scope"
"""Takes its place when an operator opens the page of a site outside their scope."""
REDACTED_QUERY_SUFFIX = "&redacted"
"""Follows them if the link may not show every series."""


def redact_readings(snapshot: DashboardSnapshot) -> DashboardSnapshot:
    """Return the snapshot without sensor events, and with sensor alerts stripped of values."""
    alerts = tuple(map(redact_alert, snapshot.extras.alerts))
    events = tuple(each for each in snapshot.extras.events if not is_sensor_event(each))
    return replace(snapshot, extras=replace(snapshot.extras, alerts=alerts, events=events))


def redact_alert(alert: AlertRow) -> AlertRow:
    if alert.kind not in SENSOR_KINDS:
        return alert
    problem = "has no recent reading" if alert.kind == "metric-missing" else "is beyond its limit"
    text = f"a sensor {problem}; this link does not show the details"
    return replace(alert, text=text, advice="edgectl alerts")
