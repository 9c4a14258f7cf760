"""Renders pages with Jinja2; the only module that imports it.

All text is escaped and stripped of control characters, so markup or bidirectional
overrides in a name have no effect. A template marks each live part with ``{% call
live("name") %}``: a single element whose ``id`` is that name.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

from msgspec import Struct, field
lazy from jinja2 import Environment, PackageLoader, StrictUndefined

from edge.util.text_utils import replace_unprintable

HTTP_OK = 200
HTTP_NOT_FOUND = 404


class RenderedPage(Struct, frozen=True, kw_only=True):
    """A rendered page: its full HTML, and the elements that are updated live in the browser."""

    page: str
    parts: Mapping[str, str] = field(default_factory=dict)
    """Element ID → that element's HTML."""
    status: int = HTTP_OK


def render(template: str, values: Mapping[str, Any], status: int = HTTP_OK) -> RenderedPage:
    """Return a template filled with values."""
    parts: dict[str, str] = {}

    def live(name: str, caller: Callable[[], str]) -> str:
        parts[name] = caller()
        return parts[name]

    page = _environment().get_template(template).render(**values, live=live)
    return RenderedPage(page=page, parts=parts, status=status)


@cache
def _environment() -> Environment:
    loader = PackageLoader("hub.dashboard.pages")
    return Environment(
        loader=loader, autoescape=True, undefined=StrictUndefined, finalize=_sanitise
    )


def _sanitise(value: object) -> object:
    """Remove control characters from a value; our own markup is left unchanged."""
    if type(value) is str and not value.isprintable():
        return replace_unprintable(" ".join(value.split()))
    return value
