"""The ``@{key}`` placeholders of a Compose file. Any other ``@{`` is literal."""

import re
from collections.abc import Iterable

from edge.names import LABEL_KEY
from edge.tools.ctl.compose.document.nodes import YamlCursor

PLACEHOLDER_IN_SECRET = (
    "values are not inserted into secrets; use a secret with `per`, or list the variable under"  # noqa: S105
    " `public` in the top-level `x-edge`"
)
_OPENING = re.compile(rf"@\{{(?:({LABEL_KEY.pattern})\}})?")


def takes_placeholders(top: YamlCursor, services: Iterable[YamlCursor]) -> bool:
    """Return whether a file is written for Tutti; any other keeps its meaning under Compose."""
    return any(each.is_map and "x-edge" in each.lenient_entries() for each in (top, *services))


def to_template(text: str, *, is_enabled: bool) -> str:
    """Escape each ``@{`` in a text, except in its placeholders if the file takes them."""
    return _OPENING.sub(lambda mark: mark[0] if is_enabled and mark[1] else f"@{mark[0]}", text)


def has_placeholder(text: str) -> bool:
    return any(mark[1] for mark in _OPENING.finditer(text))
