"""The record of a site: the signed document with its time zone, opening hours and values."""

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta, structs

from edge.documents.base import SettingsDocument
from edge.model import Hours, Since
from edge.model.substitution import TIMEZONE_KEY
from edge.names import Counter, Name, Seconds, Short, Text

SITE_VALUES_MAX = 64
"""As many as one workload can use."""


class SiteRecord(SettingsDocument, frozen=True, tag="record"):
    """Declares a site, whether or not it has a device.

    Its values reach the containers of every scope, so only fleet-wide operators sign it. These are
    not fields of `SiteSettings`, because 0.6.0 receives that document and would reject them.
    """

    site: Annotated[Name, Since(15, called="a site's record")]
    version: Counter
    issued_at: Seconds
    timezone: Short = ""
    """The site's IANA time zone, such as ``Europe/Berlin``; "" for none."""
    hours: Hours | None = None
    """When the site is open; None for always."""
    values: Annotated[dict[Short, Text], Meta(max_length=SITE_VALUES_MAX)] = {}
    """The site's own texts for ``@{key}``."""
    changed_in: Annotated[dict[Short, Counter], Meta(max_length=SITE_VALUES_MAX + 1)] = {}
    """Key of `texts` → the version that last changed it; first values are not listed.

    The hub compares it with the version that a device has, to pace the change.
    """
    is_removed: bool = False
    """Whether the site was removed. Its record stays, empty, so that versions only grow."""

    @property
    def texts(self) -> Mapping[str, str]:
        """Return the texts of ``@{key}``: the values, and the time zone if the site has one."""
        return self.values | {TIMEZONE_KEY: self.timezone} if self.timezone else self.values

    def succeeding(self, previous: SiteRecord | None) -> SiteRecord:
        """Return this record with the `changed_in` that follows from the site's previous one."""
        if previous is None:
            return self
        before = previous.texts
        after = self.texts
        kept = {key: version for key, version in previous.changed_in.items() if key in after}
        changed = (key for key, text in after.items() if before.get(key, text) != text)
        return structs.replace(self, changed_in=kept | dict.fromkeys(changed, self.version))

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this site's record."""
        return f"record/{self.site}"
