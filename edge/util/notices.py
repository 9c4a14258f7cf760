"""Distinguishes warnings from other messages about a manifest.

A warning is a subclass of `str`, because the public API returns all these messages as strings.
"""


class WarningLine(str):
    """A warning about a manifest, which `edgectl deploy` prints every time.

    Any other message about a manifest is normally printed only the first time that it appears.
    """

    __slots__ = ()


def warning_line(text: str) -> WarningLine:
    return WarningLine(f"warning: {text}")
