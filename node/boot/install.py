"""`edge-node install` and `edge-node uninstall`: set up or remove the device service.

`edge.install.steps` plans the work. Before the daemon starts, a test container has to
pass `node.boot.selftest`.
"""

import shutil
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from msgspec import Struct, field

from edge import joinfile
from edge.card import proxyfile
from edge.errors import ConfigError, Unreachable
from edge.install import apparmor, oci_hook, packages, release_paths, runner, steps, system
from edge.install.purge import (
    END_SHUTDOWN_UNIT_SCRIPT,
    REMOVE_NETWORK_SCRIPT,
    STOP_DNS_SCRIPT,
    STORE_RESERVE_FOLDER,
    render_encrypted_store_removal,
)
from edge.install.release_store import NODE_STORE
from edge.install.steps import FileSpec, InstallRequirements, RemoveFile, StartSystemdUnit
from edge.services import firewalls
from edge.util import files
from edge.util.settings import FILE_BYTES_MAX, update_settings_text
from edge.util.text_utils import decode_text
from node.boot import encrypted_install, host_warnings, selftest
from node.containers.container_spec import FLEET_LABEL
from node.device import nft, proxy_store
from node.device.device import has_enrolled, joined_fleet_name
from node.encryption import disk_key, folders
from node.network import forwarding
from node.settings import DEFAULT_SETTINGS_FILE, UPDATER_FOLDER, Settings

PROGRAM = "edge-node"
UNIT_NAME = "edge-node.service"
JOIN_FILE = "/etc/tutti/join.toml"
"""The path at which edge-node.service looks for the join file."""
SYSTEMD_UNIT_DIR = Path(__file__).parents[1] / "systemd"
SELFTEST_STEP_DESCRIPTION = "check that Podman can start a container"
APPARMOR_STEP_DESCRIPTION = "reload Podman's AppArmor profile; containers keep running"
RESET_STEP_DESCRIPTION = "replace the release from `edgectl upgrade` with this installation"
JOIN_TIMEOUT = 60.0
"""Seconds that `edge-node install` waits for enrolment."""
POLL_INTERVAL = 0.5


class InstallOptions(Struct, frozen=True, kw_only=True):
    """Options of `edge-node install`.

    ``join`` is the join file, ``settings_to_save`` go into the settings file, and ``status`` is the
    status file that the running daemon writes.
    """

    settings: Settings
    settings_to_save: Mapping[str, str] = field(default_factory=dict)
    join: Path | None = None
    status: Path | None = None
    dry_run: bool = False
    assume_yes: bool = False
    as_json: bool = False
    proxy: Path | None = None
    """A ``proxy.toml`` to install."""


def install(options: InstallOptions) -> int:
    """Set up the machine, test Podman, start the daemon and wait for enrolment."""
    if not options.dry_run:
        system.require_root("install a device")
    system.require_pip_extra("node")
    settings = options.settings
    proxy_files = _proxy_file(options)
    extra_files = (*_settings_file(options), *proxy_files)
    join_text = _read_join_file(options)
    join = joinfile.parse(join_text) if join_text else None
    unprepared = join if join and encrypted_install.needs_preparation(settings, join) else None
    is_encrypted = joinfile.is_encrypted(join) if join else folders.is_encrypted(settings.state)
    needs = _requirements(join_text, extra_files, is_encrypted=is_encrypted)
    is_adopted = NODE_STORE.is_adopted(Path(system.python_environment_path(PROGRAM)), PROGRAM)
    if is_adopted:  # the updater manages the units, until pip installs another version
        needs = replace(needs, units=())
    reset = (RESET_STEP_DESCRIPTION,) if NODE_STORE.current and not is_adopted else ()
    pending = steps.plan_install(needs, system.inspect_system(needs))
    starts = tuple(each for each in pending if isinstance(each, StartSystemdUnit))
    before = [each for each in pending if each not in starts]
    has_new_proxy = any(steps.WriteFile(each) in pending for each in proxy_files)
    if reset or has_new_proxy or unprepared:
        units = needs.services if reset else (UNIT_NAME,)
        restarts = (StartSystemdUnit(each, restart=True) for each in units)
        starts = (*(each for each in starts if each.unit not in units), *restarts)
    if options.join is not None and options.join.is_file() and str(options.join) != JOIN_FILE:
        before.append(RemoveFile(str(options.join.absolute())))  # a secret, and already copied
    # Reload on every run: an earlier run may have stopped right after writing the rules.
    reload = (APPARMOR_STEP_DESCRIPTION,) if apparmor.loaded_podman_profiles() else ()
    disk = [encrypted_install.describe_preparation(settings, unprepared)] if unprepared else []
    if options.dry_run:
        planned = (*before, *disk, *reset, *reload, SELFTEST_STEP_DESCRIPTION, *starts)
        runner.print_install_steps(planned, as_json=options.as_json)
        _print_host_warnings()
        return 0
    runner.perform_install_steps(before, assume_yes=options.assume_yes)
    if unprepared:
        runner.print_progress(disk[0])
        encrypted_install.prepare(settings, unprepared)
    if reset:
        runner.print_progress(RESET_STEP_DESCRIPTION)
        system.run_command("sh", "-ec", release_paths.RESET_NODE_SCRIPT)
        system.perform_install_step(steps.ReloadSystemd())
    forwarding.prepare_installation(settings)
    _check_containers(settings, reloads_profiles=bool(reload))
    runner.perform_install_steps(starts, assume_yes=True)
    _print_host_warnings()
    if system.SYSTEMD_RUN_DIR.exists():
        runner.print_progress(_wait_for_enrolment(settings.state, options.status))
    return 0


def _check_containers(settings: Settings, *, reloads_profiles: bool) -> None:
    """Run the test container, and report a firewall that blocks containers."""
    if disk_key.is_store_locked(settings):
        runner.print_progress("warning: the device is locked, so Podman cannot be tested")
        return
    if reloads_profiles:
        runner.print_progress(APPARMOR_STEP_DESCRIPTION)
        selftest.reload_apparmor_profiles()
    runner.print_progress(SELFTEST_STEP_DESCRIPTION)
    selftest.run_selftest_container()
    if blocker := firewalls.blocking_firewall(nft.list_ruleset()):
        problem = firewalls.describe_blocking_firewall(blocker)
        command = firewalls.allow_containers_command(blocker)
        runner.print_progress(f"{problem}; to allow them: {command}")


def _print_host_warnings() -> None:
    for warning in host_warnings.find_warnings(Path("/")):
        runner.print_progress(f"warning: {warning}")


def _read_join_file(options: InstallOptions) -> str:
    """Return the join file's text, or "" if the device is already enrolled.

    Raises `ConfigError` before anything is changed.
    """
    state = options.settings.state
    named = options.join
    path = named if named is not None and named.exists() else Path(JOIN_FILE)
    if not path.exists():
        if has_enrolled(state):
            return ""
        problem = "cannot install: this device is not in a fleet yet"
        detail = f", and there is no join file {named}" if named else ""
        advice = "pass --join FILE, a join file from `edgectl token create`"
        raise ConfigError(f"{problem}{detail}; {advice}")
    try:
        with path.open("rb") as file:
            text = decode_text(file.read(joinfile.JOIN_MAX + 1))
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read the join file {path}: {error}") from error
    join = joinfile.parse(text)
    if not has_enrolled(state):
        return text
    if (current := joined_fleet_name(state)) != join.fleet:
        problem = f"cannot join fleet {join.fleet!r}: this device is already in fleet {current!r}"
        raise ConfigError(f"{problem}; run `edge-node uninstall --purge` first")
    if joinfile.is_encrypted(join) and not folders.is_encrypted(state):
        problem = "cannot encrypt this device: it has already joined without encryption"
        raise ConfigError(f"{problem}; install it on a new or erased disk")
    return ""


def _settings_file(options: InstallOptions) -> tuple[FileSpec, ...]:
    if not options.settings_to_save:
        return ()
    before = decode_text(files.read(DEFAULT_SETTINGS_FILE, at_most=FILE_BYTES_MAX) or b"")
    text = update_settings_text(before, options.settings_to_save)
    return (FileSpec(path=str(DEFAULT_SETTINGS_FILE), text=text),)


def _proxy_file(options: InstallOptions) -> tuple[FileSpec, ...]:
    if options.proxy is None:
        return ()
    proxy = proxy_store.load(options.proxy)
    if proxy is None:  # the argument is not shown, as it may be a URL with a password
        advice = 'give the path of a file with the line proxy = "http://HOST:PORT"'
        raise ConfigError(f"cannot use --proxy: {advice}")
    proxyfile.check_exceptions(proxy.no_proxy)
    path = str(options.settings.proxy_file)
    return (FileSpec(path=path, text=proxyfile.render(proxy), mode=files.PRIVATE_MODE),)


def _requirements(
    join: str, extra_files: tuple[FileSpec, ...] = (), *, is_encrypted: bool
) -> InstallRequirements:
    home = system.python_environment_path(PROGRAM)
    units = system.read_units(SYSTEMD_UNIT_DIR, home)
    hook = FileSpec(path=oci_hook.HOOK_FILE, text=oci_hook.render_hook_json(follows_upgrades=True))
    secret = (FileSpec(path=JOIN_FILE, text=join, mode=0o600),) if join else ()
    needs = InstallRequirements(
        packages=packages.DEVICE_PACKAGES,
        files=(packages.PODMAN_CONFIG, apparmor.APPARMOR_RULES_FILE, hook, *extra_files, *secret),
        units=tuple(FileSpec(path=name, text=text) for name, text in units.items()),
        links=system.command_symlinks(PROGRAM, home),
        services=("edge-guard.service", UNIT_NAME),
        shared_services=("podman.socket",),
    )
    if not is_encrypted:
        return needs
    return replace(
        needs,
        packages={**needs.packages, **packages.ENCRYPTED_PACKAGES},
        files=(*needs.files, packages.ENCRYPTED_PODMAN_CONFIG),
        units=(*needs.units, packages.ENCRYPTED_PODMAN_DROP_IN),
    )


def _wait_for_enrolment(state: Path, status: Path | None) -> str:
    """Wait until the device is enrolled and has a status file; return a message.

    Raises `Unreachable` with the daemon's last log line on timeout.
    """
    deadline = time.monotonic() + JOIN_TIMEOUT
    while not (has_joined := has_enrolled(state)) or (status and not status.exists()):
        if time.monotonic() > deadline:
            if has_joined:
                break
            log = system.run_command("journalctl", "-u", UNIT_NAME, "-n", "1", "-o", "cat").strip()
            problem = f"cannot join the fleet yet: {log or 'edge-node has logged nothing'}"
            raise Unreachable(f"{problem}; edge-node keeps trying, see `journalctl -u {UNIT_NAME}`")
        time.sleep(POLL_INTERVAL)
    return "this device has joined its fleet; see `edge-node status` for details"


def uninstall(options: InstallOptions, *, purge: bool) -> int:
    """Undo `install`; ``purge`` also removes the device's identity and containers."""
    needs = _requirements("-", is_encrypted=True)
    pending = steps.plan_uninstall(needs, system.inspect_system(needs))
    state = options.settings.state
    purge_steps = [f"remove all Tutti containers, their network and {state}"] if purge else []
    if options.dry_run:
        runner.print_install_steps((*pending, *purge_steps), as_json=options.as_json)
        return 0
    system.require_root("uninstall")
    question = f"Remove this device's identity in {state}, and its containers?"
    if purge and not options.assume_yes and not runner.ask_for_confirmation(question):
        raise ConfigError("cancelled; nothing was changed")
    # The updater would restart the daemon.
    system.run_command("sh", "-ec", release_paths.STOP_UPDATER_SCRIPT)
    runner.perform_install_steps(pending, assume_yes=True)
    script = release_paths.RESET_NODE_SCRIPT + END_SHUTDOWN_UNIT_SCRIPT + STOP_DNS_SCRIPT
    system.run_command("sh", "-ec", script)
    system.perform_install_step(steps.ReloadSystemd())
    shutil.rmtree(NODE_STORE.folder, ignore_errors=True)
    if purge:
        runner.print_progress(purge_steps[0])
        _purge(options.settings)
    else:
        runner.print_progress(f"kept the running containers and {state}; --purge removes them")
    return 0


def _purge(settings: Settings) -> None:
    """Remove containers, their network and state. Volumes hold user data and are kept."""
    if not disk_key.is_store_locked(settings):  # no container runs on a locked device
        ids = system.run_command("podman", "ps", "-aq", "--filter", f"label={FLEET_LABEL}").split()
        if ids:
            system.run_command("podman", "rm", "--force", "--time", "10", *ids)
    system.run_command("sh", "-ec", REMOVE_NETWORK_SCRIPT)
    proxy_store.save(settings.proxy_file, None)
    shutil.rmtree(STORE_RESERVE_FOLDER, ignore_errors=True)
    script = render_encrypted_store_removal(str(settings.state), str(settings.containers))
    if kept := system.run_command("sh", "-ec", script).strip():
        raise ConfigError(kept)
    for folder in (settings.state, settings.run, settings.state.with_name(UPDATER_FOLDER)):
        shutil.rmtree(folder, ignore_errors=True)
