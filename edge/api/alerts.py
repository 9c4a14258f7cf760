"""API types for alerts."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc
from edge.api.nodes import Timestamp
from edge.names import Counter

ALERT_SUBJECTS_MAX = 100
"""The most affected devices, deployments or sites that one alert lists by name."""
RESOLVING_SUFFIX = " (resolving)"


class AlertRow(Struct, frozen=True, kw_only=True):
    """An active or resolved alert, as the hub's API returns it."""

    id: Annotated[str, doc("identifies the alert; stable for its lifetime")]
    kind: Annotated[str, doc("machine-readable alert type")]
    text: Annotated[str, doc("a one-sentence summary")]
    advice: Annotated[str, doc("how to fix the problem, often a command")] = ""
    began_at: Timestamp
    ended_at: Annotated[Timestamp, doc("when the alert was resolved; 0 while it is active")] = 0.0
    subjects: Annotated[
        tuple[str, ...], doc(f"up to {ALERT_SUBJECTS_MAX} affected devices, deployments etc.")
    ] = ()
    count: Annotated[Counter, doc("total number of affected devices, deployments, …")] = 0
    sites: Annotated[tuple[str, ...], doc(f"up to {ALERT_SUBJECTS_MAX} affected sites")] = ()
    is_resolving: Annotated[bool, doc("the problem is gone; the alert ends unless it returns")] = (
        False
    )


class Alerts(Struct, frozen=True, kw_only=True):
    """Active alerts, oldest first, and recently resolved ones."""

    alerts: tuple[AlertRow, ...] = ()
    ended: Annotated[tuple[AlertRow, ...], doc("recently resolved alerts, newest first")] = ()
