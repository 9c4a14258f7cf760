"""Words of others: read as they were saved, and fit to be shown and passed on.

What a hub, a device, a registry or a stranger wrote may hold bytes that move the
cursor, colour the screen or turn text around, and so make a terminal show what is not
so: a second fingerprint, which an operator then approves. It may order systemd about,
or look like a line of ours in a log. Standard library only: a console stays small.
"""

import re
from collections.abc import Iterable

FEW = 3
INSTEAD = "�"
LONG = 400
"""Characters; the longest reason of ours has half of them, and sixteen hubs fit."""
MORE = "…"
PLACE = re.compile(r"line (\d+), column (\d+)")
STEERING = re.compile(
    r"(?:\x1b\[|\x9b)[0-?]{0,64}[ -/]{0,8}[@-~]"  # colours, cursor, screen
    r"|(?:\x1b[]PX^_]|[\x90\x98\x9d-\x9f])[^\x07\x1b\x9c]{0,4096}(?:\x07|\x1b\\|\x9c)"
    r"|\x1b[ -/]{0,8}[0-OQ-WYZ\\`-~]"
)
"""What a program says to its terminal and not to people, in the words of ECMA-48.
What has no end is none of it: nobody hides the rest of a line."""
TAB = 8
UTF_16 = (b"\xff\xfe", b"\xfe\xff")
"""What such a text begins with; ``>`` of Windows PowerShell writes it."""


def decoded(content: bytes) -> str:
    """Return a text as it was saved, without the mark that some editors put first.

    Raises `ValueError` with the place that is no text, and what to do.
    """
    encoding = "utf-16" if content.startswith(UTF_16) else "utf-8-sig"
    try:
        return content.decode(encoding)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        problem = f"it is not UTF-8 text in line {line}; save it as UTF-8"
        raise ValueError(problem) from error


def misread(text: str, error: ValueError) -> str:
    """Return what Python's TOML parser complains of, and what to do where we know.

    It reads TOML 1.0; manifests are read by one that knows 1.1.
    """
    said = str(error)
    found = PLACE.search(said)
    if found is None:
        return said
    line, column = int(found[1]), int(found[2])
    if "key part" in said and _sign(text, line, column) in {"", "}"}:
        return (
            f"{said}; write what is in braces on one line, without a comma at its end"
        )
    return said + lookalike(text, line, column)


def lookalike(text: str, line: int, column: int) -> str:
    """Return what to do about a sign that was copied along, "" for any other.

    Web pages and letters have blanks and quotes of their own.
    """
    sign = _sign(text, line, column)
    if sign == "`":
        return "; leave out the marks of the code block"
    if sign.isascii():
        return ""
    return f"; {sign!r} (U+{ord(sign):04X}) only looks right there: type it anew"


def _sign(text: str, line: int, column: int) -> str:
    """Return the character at a place, "" at the end of its line."""
    return "".join(text.split("\n")[line - 1 : line])[column - 1 : column]


def plain(text: str) -> str:
    """Return one line of as many characters, with a mark for each that might act."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else INSTEAD for each in text)


def printed(text: str) -> str:
    """Return a line as a program meant it for people: no colours, and plain.

    The one way for logs and last lines, on a device and at a terminal.
    """
    if text.isprintable():
        return text
    shown = STEERING.sub("", text.rstrip("\r\n")).expandtabs(TAB)
    return plain(shown)


def line(text: str, at_most: int = LONG) -> str:
    """Return one line of printable text, with single blanks, cut where it is long.

    Rows of blanks go as well: on a terminal they reach the next line.
    """
    start = text[: 4 * at_most]  # nobody counts the words of a megabyte
    shown = "".join(each if each.isprintable() else " " for each in start)
    words = " ".join(shown.split())
    return words if len(words) <= at_most else words[: at_most - 1] + MORE


def few(texts: Iterable[str], at_most: int = FEW, joint: str = ", ") -> str:
    """Return the first of them as a list, and how many more there are, if not one."""
    found = list(texts)
    more = len(found) - at_most
    if more <= 1:
        return joint.join(found)
    return f"{joint.join(found[:at_most])}{joint.rstrip(', ')} and {more} more"


def counted(count: int, what: str) -> str:
    """Return a number of things as people say it: ``1 device``, ``2 devices``."""
    return f"{count} {what}" if count == 1 else f"{count} {what}s"


def nearest(word: str, known: Iterable[str], cutoff: float = 0.6) -> str:
    """Return the known word that was probably meant, "" for none."""
    import difflib  # noqa: PLC0415 - only who made a mistake pays for it

    found = difflib.get_close_matches(word, list(known), n=1, cutoff=cutoff)
    return found[0] if found else ""
