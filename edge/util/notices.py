"""Marks the warnings among a manifest's notices, whose released type is a tuple of strings."""


class WarningLine(str):
    """A notice that every deploy prints. Other notices are printed only while they are new."""

    __slots__ = ()


def warning_line(text: str) -> WarningLine:
    return WarningLine(f"warning: {text}")
