"""`edge-hub install` and `edge-hub uninstall`: set up or remove the hub service.

`edge.install.steps` plans the work. The hub's keys are created before the service
starts, so a second run finds them and never replaces them.
"""

import shutil
import socket
import time
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct

from edge.errors import ConfigError, Unreachable
from edge.install import machine, packages, run, steps
from edge.install.steps import File, Needs
from hub.keys import identity
from hub.settings import EVERYWHERE, LOOPBACK, STATE, Settings

PROGRAM, UNIT = "edge-hub", "edge-hub.service"
UNITS = Path(__file__).parent / "systemd"
PRIVATE = Path("/var/lib/private")
"""Where systemd keeps the state of a service with ``DynamicUser=``."""
ANSWERS_WITHIN, LOOK_EVERY = 60.0, 0.2
"""Seconds to wait for the hub to listen, and between attempts."""


class Setup(Struct, frozen=True, kw_only=True):
    """Options of the command; ``initialise`` creates the hub's keys and database."""

    settings: Settings
    begin: Callable[[], object]
    is_dry: bool = False
    is_sure: bool = False
    is_json: bool = False


def install(options: Setup) -> None:
    """Set up the machine, initialise and start the hub, and wait until it listens."""
    if options.settings.state != STATE:
        raise ConfigError(
            f"cannot install a hub in {options.settings.state}: use {STATE}"
        )
    machine.need_extra("hub")
    machine.need_open(machine.home(PROGRAM), PROGRAM)
    needs = _requirements()
    pending = steps.plan(needs, machine.look(needs))
    is_new = not identity.exists(STATE)
    init_step = f"create the hub's keys and database in {STATE}"
    starts = tuple(each for each in pending if isinstance(each, steps.Start))
    before = tuple(each for each in pending if each not in starts)
    if options.is_dry:
        keys = (init_step,) if is_new else ()
        run.show((*before, *keys, *starts), as_json=options.is_json)
        return
    machine.need_root("install a hub")
    run.carry_out(before, is_sure=options.is_sure)
    if is_new:
        run.tell(init_step)
        options.begin()
    run.carry_out(starts, is_sure=True)
    if machine.IS_RUN.exists():
        _wait_until_listening(options.settings)


def _requirements() -> Needs:
    home = machine.home(PROGRAM)
    text = steps.placed((UNITS / UNIT).read_text(), home)
    return Needs(
        packages=packages.HUB,
        units=(File(path=UNIT, text=text),),
        links=machine.links(PROGRAM, home),
        starts=(UNIT,),
    )


def _wait_until_listening(settings: Settings) -> None:
    api = settings.api
    host = LOOPBACK[1] if api.host in EVERYWHERE else api.host
    deadline = time.monotonic() + ANSWERS_WITHIN
    while True:
        try:
            socket.create_connection((host, api.port), LOOK_EVERY).close()
        except OSError as error:
            if time.monotonic() < deadline:
                time.sleep(LOOK_EVERY)
                continue
            log = machine.do("journalctl", "-u", UNIT, "-n", "1", "-o", "cat").strip()
            problem = f"cannot reach the hub at {host}:{api.port}: {log or error}"
            raise Unreachable(f"{problem}; see `journalctl -u {UNIT}`") from error
        return


def uninstall(options: Setup, *, purge: bool) -> None:
    """Undo `install`; ``purge`` also removes the hub's keys and data."""
    needs = _requirements()
    pending = steps.undo(needs, machine.look(needs))
    purge_step = f"remove the hub's keys and database in {STATE}"
    if options.is_dry:
        run.show((*pending, *((purge_step,) if purge else ())), as_json=options.is_json)
        return
    machine.need_root("uninstall")
    question = f"Remove the hub's keys in {STATE}? Without a backup they are lost."
    if purge and not options.is_sure and not run.agrees(question):
        raise ConfigError("cancelled; nothing was changed")
    run.carry_out(pending, is_sure=True)
    if not purge:
        run.tell(f"kept {STATE}; use --purge to remove it")
        return
    run.tell(purge_step)
    if STATE.is_symlink():
        STATE.unlink()
    for folder in (STATE, PRIVATE / STATE.name):
        shutil.rmtree(folder, ignore_errors=True)
