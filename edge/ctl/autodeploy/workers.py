"""Runs a function in a child process, which can be stopped at any point and leaks nothing.

The child is forked, so it starts with the modules loaded and the operator's key unlocked. The
parent must not start threads.
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from multiprocessing import Pipe
from typing import NoReturn

from edge.ctl import main
from edge.ctl.build.cancellation import CLEANUP_TIMEOUT

STOP_TIMEOUT = CLEANUP_TIMEOUT + 5.0
"""Seconds for a child to end its builder and delete its temporary files."""
PARENT_CHECK_INTERVAL = 1.0
Send = Callable[[object], None]


class Worker:
    """A running child. Its function gets a `Send`, and its errors are printed as a command's."""

    def __init__(self, function: Callable[[Send], object]) -> None:
        """Start the child."""
        self._reader, writer = Pipe(duplex=False)
        self.exit_code: int | None = None
        sys.stdout.flush()
        parent, self._pid = os.getpid(), os.fork()
        if not self._pid:
            _run_child(lambda: function(writer.send), parent)
        writer.close()

    def poll(self) -> list[object]:
        """Update `exit_code`, and return the messages that the child has sent."""
        self._reap()
        messages = []
        with suppress(EOFError, OSError):
            while self._reader.poll():
                messages.append(self._reader.recv())
        return messages

    def stop(self) -> None:
        """End the child, and wait for it. `poll` still returns its last messages."""
        if self.exit_code is None:
            os.kill(self._pid, signal.SIGTERM)
        deadline = time.monotonic() + STOP_TIMEOUT
        while not self._reap():
            if time.monotonic() > deadline:
                os.kill(self._pid, signal.SIGKILL)
            time.sleep(0.01)

    def _reap(self) -> bool:
        if self.exit_code is None:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
            self.exit_code = os.waitstatus_to_exitcode(status) if pid else None
        return self.exit_code is not None


def _run_child(function: Callable[[], object], parent: int) -> NoReturn:
    code = 1
    try:
        signal.signal(signal.SIGINT, lambda *_: None)  # the parent handles Ctrl-C
        signal.signal(signal.SIGTERM, _exit_once)
        threading.Thread(target=_stop_with_parent, args=(parent,), daemon=True).start()
        code = main.run(function)
    finally:
        os._exit(code)


def _exit_once(*_: object) -> NoReturn:
    signal.signal(signal.SIGTERM, lambda *_: None)  # a second signal would interrupt the cleanup
    sys.exit(1)


def _stop_with_parent(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(PARENT_CHECK_INTERVAL)
    os.kill(os.getpid(), signal.SIGTERM)
