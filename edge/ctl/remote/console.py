"""This machine's terminal, for a program that runs on a device."""

import codecs
import os
import shutil
import signal
import sys
import termios
import threading
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO

from edge.ctl.remote.stream import Stream
from edge.errors import EdgeError, StoreError
from edge.legible import INSTEAD
from edge.remote import terminal
from edge.remote.bodies import Size

READ = 8 * 1024  # bytes; a paste, or a part of a file
ALLOWED_CONTROLS = frozenset("\n\t")


class OutputSanitizer:
    """Replaces control characters in a container's output, chunk by chunk.

    Escape sequences could move the cursor, change colours or make the terminal type
    something. Only ``exec -t`` passes them through.
    """

    def __init__(self) -> None:
        """Begin between two characters."""
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")

    def clean(self, content: bytes) -> bytes:
        """Return the next part; a character that is cut waits for its rest."""
        return self._marked(self._decoder.decode(content))

    def rest(self) -> bytes:
        """Return what is left at the end."""
        return self._marked(self._decoder.decode(b"", final=True))

    def _marked(self, text: str) -> bytes:
        text = text.replace("\r\n", "\n")
        shown = (
            e if e.isprintable() or e in ALLOWED_CONTROLS else INSTEAD for e in text
        )
        return "".join(shown).encode()


def size() -> Size:
    """Return how large the terminal is, whatever ``COLUMNS`` says of another one."""
    try:
        columns, rows = os.get_terminal_size(sys.stdin.fileno())
    except OSError:
        columns, rows = shutil.get_terminal_size()
    return Size(columns=max(columns, 1), rows=max(rows, 1))


@contextmanager
def raw() -> Iterator[None]:
    """Pass every key on as it is typed, Ctrl-C too; afterwards all is as before."""
    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    try:
        tty.setraw(descriptor, termios.TCSADRAIN)  # what was typed ahead stays
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


def feed(stream: Stream) -> None:
    """Send what is typed or piped in, from a thread of its own, until it ends."""

    def read() -> None:
        with suppress(EdgeError):  # who takes the output hears of it
            while content := os.read(sys.stdin.fileno(), READ):
                stream.send(terminal.INPUT + content)
            stream.finish()

    threading.Thread(target=read, name="input", daemon=True).start()


def follow_size(stream: Stream) -> None:
    """Tell the program when the window is drawn larger or smaller."""

    def tell(_number: int, _frame: object) -> None:
        # Not from here: a signal may come while a part is being sealed.
        threading.Thread(target=send, name="size", daemon=True).start()

    def send() -> None:
        with suppress(EdgeError):
            stream.send(terminal.resized(size()))

    signal.signal(signal.SIGWINCH, tell)


def show(stream: Stream, *, is_raw: bool) -> int:
    """Write what the program says until it ends; return its exit code.

    At a terminal that it does not own, without what would act on it.
    """
    places = {terminal.OUTPUT: sys.stdout.buffer, terminal.ERRORS: sys.stderr.buffer}
    cleaners = {
        kind: OutputSanitizer()
        for kind, place in places.items()
        if place.isatty() and not is_raw
    }
    code = 0
    while (piece := stream.take()) is not None:
        kind, content = piece[:1], piece[1:]
        if kind == terminal.ENDED:
            code = terminal.exit_code(content)
        elif kind in places:
            cleaner = cleaners.get(kind)
            _write(places[kind], cleaner.clean(content) if cleaner else content)
    for kind, cleaner in cleaners.items():
        _write(places[kind], cleaner.rest())
    return code


def _write(place: BinaryIO, content: bytes) -> None:
    try:
        place.write(content)
        place.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        problem = f"cannot write what the program says: {error.strerror}"
        raise StoreError(problem) from error
