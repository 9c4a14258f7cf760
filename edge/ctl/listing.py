"""A list of the hub's rows: shown once, or for as long as somebody looks.

On a terminal the list is drawn over itself. Elsewhere each row is printed when it is
new or another one, so that the output can be read line by line.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import click

from edge.ctl.options import Chosen
from edge.ctl.output import live, terminal

Row = TypeVar("Row")
Ask = Callable[[str, float], tuple[Sequence[Row] | None, str]]
"""Takes an ETag and how long to wait; returns other rows, or None, and their ETag."""
RESTLESS = frozenset({"last_seen"})
"""Fields that change while nothing happens."""
WATCH = click.option(
    "--watch", "-w", "is_watched", is_flag=True, help="Go on until Ctrl-C."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing(Generic[Row]):
    """What is listed, and how: for programs, and for people."""

    ask: Ask[Row]
    data: Callable[[Row], Mapping[str, Any]]
    table: Callable[[Sequence[Row]], str]
    """A line of titles and one for each row."""
    key: tuple[str, ...]
    """Fields that tell one row from another."""


def show(chosen: Chosen, listing: Listing[Row], *, is_watched: bool) -> None:
    """Print the list, and go on with what changes if it is watched."""
    if is_watched:
        _watch(chosen, listing)
        return
    rows, _ = listing.ask("", 0.0)
    assert rows is not None  # noqa: S101 - only a question with an ETag has no answer
    if chosen.is_json:
        terminal.show(chosen.data([listing.data(row) for row in rows]))
    else:
        terminal.show(listing.table(rows))


def news(
    before: Mapping[object, object], after: Mapping[object, object]
) -> tuple[list[object], list[object]]:
    """Return the keys of what is new or changed, and of what is gone."""
    fresh = [key for key, row in after.items() if before.get(key) != row]
    return fresh, [key for key in before if key not in after]


def _watch(chosen: Chosen, listing: Listing[Row]) -> None:
    from edge.ctl.deploy.watch import POLL_FOR, REDRAW_EVERY, Watch

    watch = Watch(listing.ask, None)
    is_drawn = sys.stdout.isatty() and not chosen.is_json
    screen = live.Screen(sys.stdout) if is_drawn else None
    log = _Log(chosen, listing)
    rows: Sequence[Row] | None = None
    while True:
        found = watch.look(REDRAW_EVERY if screen else POLL_FOR)
        rows = rows if found is None else found
        if screen and rows is not None:
            screen.show(listing.table(rows).split("\n"), ())
        elif found is not None:
            log.show(found)


class _Log(Generic[Row]):
    """Rows on stdout, each when it is news."""

    def __init__(self, chosen: Chosen, listing: Listing[Row]) -> None:
        self._chosen = chosen
        self._listing = listing
        self._seen: dict[object, object] | None = None

    def show(self, rows: Sequence[Row]) -> None:
        """Print what is not as it was; the titles come once."""
        listing, known = self._listing, {self._key(row): row for row in rows}
        after = {key: self._lasting(row) for key, row in known.items()}
        fresh, gone = news(self._seen or {}, after)
        titles, *lines = listing.table(rows).split("\n")
        if self._seen is None and not self._chosen.is_json:
            terminal.show(titles)
        told = dict(zip(map(self._key, rows), lines, strict=True))
        for key in fresh:
            data = self._chosen.line(listing.data(known[key]))
            terminal.show(data if self._chosen.is_json else told[key])
        for key in gone:
            terminal.tell(f"{key} is gone")
        self._seen = after

    def _key(self, row: Row) -> object:
        data = self._listing.data(row)
        return "/".join(str(data[field]) for field in self._listing.key)

    def _lasting(self, row: Row) -> object:
        data = self._listing.data(row).items()
        return {name: value for name, value in data if name not in RESTLESS}
