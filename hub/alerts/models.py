"""Immutable alert types: detected problems (findings), alerts and the stored alert list.

`hub.alerts.rules` produces findings; `hub.alerts.lifecycle` starts and ends alerts.
"""

from typing import Literal

import msgspec

from edge.api.alerts import ALERT_SUBJECTS_MAX, AlertRow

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
]
"""Kinds are only ever added: external programs match on them."""


class DetectedProblem(msgspec.Struct, frozen=True, kw_only=True):
    """One problem that an alert rule detected, or one that has not yet cleared."""

    kind: AlertKind
    subject: str
    """A device, slot, deployment, secret or key. With the kind, it is the identity."""
    text: str = ""
    """A one-sentence summary."""
    advice: str = ""
    site: str = ""
    delay: float = 0.0
    """Seconds that the problem must persist before it starts an alert."""
    only_sustains: bool = False
    """Whether it keeps an alert open but starts none: the value is between the two
    thresholds, the state is unknown, or the site is under maintenance."""


class Alert(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An alert: a group of detected problems of one kind that started at about the same time."""

    id: str
    kind: AlertKind
    text: str
    advice: str = ""
    began_at: float
    joined_at: float
    """When the last subject was added."""
    ended_at: float = 0.0
    subjects: tuple[str, ...] = ()
    """The affected subjects; for an ended alert, the last ones affected."""
    sites: tuple[str, ...] = ()
    is_told: bool = False
    """Whether a notification of its start was issued."""

    @property
    def row(self) -> AlertRow:
        """Return the alert in its API form."""
        return AlertRow(
            id=self.id,
            kind=self.kind,
            text=self.text,
            advice=self.advice,
            began_at=self.began_at,
            ended_at=self.ended_at,
            subjects=self.subjects[:ALERT_SUBJECTS_MAX],
            count=len(self.subjects),
            sites=self.sites[:ALERT_SUBJECTS_MAX],
        )


class AlertList(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The open and recently ended alerts, stored across hub restarts."""

    open: tuple[Alert, ...] = ()
    """Oldest first."""
    ended: tuple[Alert, ...] = ()
    """The most recently ended alerts, newest first."""
