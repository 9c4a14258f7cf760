"""`edge-node install` and `uninstall`: a machine becomes a device, and is one no more.

What a device needs is data for `edge.install.steps`. Before the daemon starts, a test
container has to pass `node.boot.selftest`.
"""

import shutil
import time
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct, field

from edge import files, joinfile
from edge.errors import ConfigError, Unreachable
from edge.install import apparmor, hook, machine, packages, run, steps
from edge.install.steps import File, Needs, Remove, Start
from edge.legible import decoded
from edge.services import firewalls
from edge.settings import FILE_MAX, changed
from node.boot import selftest
from node.containers.container_spec import FLEET_LABEL
from node.device import device as devices
from node.device import nft
from node.settings import DEFAULT_FILE, Settings

PROGRAM, UNIT = "edge-node", "edge-node.service"
JOIN = "/etc/tutti/join.toml"
"""Where the unit looks for the join file."""
UNITS = Path(__file__).parents[1] / "systemd"
TRIAL = "see that Podman can start a container"
RELOAD = "reload Podman's AppArmor profile; containers keep running"
JOINS_WITHIN, LOOK_EVERY = 60.0, 0.5
"""Seconds that a person waits for a device to join; it goes on trying after that."""


class Setup(Struct, frozen=True, kw_only=True):
    """What was asked for: by the file ``join``, with the settings ``written`` down.

    ``status`` is where the daemon says how it does, once it runs.
    """

    settings: Settings
    written: Mapping[str, str] = field(default_factory=dict)
    join: Path | None = None
    status: Path | None = None
    is_dry: bool = False
    is_sure: bool = False
    is_json: bool = False


def install(wish: Setup) -> int:
    """Set the machine up, try Podman, start the daemon, wait until it has joined."""
    if not wish.is_dry:
        machine.need_root("install a device")
    machine.need_extra("node")
    needs = _needs(_join(wish), _settings(wish))
    left = steps.plan(needs, machine.look(needs))
    starts = tuple(each for each in left if isinstance(each, Start))
    before = [each for each in left if each not in starts]
    if wish.join is not None and wish.join.is_file() and str(wish.join) != JOIN:
        before.append(Remove(str(wish.join.absolute())))  # it is a key, and was copied
    # On every run: an earlier one may have ended between writing the rules and this.
    reload = (RELOAD,) if apparmor.loaded_podman_profiles() else ()
    if wish.is_dry:
        run.show((*before, *reload, TRIAL, *starts), as_json=wish.is_json)
        return 0
    run.carry_out(before, is_sure=wish.is_sure)
    if reload:
        run.tell(RELOAD)
        selftest.reload_profiles()
    run.tell(TRIAL)
    selftest.check_container()
    if wall := firewalls.in_the_way(nft.rules()):
        run.tell(f"{firewalls.told(wall)}; to let them pass: {firewalls.cure(wall)}")
    run.carry_out(starts, is_sure=True)
    if machine.IS_RUN.exists():
        run.tell(_joined(wish))
    return 0


def _join(wish: Setup) -> str:
    """Return what the join file says, "" for a device that needs none any more.

    Raises `ConfigError` before anything is changed.
    """
    state, named = wish.settings.state, wish.join
    path = named if named is not None and named.exists() else Path(JOIN)
    if not path.exists():
        if devices.is_member(state):
            return ""
        problem = "cannot install: this device belongs to no fleet yet"
        there = f", and there is no join file {named}" if named else ""
        advice = "give it --join FILE, made by `edgectl token create`"
        raise ConfigError(f"{problem}{there}; {advice}")
    try:
        with path.open("rb") as file:
            text = decoded(file.read(joinfile.JOIN_MAX + 1))
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read the join file {path}: {error}") from error
    fleet = joinfile.parse(text).fleet
    if not devices.is_member(state):
        return text
    if devices.fleet(state) != fleet:
        problem = f"cannot join {fleet!r}: this device is in {devices.fleet(state)!r}"
        raise ConfigError(f"{problem}; `edge-node uninstall --purge` makes it nobody's")
    return ""


def _settings(wish: Setup) -> tuple[File, ...]:
    if not wish.written:
        return ()
    before = decoded(files.read(DEFAULT_FILE, at_most=FILE_MAX) or b"")
    return (File(path=str(DEFAULT_FILE), text=changed(before, wish.written)),)


def _needs(join: str, more: tuple[File, ...] = ()) -> Needs:
    home = machine.home(PROGRAM)
    found = sorted(path for path in UNITS.rglob("*") if path.is_file())
    called = File(path=f"{hook.FOLDER}/{hook.NAME}", text=hook.definition())
    secret = (File(path=JOIN, text=join, mode=0o600),) if join else ()
    return Needs(
        packages=packages.DEVICE,
        files=(packages.PODMAN, apparmor.RULES, called, *more, *secret),
        units=tuple(
            File(
                path=str(path.relative_to(UNITS)),
                text=steps.placed(path.read_text(), home),
            )
            for path in found
        ),
        links=machine.links(PROGRAM, home),
        starts=("edge-guard.service", UNIT),
        shared=("podman.socket",),
    )


def _joined(wish: Setup) -> str:
    """Return who this device is, once it has joined and says how it does.

    Raises `Unreachable` with the daemon's last words when joining takes long.
    """
    until = time.monotonic() + JOINS_WITHIN
    while not (is_member := devices.is_member(wish.settings.state)) or _is_silent(wish):
        if time.monotonic() > until:
            if is_member:
                break
            last = machine.do("journalctl", "-u", UNIT, "-n", "1", "-o", "cat").strip()
            problem = f"cannot join yet: {last or 'edge-node says nothing'}"
            advice = f"it goes on trying, see `journalctl -u {UNIT}`"
            raise Unreachable(f"{problem}; {advice}")
        time.sleep(LOOK_EVERY)
    return "this device is a member of its fleet; `edge-node status` says more"


def _is_silent(wish: Setup) -> bool:
    return wish.status is not None and not wish.status.exists()


def uninstall(wish: Setup, *, purge: bool) -> int:
    """Take back what `install` did; ``purge`` also removes identity and containers."""
    needs = _needs("-")
    left = steps.undo(needs, machine.look(needs))
    state = wish.settings.state
    more = [f"remove all containers of Tutti, and {state}"] if purge else []
    if wish.is_dry:
        run.show((*left, *more), as_json=wish.is_json)
        return 0
    machine.need_root("uninstall")
    if purge and not wish.is_sure:
        question = f"Remove this device's identity in {state}, and its containers?"
        if not run.agrees(question):
            raise ConfigError("cannot go on without a yes; nothing was changed")
    run.carry_out(left, is_sure=True)
    if purge:
        run.tell(more[0])
        _purge(wish.settings)
    else:
        run.tell(f"containers go on, and {state} stays; --purge removes both")
    return 0


def _purge(settings: Settings) -> None:
    """Remove containers and state; volumes hold what others wrote, and stay."""
    ours = machine.do("podman", "ps", "-aq", "--filter", f"label={FLEET_LABEL}").split()
    if ours:
        machine.do("podman", "rm", "--force", "--time", "10", *ours)
    for folder in (settings.state, settings.run):
        shutil.rmtree(folder, ignore_errors=True)
