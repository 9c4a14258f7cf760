"""Immutable alert types: detected problems, alerts and the stored alert list.

`hub.alerts.detection` selects problems, and `hub.alerts.lifecycle` starts and ends alerts.
"""

import msgspec

from edge.api.alerts import ALERT_SUBJECTS_MAX, RESOLVING_SUFFIX, AlertKind, AlertRow

RESOLVING_ADVICE = "no action is needed unless the problem returns"
"""The former advice may be a command for a device or volume that has since been removed."""


class DetectedProblem(msgspec.Struct, frozen=True, kw_only=True):
    """A problem of `edge.health`, with the identity and the delay of its alert."""

    kind: AlertKind
    subject: str
    """The affected device, replica, deployment, secret or key. Unique within one alert kind."""
    text: str = ""
    """A one-sentence summary."""
    advice: str = ""
    site: str = ""
    delay: float = 0.0
    """Seconds that the problem must persist before it starts an alert."""
    grace: float = 0.0
    """Seconds in which a site should recover by itself. They run at the same time as ``delay``."""
    starts_grace: bool = False
    """Whether a failover or a boot is evident. The grace period counts from the first evidence."""
    only_sustains: bool = False
    """If true, this problem keeps an existing alert open but does not start a new one.

    This applies when a value is between the start and end thresholds, when the device's state is
    unknown, or when its site is under maintenance.
    """
    is_site_closed: bool = False
    """Whether all affected sites are closed."""
    began_at: float = 0.0
    """As in `Problem`."""
    ended_at: float = 0.0
    rule: str = ""
    is_site_offline: bool = False
    """Whether an outage of the whole site explains the problem."""
    is_advisory: bool = False
    """As in `AlertRow`."""
    duplicate_of: str = ""
    """As in `AlertRow`."""
    occurrence: str = ""
    """If set, the problem notifies at once, and never again with the same value."""
    is_over: bool = False
    """For an occurrence: whether its alert can end after that notification."""


class Alert(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An alert: a group of detected problems of one kind that started at about the same time."""

    id: str
    kind: AlertKind
    text: str
    advice: str = ""
    began_at: float
    joined_at: float
    """When the most recent affected object (device, replica, …) was added to this alert."""
    ended_at: float = 0.0
    subjects: tuple[str, ...] = ()
    """Names of the affected objects. An ended alert keeps the names that it had last."""
    sites: tuple[str, ...] = ()
    is_told: bool = False
    """Whether a notification was issued for the start of this alert."""
    notified_at: float = 0.0
    """When the latest notification was issued."""
    unannounced: tuple[str, ...] = ()
    """The subjects that were added, or whose excursion resumed, after the latest notification."""
    unannounced_since: float = 0.0
    announced_as_over: tuple[str, ...] = ()
    """The subjects whose excursion was over according to the latest notification."""
    announced_as_resumed: tuple[str, ...] = ()
    """The subjects that have had an update because their excursion resumed."""
    is_resolving: bool = False
    """Whether none of its problems is detected any more."""
    keeps_advice: bool = False
    """Whether it resolves although its advice still applies, such as the export of a tail."""
    is_superseded: bool = False
    """Whether it has ended although its problem goes on in a new alert."""
    problem_began_at: float = 0.0
    """The problems' own start and end, which the API shows in place of the alert's."""
    problem_ended_at: float = 0.0
    reported_at: float = 0.0
    """Set if the problems were over before the alert was raised."""
    is_advisory: bool = False
    duplicate_of: str = ""

    @property
    def row(self) -> AlertRow:
        """Return the alert as it appears in API responses."""
        is_advice_stale = self.is_resolving and not self.keeps_advice
        return AlertRow(
            id=self.id,
            kind=self.kind,
            text=self.text + RESOLVING_SUFFIX if self.is_resolving else self.text,
            advice=RESOLVING_ADVICE if is_advice_stale else self.advice,
            began_at=self.problem_began_at or self.began_at,
            ended_at=self.ended_at and (self.problem_ended_at or self.ended_at),
            reported_at=self.reported_at,
            subjects=self.subjects[:ALERT_SUBJECTS_MAX],
            count=len(self.subjects),
            sites=self.sites[:ALERT_SUBJECTS_MAX],
            is_resolving=self.is_resolving,
            is_advisory=self.is_advisory,
            duplicate_of=self.duplicate_of,
            joined_at=self.joined_at if self.joined_at > self.began_at else 0.0,
        )


class AlertList(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The open and recently ended alerts, stored across hub restarts."""

    open: tuple[Alert, ...] = ()
    """The active alerts, oldest first."""
    ended: tuple[Alert, ...] = ()
    """The most recently ended alerts, newest first."""
    occurrences: tuple[str, ...] = ()
    """The values of `DetectedProblem.occurrence` that have notified, oldest first."""
