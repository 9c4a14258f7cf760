"""Prints a table of rows from the hub (such as devices) once, or live with ``--watch``.

On a terminal the table is redrawn in place. Otherwise each new or changed row is printed, so that
the output can be read line by line.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click
from msgspec import Struct

from edge.tools.ctl.options import GlobalOptions
from edge.tools.ctl.output import terminal
lazy from edge.tools.ctl.output import live
lazy from edge.tools.ctl.waiting.loop import Poller

type RowFetcher[Row] = Callable[[str, float], tuple[Sequence[Row] | None, str]]
"""A long poll: takes an ETag and a timeout, returns the rows (None if unchanged) and an ETag."""
WATCH_IGNORED_FIELDS = frozenset({"last_seen"})
"""Fields whose changes ``--watch`` ignores."""
WATCH_OPTION = click.option("--watch", "-w", "is_watched", is_flag=True, help="Watch for changes.")


class ListCommand[Row](Struct, frozen=True, kw_only=True):
    """The callbacks of a list command: fetch its rows, and format them as JSON or a table."""

    fetch: RowFetcher[Row]
    data: Callable[[Row], Mapping[str, Any]]
    table: Callable[[Sequence[Row]], str]
    """Formats the rows as a table: a header line, and then exactly one line for each row."""
    key: tuple[str, ...]
    """The fields that identify a row."""


def show[Row](opts: GlobalOptions, listing: ListCommand[Row], *, is_watched: bool) -> None:
    """Print a list command's rows; with ``is_watched``, keep printing changes until Ctrl-C."""
    if is_watched:
        _watch(opts, listing)
        return
    rows, _ = listing.fetch("", 0.0)
    assert rows is not None  # noqa: S101 - None needs an ETag in the request
    if opts.is_json:
        terminal.print_data(opts.format_data([listing.data(row) for row in rows]))
    else:
        terminal.print_data(listing.table(rows))


def diff_row_keys(
    before: Mapping[object, object], after: Mapping[object, object]
) -> tuple[list[object], list[object]]:
    """Return the keys of new or changed rows, and those of removed rows."""
    changed = [key for key, row in after.items() if before.get(key) != row]
    return changed, [key for key in before if key not in after]


def _watch[Row](opts: GlobalOptions, listing: ListCommand[Row]) -> None:
    is_drawn = sys.stdout.isatty() and not opts.is_json
    screen = live.TerminalProgressView(sys.stdout) if is_drawn else None
    log = _ChangeLog(opts, listing)
    poller = Poller(listing.fetch, is_redrawn=is_drawn)
    while True:
        rows = poller.poll()
        if screen and rows is not None:
            screen.show(listing.table(rows).split("\n"), ())
        elif rows is not None:
            log.show(rows)
        poller.pause()


class _ChangeLog[Row]:
    """Prints each row to stdout when it is new or changed."""

    def __init__(self, opts: GlobalOptions, listing: ListCommand[Row]) -> None:
        self._opts = opts
        self._listing = listing
        self._seen: dict[object, object] | None = None

    def show(self, rows: Sequence[Row]) -> None:
        """Print the changed rows, and the header the first time."""
        listing = self._listing
        known = {self._key(row): row for row in rows}
        after = {key: self._stable_fields(row) for key, row in known.items()}
        changed, removed = diff_row_keys(self._seen or {}, after)
        titles, *lines = listing.table(rows).split("\n")
        if self._seen is None and not self._opts.is_json:
            terminal.print_data(titles)
        line_by_key = dict(zip(map(self._key, rows), lines, strict=True))
        for key in changed:
            data = self._opts.format_stream_item(listing.data(known[key]))
            terminal.print_data(data if self._opts.is_json else line_by_key[key])
        for key in removed:
            terminal.print_message(f"{key} was removed")
        self._seen = after

    def _key(self, row: Row) -> object:
        data = self._listing.data(row)
        return "/".join(str(data[field]) for field in self._listing.key)

    def _stable_fields(self, row: Row) -> object:
        data = self._listing.data(row).items()
        return {name: value for name, value in data if name not in WATCH_IGNORED_FIELDS}
