"""`edge-node install` and `edge-node uninstall`: set up or remove the device service.

`edge.install.steps` plans the work. Before the daemon starts, a test container has to
pass `node.boot.selftest`.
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
TRIAL = "check that Podman can start a container"
RELOAD = "reload Podman's AppArmor profile; containers keep running"
JOINS_WITHIN, LOOK_EVERY = 60.0, 0.5
"""Seconds to wait for enrolment, and between checks. The daemon keeps trying after."""


class Setup(Struct, frozen=True, kw_only=True):
    """Options of the command.

    ``join`` is the join file, ``settings_to_save`` go into the settings file, and
    ``status`` is the status file that the running daemon writes.
    """

    settings: Settings
    written: Mapping[str, str] = field(default_factory=dict)
    join: Path | None = None
    status: Path | None = None
    is_dry: bool = False
    is_sure: bool = False
    is_json: bool = False


def install(opts: Setup) -> int:
    """Set up the machine, test Podman, start the daemon and wait for enrolment."""
    if not opts.is_dry:
        machine.need_root("install a device")
    machine.need_extra("node")
    needs = _requirements(_read_join_file(opts), _settings_file(opts))
    pending = steps.plan(needs, machine.look(needs))
    starts = tuple(each for each in pending if isinstance(each, Start))
    before = [each for each in pending if each not in starts]
    if opts.join is not None and opts.join.is_file() and str(opts.join) != JOIN:
        before.append(Remove(str(opts.join.absolute())))  # a secret, and already copied
    # Reload on every run: an earlier run may have stopped right after writing the
    # rules.
    reload = (RELOAD,) if apparmor.loaded_podman_profiles() else ()
    if opts.is_dry:
        run.show((*before, *reload, TRIAL, *starts), as_json=opts.is_json)
        return 0
    run.carry_out(before, is_sure=opts.is_sure)
    if reload:
        run.tell(RELOAD)
        selftest.reload_profiles()
    run.tell(TRIAL)
    selftest.check_container()
    if blocker := firewalls.in_the_way(nft.rules()):
        run.tell(f"{firewalls.told(blocker)}; to allow them: {firewalls.cure(blocker)}")
    run.carry_out(starts, is_sure=True)
    if machine.IS_RUN.exists():
        run.tell(_wait_for_enrolment(opts))
    return 0


def _read_join_file(options: Setup) -> str:
    """Return the join file's text, or "" if the device is already enrolled.

    Raises `ConfigError` before anything is changed.
    """
    state, named = options.settings.state, options.join
    path = named if named is not None and named.exists() else Path(JOIN)
    if not path.exists():
        if devices.is_member(state):
            return ""
        problem = "cannot install: this device is not in a fleet yet"
        detail = f", and there is no join file {named}" if named else ""
        advice = "pass --join FILE, a join file from `edgectl token create`"
        raise ConfigError(f"{problem}{detail}; {advice}")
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
        raise ConfigError(f"{problem}; run `edge-node uninstall --purge` first")
    return ""


def _settings_file(options: Setup) -> tuple[File, ...]:
    if not options.written:
        return ()
    before = decoded(files.read(DEFAULT_FILE, at_most=FILE_MAX) or b"")
    return (File(path=str(DEFAULT_FILE), text=changed(before, options.written)),)


def _requirements(join: str, extra_files: tuple[File, ...] = ()) -> Needs:
    home = machine.home(PROGRAM)
    unit_files = sorted(path for path in UNITS.rglob("*") if path.is_file())
    hook_file = File(path=f"{hook.FOLDER}/{hook.NAME}", text=hook.definition())
    secret = (File(path=JOIN, text=join, mode=0o600),) if join else ()
    return Needs(
        packages=packages.DEVICE,
        files=(packages.PODMAN, apparmor.RULES, hook_file, *extra_files, *secret),
        units=tuple(
            File(
                path=str(path.relative_to(UNITS)),
                text=steps.placed(path.read_text(), home),
            )
            for path in unit_files
        ),
        links=machine.links(PROGRAM, home),
        starts=("edge-guard.service", UNIT),
        shared=("podman.socket",),
    )


def _wait_for_enrolment(opts: Setup) -> str:
    """Wait until the device is enrolled and has a status; return a message.

    Raises `Unreachable` with the daemon's last log line on timeout.
    """
    deadline = time.monotonic() + JOINS_WITHIN
    state = opts.settings.state
    while not (is_member := devices.is_member(state)) or _no_status(opts):
        if time.monotonic() > deadline:
            if is_member:
                break
            log = machine.do("journalctl", "-u", UNIT, "-n", "1", "-o", "cat").strip()
            problem = f"cannot join yet: {log or 'edge-node has logged nothing'}"
            advice = f"it keeps trying, see `journalctl -u {UNIT}`"
            raise Unreachable(f"{problem}; {advice}")
        time.sleep(LOOK_EVERY)
    return "this device has joined its fleet; see `edge-node status` for details"


def _no_status(options: Setup) -> bool:
    return options.status is not None and not options.status.exists()


def uninstall(options: Setup, *, purge: bool) -> int:
    """Undo `install`; ``purge`` also removes the identity and the containers."""
    needs = _requirements("-")
    pending = steps.undo(needs, machine.look(needs))
    state = options.settings.state
    purge_steps = [f"remove all Tutti containers and {state}"] if purge else []
    if options.is_dry:
        run.show((*pending, *purge_steps), as_json=options.is_json)
        return 0
    machine.need_root("uninstall")
    if purge and not options.is_sure:
        question = f"Remove this device's identity in {state}, and its containers?"
        if not run.agrees(question):
            raise ConfigError("cancelled; nothing was changed")
    run.carry_out(pending, is_sure=True)
    if purge:
        run.tell(purge_steps[0])
        _purge(options.settings)
    else:
        run.tell(f"kept the running containers and {state}; use --purge to remove both")
    return 0


def _purge(settings: Settings) -> None:
    """Remove containers and state. Volumes hold user data and are kept."""
    ids = machine.do("podman", "ps", "-aq", "--filter", f"label={FLEET_LABEL}").split()
    if ids:
        machine.do("podman", "rm", "--force", "--time", "10", *ids)
    for folder in (settings.state, settings.run):
        shutil.rmtree(folder, ignore_errors=True)
