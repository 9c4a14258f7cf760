"""The record of a site: the signed document with its time zone, opening hours and values."""

from typing import Annotated

from msgspec import Meta

from edge.documents.base import SettingsDocument
from edge.model import Hours, Since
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
    is_removed: bool = False
    """Whether the site was removed. Its record stays, empty, so that versions only grow."""

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this site's record."""
        return f"record/{self.site}"
