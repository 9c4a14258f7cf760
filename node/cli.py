"""Run the device daemon, or show its status.

Exit codes: 0 ok, 1 failure (also if the daemon has written no status), 2 usage,
4 not allowed (the fleet refused this device), 5 hub unreachable,
6 the imported update failed, 7 it has not finished.
"""

# Keep imports light: every command on a device pays for them.
import argparse
import json
import os
import random
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from edge import __version__, joinfile
from edge.errors import (
    ConfigError,
    EdgeError,
    ProxyError,
    RequestError,
    StoreError,
    TemporaryError,
    TrustError,
    Unreachable,
)
from edge.install import extras
from edge.joinfile import JoinFile
from edge.util import debug_log, text_utils
from node import settings, status
from node.device import proxy_store, systemd
from node.device.device import (
    Device,
    has_enrolled,
    is_bound_to_fleet,
    lock_state_folder,
    open_device_state,
)
from node.device.store import WIPE_FILE_NAME
from node.settings import Settings
from node.uplink import enrol, hub_discovery, spool
lazy from node import daemon, promote_command, wipe
lazy from node.boot import bootcount, install, prepare_disk
lazy from node.boot.install import InstallOptions
lazy from node.boot.join import EnrolmentIO, UnattendedEnrolment
lazy from node.bundles.import_command import ImportOptions, import_bundle
lazy from node.containers import processes
lazy from node.encryption import disk_key
lazy from node.lease import guard
lazy from node.network import forwarding

FAILURE = 1
NOT_ALLOWED = 4
UNREACHABLE = 5
MIN_RETRY_DELAY, MAX_RETRY_DELAY = 1.0, 60.0
"""Seconds between enrolment attempts; doubled each time, with jitter."""
ENROLLED_AT_ENV_VAR = "_TUTTI_ENROLLED_AT"
ADDRESS_HANDOVER_TIMEOUT = 5.0  # seconds; a conflict prevents the move
SHUTDOWN_HANDOVER_TIMEOUT = 120.0
"""The most seconds by which a handover delays a shutdown, if a neighbour is slow to take over."""
HANDOVER_POLL_INTERVAL = 0.2
"""Seconds between checks whether `edge-node leave` has moved all replicas to other devices."""
FLAG_HELP = {
    "state": "folder for keys and signed config (default /var/lib/tutti-node)",
    "run": "runtime folder for secrets and status (default /run/tutti-node)",
    "podman": "URL of Podman's API socket",
    "name": "node name to enrol with (default: the host name)",
    "hub": "URL of the hub (default: from the join file or mDNS)",
    "uplink": "bandwidth profile: lan, wan or metered",
}


def main(arguments: Sequence[str] | None = None) -> None:
    """Run one `edge-node` command and exit with its exit code."""
    # These take at least 0.4 MiB, only for `shutil.make_archive`.
    extras.import_without("shutil", "bz2", "lzma", "compression.zstd")
    options = parser().parse_args(arguments)
    debug_log.configure(options.log_level, may_block=False)
    try:
        _check_unknown_variables(options)
        flags = {name: getattr(options, name, None) for name in FLAG_HELP}
        config = settings.load(options.config, os.environ, flags)
        code = options.command(options, config)
        sys.stdout.flush()
    except BrokenPipeError:  # as in `edge-node status | head`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        code = FAILURE
    except EdgeError as error:
        _log(str(error))
        code = _exit_code(error)
    except KeyboardInterrupt:
        code = FAILURE
    sys.exit(code)


def _check_unknown_variables(options: argparse.Namespace) -> None:
    """Fail on unknown ``EDGE_NODE_*`` variables in `status` and `events`; otherwise only warn.

    The daemon must still start after an upgrade, even with a variable that older versions ignored.
    """
    unknown = settings.SETTINGS_READER.unknown_env_var_messages(os.environ)
    if unknown and options.command in {_status, _events}:
        raise ConfigError("; ".join(unknown))
    for problem in unknown:
        print(f"edge-node: warning: {problem}; ignoring it", file=sys.stderr)


def parser() -> argparse.ArgumentParser:
    """Build the argument parser of `edge-node`."""
    formatter = argparse.RawDescriptionHelpFormatter
    root = argparse.ArgumentParser("edge-node", description=__doc__, formatter_class=formatter)
    root.add_argument("--version", action="version", version=__version__)
    commands = root.add_subparsers(required=True, metavar="COMMAND")
    for name, function, text in (
        ("run", _run, "run the daemon, enrolling first if needed"),
        ("status", _status, "show this device's replicas, hub connection and neighbours"),
        ("events", _events, "show this device's event log"),
        ("renew", _renew, "renew this device's certificate now"),
        ("leave", _leave, "move replicas to other devices at this site before a shutdown"),
        ("shutdown", _shutdown, "hand over, stop dependants first, and exit (for systemd)"),
        ("forwarding", _forwarding, "allow or block routing between the physical networks"),
        ("promote", _promote, "start a replicated workload from this device's copy of its data"),
        ("import", _import, "update this site from an offline bundle"),
        ("prepare-disk", _prepare_disk, "encrypt a new device's disk if its join file asks for it"),
        ("guard", _guard, "run the watchdog that stops replicas with expired leases (for systemd)"),
        ("boot-ok", _boot_ok, "mark this boot as successful once edge-node and Podman are stable"),
    ):
        commands.add_parser(name, help=text).set_defaults(command=function)
    run, events, leave = (commands.choices[name] for name in ("run", "events", "leave"))
    run.add_argument("--join", type=Path, help="join file to enrol with; deleted afterwards")
    text = "join file that the device will enrol with"
    commands.choices["prepare-disk"].add_argument("--join", type=Path, required=True, help=text)
    text = "retry enrolment until it succeeds, instead of exiting with an error"
    run.add_argument("--unattended", action="store_true", help=text)
    events.add_argument("-n", type=int, default=50, help="number of events to show (default 50)")
    leave.add_argument("--within", type=float, default=60.0, help="timeout in seconds (default 60)")
    text = "file with the HTTP proxy (default /etc/tutti/proxy.toml)"
    commands.choices["renew"].add_argument("--proxy-file", type=Path, metavar="FILE", help=text)
    text = "with auto, routing is allowed only if a sysctl file in /etc turns forwarding on"
    modes = ("allow", "block", "auto")
    commands.choices["forwarding"].add_argument("mode", nargs="?", choices=modes, help=text)
    promote = commands.choices["promote"]
    promote.add_argument("volume", metavar="DEPLOYMENT/VOLUME", help="a volume of the workload")
    promote.add_argument("--empty", action="store_true", help="start even without a copy")
    promote.add_argument("--allow-damaged", action="store_true", help="accept a damaged copy")
    bundle = commands.choices["import"]
    bundle.add_argument("folder", type=Path, metavar="DIR", help="folder from `bundle export`")
    text = "seconds to follow the rollout (default 1800)"
    bundle.add_argument("--within", type=float, default=1800.0, help=text)
    for command in commands.choices.values():
        _add_common(command)
    _add_install(commands)
    return root


def _add_install(commands: Any) -> None:  # noqa: ANN401 - argparse names no such type
    install = commands.add_parser("install", help="set up this machine as a device")
    install.add_argument("--join", type=Path, help="join file to enrol with; deleted afterwards")
    text = "proxy.toml with the HTTP proxy; saved as /etc/tutti/proxy.toml"
    install.add_argument("--proxy", type=Path, metavar="FILE", help=text)
    install.set_defaults(command=_install)
    uninstall = commands.add_parser("uninstall", help="undo the install command")
    uninstall.add_argument("--purge", action="store_true", help="also delete keys and containers")
    uninstall.set_defaults(command=_uninstall, join=None, proxy=None)
    for name in ("name", "hub", "uplink"):
        install.add_argument(f"--{name}", help=f"{FLAG_HELP[name]}; saved in /etc/tutti/node.toml")
    for command in (install, uninstall):
        command.add_argument("--dry-run", action="store_true", help="only print the planned steps")
        command.add_argument("--yes", action="store_true", help="do not ask for confirmation")
        _add_output(command)
        command.set_defaults(config=None)


def _add_output(parser: argparse.ArgumentParser) -> None:
    formats = ("table", "json")
    parser.add_argument("-o", choices=formats, default="table", dest="output", help="output format")
    text = debug_log.LOG_LEVEL_OPTION_HELP
    parser.add_argument("--log-level", choices=debug_log.LEVELS, help=text)


def _add_common(parser: argparse.ArgumentParser) -> None:
    text = "settings file (default /etc/tutti/node.toml)"
    parser.add_argument("--config", type=Path, help=text)
    _add_output(parser)
    for name, text in FLAG_HELP.items():
        parser.add_argument(f"--{name}", help=text)


def _exit_code(error: EdgeError) -> int:
    if isinstance(error, Unreachable):
        return UNREACHABLE
    return NOT_ALLOWED if isinstance(error, RequestError | TrustError) else FAILURE


def _log(text: str) -> None:
    """Print to stderr, removing control codes that a hub or registry may have sent."""
    print(f"edge-node: {text_utils.replace_unprintable(text)}", file=sys.stderr)


def _run(options: argparse.Namespace, config: Settings) -> int:
    with lock_state_folder(config.state):
        # Notify before enrolment, which can take hours, or systemd would time out.
        systemd.notify("READY=1")
        if _is_wipe_pending(config):
            wipe.run(config)
        device = (_open_unattended if options.unattended else _open_enrolled)(options, config)
        code = daemon.run(device, config, _start_time())
        # Under systemd, only a new sandbox can write to Podman's store.
        is_unlocked = device.is_locked and config.guard != "unit" and disk_key.is_unlocked(config)
        if is_unlocked or _is_wipe_pending(config):
            _reexec()
        return code


def _prepare_disk(options: argparse.Namespace, config: Settings) -> int:
    if not has_enrolled(config.state):  # an enrolled device's daemon may hold the lock
        with lock_state_folder(config.state):
            for change in prepare_disk.prepare(config, _read_join_file(options.join)):
                _log(change)
    return 0


def _is_wipe_pending(config: Settings) -> bool:
    if not (config.state / WIPE_FILE_NAME).exists():
        return False
    return wipe.is_pending(config)


def _open_enrolled(options: argparse.Namespace, config: Settings) -> Device:
    """Load the device's state, and enrol it with the join file if it is not enrolled yet."""
    join = _read_join_file(options.join)
    if join is None and not is_bound_to_fleet(config.state):
        raise _not_joined_error(options.join, config)
    if join is not None and not has_enrolled(config.state):
        prepare_disk.check_prepared(config, join)
    device = open_device_state(config, join, os.urandom, time.time)
    device.store.remove_temp_files()
    if not device.is_enrolled:
        if join is None:
            raise _not_joined_error(options.join, config)
        _enrol(device, join, config)
        _reexec()
    _remove_join_file(options.join, join, device)
    return device


def _not_joined_error(path: Path | None, config: Settings) -> ConfigError:
    """Return the error for a device with neither a fleet nor a join file."""
    problem = f"cannot run: the device in {config.state} has not joined a fleet yet"
    if path is None:
        return ConfigError(f"{problem}; run `edge-node run --join FILE` once")
    advice = "each device needs its own copy of the join file, which is deleted after use"
    return ConfigError(f"{problem}, and there is no join file {path}; {advice}")


def _remove_join_file(path: Path, join: JoinFile | None, device: Device) -> None:
    try:
        if enrol.remove_join_file(path, join, device.ledger):
            _log(f"removed the join file {path}, which is no longer needed")
    except StoreError as error:
        print(f"edge-node: {error}", file=sys.stderr)


def _open_unattended(options: argparse.Namespace, config: Settings) -> Device:
    deps = EnrolmentIO(
        read=_read_join_file, clock=time.time, sleep=time.sleep, random=random.random, log=_log
    )
    enrolment = UnattendedEnrolment(config, options.join, deps)
    device = enrolment.run()
    if enrolment.has_enrolled:
        _reexec()
    return device


def _read_join_file(path: Path | None) -> JoinFile | None:
    if path is None:
        return None
    try:
        with path.open("rb") as file:
            text = text_utils.decode_text(file.read(joinfile.JOIN_MAX + 1))
    except FileNotFoundError:
        return None  # it was removed when the device had enrolled
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read the join file {path}: {error}") from error
    if not text and not path.is_file():
        return None  # a pipe that was already read before the re-exec
    return joinfile.parse(text)


def _start_time() -> float:
    """Return when this process started, or finished enrolment, in seconds of CLOCK_BOOTTIME."""
    if enrolled_at := os.environ.pop(ENROLLED_AT_ENV_VAR, ""):
        return float(enrolled_at)
    return processes.process_start_time(os.getpid()) or 0.0


def _reexec() -> NoReturn:
    """Replace this process with a new run of the same command line.

    This frees the memory that an enrolment has used. It also starts a requested wipe, which runs
    before the daemon does, and the unlocked run of an encrypted device.
    """
    command = [sys.executable, *sys.orig_argv[1:]]
    os.environ[ENROLLED_AT_ENV_VAR] = str(time.clock_gettime(time.CLOCK_BOOTTIME))
    os.execv(sys.executable, command)  # noqa: S606 - this same program


def _enrol(device: Device, join: JoinFile, config: Settings) -> None:
    name = config.name or enrol.node_name_from_hostname(os.uname().nodename)
    pause = MIN_RETRY_DELAY
    while True:
        known = hub_discovery.configured_urls(config.hub, join.hubs, device.ledger)
        device.proxy = proxy_store.load(config.proxy_file)
        try:
            url = enrol.enrol(device, join, name, hub_discovery.candidate_urls(join.fleet, known))
        except TemporaryError as error:
            wait = pause * random.uniform(0.5, 1.0)  # noqa: S311 - only spreads load
            _log(f"{error}; retrying in {wait:.1f} s")
            systemd.notify("WATCHDOG=1", f"STATUS={error}")
            if device.proxy:
                status.write_enrolment_error(config.run, str(error))
            time.sleep(wait)
            pause = min(2 * pause, MAX_RETRY_DELAY)
        else:
            (config.run / status.ENROLMENT_FILE).unlink(missing_ok=True)
            print(f"edge-node: {device.name} is enrolled at {url}", file=sys.stderr)
            return


def _renew(options: argparse.Namespace, config: Settings) -> int:
    """Renew the device's certificate, and pass any config fetched with it to the daemon."""
    device = open_device_state(config, None, os.urandom, time.time)
    if not device.is_enrolled:
        raise ConfigError(f"cannot renew the certificate: {config.state} has no enrolled device")
    device.proxy = proxy_store.load(options.proxy_file or config.proxy_file)
    learned: list[bytes] = []
    known = hub_discovery.configured_urls(config.hub, (), device.ledger)
    last: EdgeError = Unreachable("cannot renew the certificate: no hub URL is known; pass --hub")
    try:
        for url in hub_discovery.candidate_urls(device.ledger.fleet, known):
            try:
                enrol.renew_certificate(device, url, learned)
                return 0
            except (Unreachable, TrustError) as error:
                last = last if isinstance(last, ProxyError) else error
    finally:
        spool.write_documents(config.run, learned)
    raise last


def _import(options: argparse.Namespace, config: Settings) -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # still write the reports
    as_json = options.output == "json"
    arguments = ImportOptions(folder=options.folder, timeout=options.within, as_json=as_json)
    return import_bundle(arguments, config)


def _guard(_: argparse.Namespace, config: Settings) -> int:
    command = guard.watchdog_command(config.run)
    os.execv(command[0], command)  # noqa: S606 - a shell needs a tenth of Python's memory


def _boot_ok(_: argparse.Namespace, config: Settings) -> int:
    if not bootcount.is_boot_counting_active(Path("/")):
        _log("nothing to do: the boot loader is not counting boot attempts")
        return 0
    if bootcount.is_upgrade_trial(Path("/")):
        _log("nothing to do: this boot is the trial of an upgrade, which the updater commits")
        return 0
    bootcount.wait_for_stable_services(config, time.sleep)
    bootcount.mark_boot_good()
    _log("marked this boot as good for the boot loader")
    return 0


def _install(options: argparse.Namespace, config: Settings) -> int:
    return install.install(_install_options(options, config))


def _uninstall(options: argparse.Namespace, config: Settings) -> int:
    return install.uninstall(_install_options(options, config), purge=options.purge)


def _install_options(options: argparse.Namespace, config: Settings) -> Any:  # noqa: ANN401 - imported lazily
    given = {name: getattr(options, name, None) for name in ("name", "hub", "uplink")}
    return InstallOptions(
        settings=config,
        settings_to_save={key: value for key, value in given.items() if value is not None},
        join=options.join,
        proxy=options.proxy,
        status=config.run / status.STATUS_FILE,
        dry_run=options.dry_run,
        assume_yes=options.yes,
        as_json=options.output == "json",
    )


def _leave(options: argparse.Namespace, config: Settings) -> int:
    _hand_over(config, options.within)
    return 0


def _hand_over(config: Settings, timeout: float) -> None:
    """Move the replicas that can fail over to neighbours; raise `ConfigError` if some remain."""
    pid = status.daemon_pid(config.run)
    os.kill(pid, signal.SIGUSR1)
    print("edge-node: moving replicas to other devices at this site", file=sys.stderr)
    until = time.monotonic() + timeout
    address_deadline = min(until, time.monotonic() + ADDRESS_HANDOVER_TIMEOUT)
    site = dict[str, Any]()
    while time.monotonic() < until:
        time.sleep(HANDOVER_POLL_INTERVAL)
        current = status.read(config.run)
        site = current.get("site_view", {})
        if current.get("can_hand_over_address") and time.monotonic() < address_deadline:
            continue
        if site.get("handed_over"):
            print("edge-node: all replicas that can fail over have been moved", file=sys.stderr)
            return
        if site.get("handover_ended"):  # no neighbour can take the rest
            break
    remaining = [each["slot"] for each in site.get("slots", ()) if each["mine"]]
    replicas = ", ".join(remaining) or "all replicas"
    raise ConfigError(f"cannot hand over {replicas} to other devices in time; see edge-node status")


def _shutdown(_options: argparse.Namespace, config: Settings) -> int:
    pid = status.daemon_pid(config.run)
    with suppress(ConfigError):  # the other replicas stop here, and wait for this device
        _hand_over(config, SHUTDOWN_HANDOVER_TIMEOUT)
    os.kill(pid, signal.SIGPWR)
    while status.is_daemon_running(pid):  # the daemon limits its own wait
        time.sleep(HANDOVER_POLL_INTERVAL)
    return 0


def _forwarding(options: argparse.Namespace, config: Settings) -> int:
    routed = sorted(forwarding.configure(config.state, options.mode))
    text = f"allowed for {' and '.join(routed)}" if routed else "blocked"
    is_json = options.output == "json"
    print(json.dumps({"routed": routed}) if is_json else f"routing between networks is {text}")
    return 0


def _promote(options: argparse.Namespace, config: Settings) -> int:
    outcome = promote_command.promote(
        config.run, options.volume, allow_empty=options.empty, allow_damaged=options.allow_damaged
    )
    print(outcome)
    return 0


def _status(options: argparse.Namespace, config: Settings) -> int:
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    current = status.status_with_age(status.read(config.run), now)
    print(json.dumps(current) if options.output == "json" else status.format_status(current))
    return 0


def _events(options: argparse.Namespace, config: Settings) -> int:
    events = status.read_events(config.state)[-options.n :]
    if options.output == "json":
        print(json.dumps(events))
        return 0
    for event in events:
        at = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(event["at"]))
        line = f"{event['kind']:<12} {event['subject']:<16} {event['text']}"
        print(f"{at}  {text_utils.replace_unprintable(line)}")
    return 0


if __name__ == "__main__":
    main()
