"""API types for alerts."""

from typing import Annotated, Literal

from msgspec import Struct

from edge.api import doc
from edge.api.nodes import Timestamp
from edge.names import Counter

ALERT_SUBJECTS_MAX = 100
"""The most affected devices, deployments or sites that one alert lists by name."""
RESOLVING_SUFFIX = " (resolving)"

AlertKind = Literal[
    "device-gone",
    "work-unplaced",
    "disk-filling",
    "flapping",
    "certificate-ending",
    "clock-wrong",
    "rollout-stuck",
    "secret-unsealed",
    "data-left-behind",
    "workload-down",
    "replica-unhealthy",
    "job-failed",
    "job-missed",
    "log-forwarding-failed",
    "hub-write-failed",
    "hub-disk-filling",
    "image-missing",
    "image-store-filling",
    "alert-config-invalid",
    "notifications-failing",
    "dashboard-down",
    "upgrade-failed",
    "upgrade-stuck",
    "replication-lag",
    "volume-vanished",
    "data-lost",
    "device-degraded",
    "broker-unreachable",
    "address-conflict",
    "address-down",
    "voter-lost",
    "metric-limit",
    "metric-missing",
    "metrics-dropped",
    "metrics-delayed",
    "redundancy-lost",
    "rollout-failed",
    "backup-stale",
    "backup-failed",
    "device-sick",
    "device-cloned",
]
"""The kinds of alert. Never rename or remove one, because external programs match on them."""
CRITICAL_KINDS = frozenset(
    {
        "workload-down",
        "device-gone",
        "device-sick",
        "device-cloned",
        "hub-write-failed",
        "data-left-behind",
        "data-lost",
        "volume-vanished",
    }
)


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
    reported_at: Annotated[
        Timestamp, doc("when the hub raised an alert whose problem was already over; otherwise 0")
    ] = 0.0
    is_advisory: Annotated[bool, doc("never critical, and does not fail `edgectl status`")] = False
    duplicate_of: Annotated[
        str, doc("the kind of another alert that reports the same problem; otherwise empty")
    ] = ""
    joined_at: Annotated[Timestamp, doc("when a subject last joined after the start, or 0")] = 0.0

    @property
    def is_critical(self) -> bool:
        return self.kind in CRITICAL_KINDS and not self.is_advisory

    @property
    def is_resolution(self) -> bool:
        """Return whether this ends an alert that receivers know, so that nobody needs to act."""
        return bool(self.ended_at) and not self.reported_at


class Alerts(Struct, frozen=True, kw_only=True):
    """Active alerts, oldest first, and recently resolved ones."""

    alerts: tuple[AlertRow, ...] = ()
    ended: Annotated[tuple[AlertRow, ...], doc("recently resolved alerts, newest first")] = ()
    # Up to release 0.4.0, `edgectl status` fails on any unknown entry of `alerts`.
    advisories: Annotated[
        tuple[AlertRow, ...], doc("the active alerts with `is_advisory`, except `replication-lag`")
    ] = ()

    @property
    def active(self) -> tuple[AlertRow, ...]:
        """Return all active alerts. Advisories, which never fail `edgectl status`, come last."""
        return (*self.alerts, *self.advisories)
