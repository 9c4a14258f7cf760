"""Checks and unpacks a package, and waits while edge-hub-upgrade.service tries it."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from pathlib import Path

from edge import __version__
from edge.errors import ConfigError
from edge.install import depends, runner, system, unpack
from edge.install.release_store import HUB_STORE, write_link
from edge.util import files
from edge.util.units import MIB
from hub.self_upgrade import health
from hub.self_upgrade.trial import BACKUP_FILE, COMMITTED, DEADLINE, PENDING, STAGED, START
from hub.settings import DEFAULT_STATE_FOLDER, Settings
from hub.store.connect import SQLITE_FILE

PACKAGE_VENV = Path("/usr/lib/tutti-hub")
UPGRADE_UNIT = "edge-hub-upgrade"


def upgrade(deb: Path, config: Settings) -> bool:
    """Return whether a package passed its trial. It is safe to kill this at any point."""
    system.require_root("upgrade the hub")
    if not (PACKAGE_VENV / "bin/edge-hub").exists() or config.state != DEFAULT_STATE_FOLDER:
        raise ConfigError("cannot upgrade a hub that is not the Debian package's service; use pip")
    data = read_package(deb)
    folder = HUB_STORE.folder / hashlib.sha256(data).hexdigest()
    os.umask(0o022)  # the hub's account must be able to read the release
    with (PACKAGE_VENV / "pyvenv.cfg").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if PENDING.exists():
            runner.print_progress("wait for the previous upgrade to end")
            _await_result()
        if folder == HUB_STORE.current:
            runner.print_progress(f"the hub already runs {deb}")
            return True
        _stage(data, folder, config)
        runner.print_progress(f"back up the hub and try {deb}; this goes on if you disconnect")
        START.touch()
        files.write(PENDING, b"")
        return _await_result().startswith(COMMITTED) and folder == HUB_STORE.current


def read_package(deb: Path) -> bytes:
    """Return the data tar of a package; raise `ConfigError` if this hub cannot upgrade to it."""
    path = str(deb.absolute())
    fields = "${Package}\n${Architecture}\n${Version}\n${Depends}"
    unpacked = subprocess.run(
        ("dpkg-deb", "--fsys-tarfile", path), capture_output=True, check=False
    )
    if unpacked.returncode:
        raise ConfigError(f"cannot use {deb}: it is missing, damaged or not a Debian package")
    control = system.run_command("dpkg-deb", "--show", f"--showformat={fields}", path)
    name, architecture, version, needs = control.split("\n", 3)
    own = system.run_command("dpkg", "--print-architecture").strip()
    if (name, architecture) != (HUB_STORE.package, own):
        problem = f"cannot use {deb}: it is {name} for {architecture}"
        raise ConfigError(f"{problem}; pass {HUB_STORE.package}_VERSION_{own}.deb")
    running = depends.package_version(__version__)
    try:
        system.run_command("dpkg", "--compare-versions", version, "ge", running)
    except ConfigError as error:
        problem = f"cannot use {deb}: {version} is older than the hub's {running}"
        raise ConfigError(f"{problem}; see Downgrade in the upgrade guide") from error
    depends.require_depends(needs, "the hub")
    return unpacked.stdout


def _stage(data: bytes, folder: Path, config: Settings) -> None:
    if health.read_health(config) is None:
        raise ConfigError("cannot upgrade: the hub does not answer; start it, or use `apt install`")
    try:
        HUB_STORE.trial.parent.mkdir(exist_ok=True)
        HUB_STORE.adopt(PACKAGE_VENV, "edge-hub")
        HUB_STORE.remove_unused(keep=folder)
        unpack.unpack_environment(data, str(PACKAGE_VENV), folder)
        write_link(STAGED, folder)
    except OSError as error:
        raise ConfigError(f"cannot write {error.filename}: {error.strerror}") from error
    # Room for the backup, a migration, and two copies during a restore.
    need = 4 * sum(e.stat().st_size for e in config.state.glob(f"{SQLITE_FILE}*")) + 16 * MIB
    if shutil.disk_usage(config.state).free < need:
        HUB_STORE.remove_unused(keep=PACKAGE_VENV)
        raise ConfigError(f"cannot upgrade: a rollback needs {need // MIB} MiB in {config.state}")
    files.remove(config.state / BACKUP_FILE)  # a rollback must never restore an older one


def _await_result() -> str:
    system.run_command("systemctl", "start", UPGRADE_UNIT)
    ends_at = time.monotonic() + 3 * DEADLINE
    while PENDING.exists():
        if time.monotonic() > ends_at:
            raise ConfigError(f"the upgrade has not ended; see `journalctl -u {UPGRADE_UNIT}`")
        time.sleep(1)
    system.run_command("journalctl", "--sync")
    result = system.run_command("journalctl", "-t", UPGRADE_UNIT, "-n1", "-ocat").strip()
    runner.print_progress(result)
    return result
