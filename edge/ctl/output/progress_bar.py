"""A progress bar on a terminal, or one line for each step elsewhere."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click

from edge.ctl.output import terminal
from edge.text_utils import replace_unprintable

ProgressCallback = Callable[[str, float], None]
BAR_RESOLUTION = 1000
"""The number of steps in the progress bar; more than any terminal has columns."""
BAR_WIDTH = 24
STEP_TEXT_MAX = 40
"""The most characters of the current step's description that are shown beside the bar."""


@contextmanager
def show_progress(label: str) -> Iterator[ProgressCallback]:
    """Yield a callback that takes the current step and the progress from 0 to 1."""
    if not sys.stderr.isatty():
        yield _line_reporter()
        return
    with click.progressbar(
        length=BAR_RESOLUTION,
        label=label,
        file=sys.stderr,
        width=BAR_WIDTH,
        item_show_func=lambda what: replace_unprintable(what or "")[:STEP_TEXT_MAX],
    ) as bar:

        def report(what: str, share: float) -> None:
            bar.update(max(0, round(share * BAR_RESOLUTION) - bar.pos), what)

        yield report


def _line_reporter() -> ProgressCallback:
    """Return a callback that prints each kind of step once, to keep logs short."""
    printed: set[str] = set()

    def report(what: str, _share: float) -> None:
        kind = what.partition(" ")[0]
        if kind and kind not in printed:
            printed.add(kind)
            terminal.print_message(what)

    return report
