"""The updater's composition root, which ``edge-upgrade.service`` runs.

``--check`` is the dry run of a release on trial. Other releases call it, so it never changes.
"""

import sys
import time
from functools import partial
from pathlib import Path

from edge import files
from edge.documents import Upgrade
from edge.errors import ConfigError, EdgeError, TrustError
from edge.install import system
from edge.trust import Accepted, Ledger, authority, judge
from node import settings
from node.boot import selftest
from node.device import device, systemd
from node.device.store import StateStore
from node.lease.guard import LeaseGuard
from node.upgrade.exchange import Exchange
from node.upgrade.installer import Installer
from node.upgrade.messages import Record
from node.upgrade.package import PackageInstaller
from node.upgrade.slots import SYSTEM_FILE, SlotInstaller
from node.upgrade.updater import Updater

IMAGE_SETTINGS_FILE = Path("/run/tutti/node.toml")
JOURNAL_LINES = 200
GUARD_TIMEOUT = 20.0  # seconds
WATCHDOG_MICROSECONDS = 360_000_000
"""The time after a poll at which systemd kills the updater. It includes the self-test."""


def main() -> None:
    """Run the updater once, or with ``--check`` test that it and Podman work."""
    try:
        file = IMAGE_SETTINGS_FILE if IMAGE_SETTINGS_FILE.exists() else None
        exchange = Exchange(settings.load(file, {}, {}))
        updater = Updater(
            exchange=exchange,
            installer=_create_installer(exchange.settings.run),
            load_upgrade=partial(load_upgrade, exchange.settings.state),
            save_journal=partial(_save_journal, exchange.failure_log),
            reboot=_reboot,
            clock=_clock,
            sleep=_sleep,
            log=partial(print, flush=True),
        )
        if sys.argv[1:] == ["--check"]:
            updater.installer.inspect()
            if (exchange.read_record() or Record()).target:  # the bridge signs no upgrade
                updater.load_upgrade()
            selftest.run_selftest_container()
        elif sys.argv[1:]:
            raise ConfigError(f"cannot use {sys.argv[1]!r}: the only option is --check")
        else:
            updater.run()
    except (EdgeError, OSError) as error:
        sys.exit(str(error))


def load_upgrade(state: Path) -> Upgrade:
    """Verify the stored upgrade against the fleet's root key, without writing anything."""
    fleet, root = device.read_anchor(state)
    ledger = Ledger(fleet=fleet, anchor=root)
    store = StateStore(state)
    for data in (*store.envelopes("trust"), *store.envelopes("upgrade")):
        if isinstance(verdict := judge(data, ledger, None), Accepted):
            ledger.record(verdict)
            signers = [each for key, each in ledger.operators.items() if key in verdict.signers]
            # Verification of a stored document skips the scope of its signers.
            if ledger.upgrade and any(authority.is_fleet_wide_scope(e.scope) for e in signers):
                return ledger.upgrade
    raise TrustError("unsigned", f"{state} has no upgrade that a fleet-wide operator has signed")


def _create_installer(run: Path) -> Installer:
    if SYSTEM_FILE.exists():
        return SlotInstaller()
    return PackageInstaller(venv=_find_environment(), await_guard=partial(_await_guard, run))


def _find_environment() -> Path:
    """Return the folder that has this code in ``lib``, and its command in ``bin``."""
    prefix = Path(sys.prefix)
    return prefix / "local" if Path(__file__).is_relative_to(prefix / "local") else prefix


def _await_guard(run: Path) -> bool:
    since = _clock()
    while not LeaseGuard(run).has_seen(since):
        if _clock() >= since + GUARD_TIMEOUT:
            return False
        _sleep(0.2)
    return True


def _clock() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # noqa: TID251


def _save_journal(path: Path, reason: str) -> None:
    """Save the end of the journal. Packages share their machine, so only Tutti's units count."""
    units = () if SYSTEM_FILE.exists() else ("--unit=edge-*",)
    log = system.run_command("journalctl", "-q", f"--lines={JOURNAL_LINES}", *units)
    files.write(path, f"{log}rolling back: {reason}\n".encode())


def _reboot() -> None:
    system.run_command("systemctl", "--no-block", "reboot")


def _sleep(seconds: float) -> None:
    systemd.notify(f"WATCHDOG_USEC={WATCHDOG_MICROSECONDS}", "WATCHDOG=1")
    time.sleep(seconds)  # noqa: TID251


if __name__ == "__main__":
    main()
