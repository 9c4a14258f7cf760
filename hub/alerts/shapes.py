"""The words of alerts: what was found, what is kept of it.

Frozen values. `hub.alerts.conditions` finds, `hub.alerts.course` begins and ends.
"""

from typing import Literal

import msgspec

from edge.api.alerts import SUBJECTS_MAX, AlertRow

Kind = Literal[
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
"""Only grows: programs of others look for these words."""


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """One thing that is wrong, or not quite right yet."""

    kind: Kind
    subject: str
    """A device, slot, deployment, secret or key: with the kind, what makes it one."""
    text: str = ""
    """What is so, in a sentence."""
    advice: str = ""
    site: str = ""
    after: float = 0.0
    """Seconds for which it has to be so before it is worth an alert."""
    is_lasting: bool = False
    """Whether it only keeps an alert from ending: better than bad, and not good; or
    nobody can tell; or somebody works there."""


class Alert(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Findings of one kind and one cause: those that came soon after each other."""

    id: str
    kind: Kind
    text: str
    advice: str = ""
    began_at: float
    joined_at: float
    """When the last subject came to it."""
    ended_at: float = 0.0
    subjects: tuple[str, ...] = ()
    """Those for which it is so now; once it ended, those for which it was last."""
    sites: tuple[str, ...] = ()
    is_told: bool = False
    """Whether anybody was told that it began."""

    @property
    def row(self) -> AlertRow:
        """Return it as the API has it."""
        return AlertRow(
            id=self.id,
            kind=self.kind,
            text=self.text,
            advice=self.advice,
            began_at=self.began_at,
            ended_at=self.ended_at,
            subjects=self.subjects[:SUBJECTS_MAX],
            count=len(self.subjects),
            sites=self.sites[:SUBJECTS_MAX],
        )


class Book(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is kept of alerts when the hub stops."""

    open: tuple[Alert, ...] = ()
    """Oldest first."""
    ended: tuple[Alert, ...] = ()
    """The newest that ended, newest first."""
