"""The type that marks a manifest's notice as a warning; the public API has only strings."""


class WarningLine(str):
    """A notice that every deploy prints. Other notices are printed only while they are new."""

    __slots__ = ()


def warning_line(text: str) -> WarningLine:
    return WarningLine(f"warning: {text}")
