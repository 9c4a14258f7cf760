"""Finds the Debian release of a system or a device, and refuses to go back to a lower one.

A Debian release is a number such as 13. It is 0 for a package, and for a recipe whose suite is not
a known code name; nothing is refused then.
"""

from collections.abc import Iterable

from edge.documents.upgrades import Release

OPTION = "debian"
"""The key in `Release.options`."""
FEATURE_PREFIX = "debian/"
"""Starts the feature with which an image device reports the Debian release that it runs."""
FIRST_RELEASE = 12
"""That of the first images."""
IMPLIED_BY_BOOT_LOADER = {"systemd-boot": FIRST_RELEASE, "tryboot": 13}
"""Tutti 0.5.0 and earlier did not record the release, and had only one for each boot loader."""


def number_of_release(release: Release) -> int:
    """Return the Debian release of a system."""
    return _parse(release.options.get(OPTION), release)


def number_of_device(features: Iterable[str], offered: Release) -> int:
    """Return the Debian release that a device runs, given a release of its system."""
    return reported_number(features) or _parse(None, offered)


def reported_number(features: Iterable[str]) -> int:
    """Return the Debian release that a device reports, or 0. Tutti 0.5.0 reports none."""
    texts = (e.removeprefix(FEATURE_PREFIX) for e in features if e.startswith(FEATURE_PREFIX))
    return next((int(text) for text in texts if text.isdecimal()), 0)


def downgrade_reason(committed: int, wanted: int) -> str:
    """Return why a device that has committed one Debian release cannot take another, or ""."""
    if not 0 < wanted < committed:
        return ""
    problem = f"it has committed Debian {committed}, and cannot go back to Debian {wanted}"
    cause = "whose Podman may not read its containers and volumes"
    return f"{problem}, {cause}; upgrade it to a system with debian = {committed}"


def _parse(text: str | None, release: Release) -> int:
    if text is None:
        return IMPLIED_BY_BOOT_LOADER.get(release.options.get("boot", ""), 0)
    return int(text) if text.isdecimal() else 0
