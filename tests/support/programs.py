"""Our programs as a person starts them, minus the time in which they import themselves.

A real command in a process of its own, with its own arguments, files and exit code. But
it is forked from one that has the modules already: tests type a thousand commands, and
importing is most of what a short one does. That the programs start from nothing, and
how long it takes, is held by other tests.
"""

import ctypes
import importlib
import multiprocessing
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from edge.ctl.main import COMMANDS

EDGECTL, HUB = "edge.ctl.main", "hub.cli"
COMMANDS_OF_EDGECTL = {place.partition(":")[0] for place, _ in COMMANDS.values()}
LATE = ("alembic.context", "hub.daemon", *sorted(COMMANDS_OF_EDGECTL))
"""What they import only when they need it."""
STREAMS = (("stdin", os.O_RDONLY, "r"), ("stdout", os.O_WRONLY, "w"), ("stderr", os.O_WRONLY, "w"))
CLONE_NEWNS = 0x20000  # linux/sched.h
SERVER = multiprocessing.get_context("forkserver")
SERVER.set_forkserver_preload([__name__, EDGECTL, HUB, *LATE])


def run(
    program: str,
    words: tuple[str, ...],
    *,
    environment: Mapping[str, str],
    folder: Path,
    given: bytes = b"",
    within: float | None = None,
    mounts: Path | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a program in a folder; no terminal is there, so it can ask nobody.

    ``mounts`` is a mount namespace to run it in.
    """
    with TemporaryDirectory() as name:
        said = Path(name)
        (said / "stdin").write_bytes(given)
        for each in ("stdout", "stderr"):
            (said / each).touch()
        place = (str(folder), name, dict(environment))
        running = SERVER.Process(
            target=_become, args=(program, words, *place), kwargs={"mounts": mounts}
        )
        running.start()
        running.join(within)
        code = running.exitcode
        if code is None:
            running.kill()
            running.join()
        running.close()
        heard = [(said / each).read_text() for each in ("stdout", "stderr")]
        if code is None:
            raise subprocess.TimeoutExpired(words, within or 0.0, *heard)
        return subprocess.CompletedProcess(words, code, *heard)


def _become(
    program: str,
    words: tuple[str, ...],
    folder: str,
    streams: str,
    environment: Mapping[str, str],
    *,
    mounts: Path | None,
) -> None:
    os.setsid()
    if mounts is not None:
        with mounts.open("rb") as namespace:
            failed = ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNS)
        assert not failed, f"cannot enter {mounts}"
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    for number, (name, flags, mode) in enumerate(STREAMS):
        os.dup2(os.open(Path(streams) / name, flags), number)
        setattr(sys, name, os.fdopen(number, mode, closefd=False))
    sys.argv = [program, *words]
    importlib.import_module(program).main()
