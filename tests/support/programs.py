"""Runs edgectl and edge-hub without paying for their imports each time.

Each command gets its own process, arguments, streams and exit code, but is forked from a server
that has already imported the modules. Tests run a thousand commands, and imports dominate a short
one. Other tests cover cold starts and their duration.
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
COMMANDS_OF_EDGECTL = {f"edge.ctl.commands.{at.partition(':')[0]}" for at, _ in COMMANDS.values()}
LATE = ("alembic.context", "hub.daemon", *sorted(COMMANDS_OF_EDGECTL))
"""Modules that the programs import lazily."""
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
    """Run a program in a folder, without a terminal, so that it cannot prompt.

    ``mounts`` is a mount namespace to run it in.
    """
    with TemporaryDirectory() as name:
        streams = Path(name)
        (streams / "stdin").write_bytes(given)
        for each in ("stdout", "stderr"):
            (streams / each).touch()
        place = (str(folder), name, dict(environment))
        running = SERVER.Process(
            target=_run_in_child, args=(program, words, *place), kwargs={"mounts": mounts}
        )
        running.start()
        running.join(within)
        code = running.exitcode
        if code is None:
            running.kill()
            running.join()
        running.close()
        outputs = [(streams / each).read_text() for each in ("stdout", "stderr")]
        if code is None:
            raise subprocess.TimeoutExpired(words, within or 0.0, *outputs)
        return subprocess.CompletedProcess(words, code, *outputs)


def _run_in_child(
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
