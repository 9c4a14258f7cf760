"""`edge-hub install` and `edge-hub uninstall`: set up or remove the hub service.

`edge.install.steps` plans the work. The hub's keys are created before the service
starts, so a second run finds them and never replaces them.
"""

import shutil
import socket
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from msgspec import Struct

from edge.errors import ConfigError, Unreachable
from edge.install import packages, runner, steps, system
from edge.install.release_store import HUB_STORE
from edge.install.steps import FileSpec, InstallRequirements
from hub import settings
from hub.api import server
from hub.broker import apparmor
from hub.keys import identity
from hub.settings import DEFAULT_STATE_FOLDER, SETTINGS_FILE, Settings
from hub.store import backup

PROGRAM = "edge-hub"
UNIT_NAME = "edge-hub.service"
ROUTER_UNIT = "edge-hub-router.service"
ROUTER_UNIT_FILE = Path(__file__).parent / "router" / ROUTER_UNIT
ROUTER_PACKAGES = {"haproxy": ("/usr/sbin/haproxy",)}
SYSTEMD_UNIT_DIR = Path(__file__).parent / "systemd"
PRIVATE_STATE_DIR = Path("/var/lib/private")
"""Where systemd keeps the state of a service with ``DynamicUser=``."""
START_TIMEOUT = 60.0  # seconds to wait for the hub to listen
POLL_INTERVAL = 0.2  # seconds


class InstallOptions(Struct, frozen=True, kw_only=True):
    """Options of `edge-hub install`; ``initialise`` creates the hub's keys and database."""

    settings: Settings
    initialise: Callable[[], object]
    dry_run: bool = False
    assume_yes: bool = False
    as_json: bool = False


def install(options: InstallOptions) -> None:
    """Set up the machine, initialise and start the hub, and wait until it listens."""
    if (folder := options.settings.state) != DEFAULT_STATE_FOLDER:
        raise ConfigError(f"cannot install a hub in {folder}: use {DEFAULT_STATE_FOLDER}")
    system.require_pip_extra("hub")
    system.require_world_readable(system.python_environment_path(PROGRAM), PROGRAM)
    needs = _requirements()
    if options.settings.shared_port:
        needs = _with_router(needs)
    pending = steps.plan_install(needs, system.inspect_system(needs))
    is_new = not identity.hub_identity_exists(DEFAULT_STATE_FOLDER)
    edits = () if is_new else _save_shared_port(options.settings)
    if edits:  # the router restarts with the hub
        others = (each for each in pending if each != steps.StartSystemdUnit(UNIT_NAME))
        pending = (steps.StartSystemdUnit(UNIT_NAME, restart=True), *others)
    init_step = f"create the hub's keys and database in {DEFAULT_STATE_FOLDER}"
    starts = tuple(each for each in pending if isinstance(each, steps.StartSystemdUnit))
    before = tuple(each for each in pending if each not in starts)
    before += (*_edit_apparmor(apparmor.add_rules), *edits)
    if not options.settings.shared_port:
        before += _remove_router()
    if options.dry_run:
        keys = (init_step,) if is_new else ()
        runner.print_install_steps((*before, *keys, *starts), as_json=options.as_json)
        return
    system.require_root("install a hub")
    if is_new or edits:
        _require_free_shared_port(options.settings)
    runner.perform_install_steps(before, assume_yes=options.assume_yes)
    if is_new:
        runner.print_progress(init_step)
        options.initialise()
    if edits:
        backup.chown_to_folder_owner(DEFAULT_STATE_FOLDER)
    runner.perform_install_steps(starts, assume_yes=True)
    if system.SYSTEMD_RUN_DIR.exists():
        _wait_until_listening(options.settings)


def _requirements() -> InstallRequirements:
    if HUB_STORE.current:  # `edge-hub upgrade` manages the units
        return InstallRequirements(packages=packages.HUB_PACKAGES, services=(UNIT_NAME,))
    home = system.python_environment_path(PROGRAM)
    text = steps.rewrite_unit_for_venv((SYSTEMD_UNIT_DIR / UNIT_NAME).read_text(), home)
    return InstallRequirements(
        packages=packages.HUB_PACKAGES,
        units=(FileSpec(path=UNIT_NAME, text=text),),
        links=system.command_symlinks(PROGRAM, home),
        services=(UNIT_NAME,),
    )


def _with_router(needs: InstallRequirements) -> InstallRequirements:
    return replace(
        needs,
        packages={**needs.packages, **ROUTER_PACKAGES},
        units=(*needs.units, FileSpec(path=ROUTER_UNIT, text=ROUTER_UNIT_FILE.read_text())),
        services=(*needs.services, ROUTER_UNIT),
    )


def _require_free_shared_port(config: Settings) -> None:
    """Raise `ConfigError` if another program has the shared port, before anything is changed."""
    if config.shared_port:
        advice = "stop the program that uses it, or choose another --shared-port"
        server.bind(config.api_address.host, config.shared_port, advice).close()


def _remove_router() -> tuple[steps.InstallStep, ...]:
    """Return the steps that remove HAProxy's systemd unit, even if that unit has failed."""
    path = f"{steps.ETC_SYSTEMD_UNIT_DIR}/{ROUTER_UNIT}"
    if not Path(path).exists():
        return ()
    return (steps.StopSystemdUnit(ROUTER_UNIT), steps.RemoveFile(path), steps.ReloadSystemd())


def _save_shared_port(config: Settings) -> tuple[steps.InstallStep, ...]:
    """Return the step that writes a changed ``shared_port`` to an existing hub's settings."""
    path = str(DEFAULT_STATE_FOLDER / SETTINGS_FILE)
    old = system.read_file(path) or FileSpec(path=path, text="", mode=0o600)
    saved = settings.SETTINGS_READER.read_file(Path(path), old.text.encode())
    if saved.get("shared_port", 0) == config.shared_port:
        return ()
    text = settings.replace_in_toml(old.text.encode(), "shared_port", config)
    settings.load({}, {}, text)  # the service does not get this command's other flags
    return (steps.WriteFile(replace(old, text=text.decode())),)


def _edit_apparmor(edit: Callable[[str], str]) -> tuple[steps.InstallStep, ...]:
    """Return the steps that edit Mosquitto's local AppArmor rules, if AppArmor is installed.

    The rules are added even if Mosquitto has no profile yet: a system upgrade may bring one.
    """
    path = apparmor.LOCAL_RULES_FILE
    old = system.read_file(path) or FileSpec(path=path, text="")
    if not Path(path).parent.is_dir() or edit(old.text) == old.text:
        return ()
    write = steps.WriteFile(replace(old, text=edit(old.text)))
    has_profile = Path(apparmor.PROFILE_FILE).exists()
    return (write, steps.ReloadAppArmorProfile(apparmor.PROFILE_FILE)) if has_profile else (write,)


def _wait_until_listening(config: Settings) -> None:
    api = config.api_address
    host = api.local_host
    deadline = time.monotonic() + START_TIMEOUT
    while True:
        try:
            socket.create_connection((host, api.port), POLL_INTERVAL).close()
        except OSError as error:
            if time.monotonic() < deadline:
                time.sleep(POLL_INTERVAL)
                continue
            log = system.run_command("journalctl", "-u", UNIT_NAME, "-n", "1", "-o", "cat").strip()
            problem = f"cannot reach the hub at {host}:{api.port}: {log or error}"
            raise Unreachable(f"{problem}; see `journalctl -u {UNIT_NAME}`") from error
        return


def uninstall(options: InstallOptions, *, purge: bool) -> None:
    """Undo `install`; ``purge`` also removes the hub's keys and data."""
    needs = _requirements()
    pending = _remove_router() + steps.plan_uninstall(needs, system.inspect_system(needs))
    pending += _edit_apparmor(apparmor.remove_rules)
    purge_step = f"remove the hub's keys and database in {DEFAULT_STATE_FOLDER}"
    if options.dry_run:
        planned = (*pending, purge_step) if purge else pending
        runner.print_install_steps(planned, as_json=options.as_json)
        return
    system.require_root("uninstall")
    question = f"Remove the hub's keys in {DEFAULT_STATE_FOLDER}? Without a backup they are lost."
    if purge and not options.assume_yes and not runner.ask_for_confirmation(question):
        raise ConfigError("cancelled; nothing was changed")
    runner.perform_install_steps(pending, assume_yes=True)
    if not purge:
        runner.print_progress(f"kept {DEFAULT_STATE_FOLDER}; use --purge to remove it")
        return
    runner.print_progress(purge_step)
    if DEFAULT_STATE_FOLDER.is_symlink():
        DEFAULT_STATE_FOLDER.unlink()
    for folder in (DEFAULT_STATE_FOLDER, PRIVATE_STATE_DIR / DEFAULT_STATE_FOLDER.name):
        shutil.rmtree(folder, ignore_errors=True)
