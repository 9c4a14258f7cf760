"""Installs releases of the daemon beside its Debian package or pip installation."""

import shutil
import sysconfig
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct

from edge.blobs.image_index import sha256_digest
from edge.documents.upgrades import Release
from edge.errors import ConfigError
from edge.install import depends, system, unpack
from edge.install.release_store import NODE_STORE, ReleaseStore, read_link, write_link
from edge.upgrades import releases
from edge.util import files
from edge.util.units import MIB
from node.upgrade import self_test
from node.upgrade.exchange import read_json
from node.upgrade.installer import Installed

PROGRAM = "edge-node"
DAEMON_UNIT = "edge-node.service"
GUARD_UNIT = "edge-guard.service"
PACKAGE_VENV = "/usr/lib/tutti-node"
RELEASE_FILE = "release.json"
ARCHITECTURES = {"x86_64-linux-gnu": "amd64", "aarch64-linux-gnu": "arm64"}
"""By Python's platform, because a 64-bit kernel may run a 32-bit system."""
GUARD_FILES = ("lease/guard.sh", f"systemd/{GUARD_UNIT}")


class PackageInstaller(Struct, frozen=True, kw_only=True):
    """An `Installer` that restarts only the daemon. The old release's updater runs the trial."""

    venv: Path
    """The environment of this process."""
    await_guard: Callable[[], bool]
    """Waits briefly for the lease guard's next heartbeat, and returns whether it came."""
    store: ReleaseStore = NODE_STORE
    run_command: Callable[..., str] = system.run_command
    reboots: bool = False

    def inspect(self) -> Installed:
        """Return what is installed now."""
        platform = str(sysconfig.get_config_var("MULTIARCH") or "unknown")
        return Installed(
            system=releases.PACKAGE_SYSTEM,
            architecture=ARCHITECTURES.get(platform, platform),
            running=_read_release(self.store.running),
            is_on_trial=self.store.trial.exists(),
        )

    def stage(self, release: Release, blobs: Mapping[str, Path]) -> None:
        """Unpack a release, unless an earlier attempt has left it intact."""
        depends.require_depends(release.options.get("depends", ""))
        self.store.adopt(self.venv, PROGRAM)
        folder = self.store.folder / releases.release_id(release).removeprefix("sha256:")
        self.store.remove_unused(keep=folder)
        if folder != self.store.current and not unpack.is_intact(folder):
            unpack.unpack_environment(_read_blob(release, blobs), PACKAGE_VENV, folder)
        files.write(folder / RELEASE_FILE, msgspec.json.encode(release))
        write_link(self.store.folder / "staged", folder)

    def stage_previous(self) -> Release | None:
        """Stage the release that ran before; None stands for that of apt or pip."""
        previous = self.store.previous
        is_base = previous == read_link(self.store.folder / "base")
        if previous is None or not (is_base or unpack.is_intact(previous)):
            problem = f"the previous release in {self.store.folder} is missing or damaged"
            raise ConfigError(f"{problem}; sign it again with `edgectl upgrade`")
        write_link(self.store.folder / "staged", previous)
        return _read_release(previous)

    def activate(self, deadline: float) -> None:  # noqa: ARG002 - systemd watches the updater
        """Restart the daemon from the staged release. The lease guard keeps running."""
        self.store.adopt(self.venv, PROGRAM)  # apt may have taken over since `stage`
        self.store.start_trial(self.store.folder / "staged", exclude="edge-upgrade.")
        self._restart_daemon()

    def find_fault(self, pid: int) -> str:  # noqa: ARG002
        """Return a message if the daemon is in a crash loop."""
        return self_test.find_crash_loop(self.run_command)

    def self_test(self) -> None:
        """Run the release's dry run, and switch to its lease guard if that has changed.

        The guard comes last: only while the daemon is healthy can no lease expire unnoticed.
        """
        new = self.store.folder / "staged"
        old = self.store.folder / "current"
        self_test.run_check(system.find_python(str(new.resolve())), self.run_command)
        if self._read_guard_files(new) != self._read_guard_files(old):
            self.run_command("systemctl", "restart", GUARD_UNIT)
            if not self.await_guard():
                self.store.remove_trial_units()
                self.run_command("systemctl", "daemon-reload")
                self.run_command("systemctl", "restart", GUARD_UNIT)
                raise ConfigError("the release's lease guard does not work")

    def commit(self) -> None:
        """Make the running release permanent, without a restart."""
        is_resumed = not self.store.trial.exists()
        self.store.commit()
        self.store.remove_trial_units()
        if is_resumed:  # a power cut may have left the old release's units
            self._restart_daemon()
        else:
            self.run_command("systemctl", "daemon-reload")
        shutil.rmtree(self.store.trial, ignore_errors=True)

    def roll_back(self) -> None:
        """Restart the daemon from the committed release. This needs no free disk space."""
        self.store.remove_trial_units()
        self._restart_daemon()
        shutil.rmtree(self.store.trial, ignore_errors=True)

    def _restart_daemon(self) -> None:
        self.run_command("systemctl", "daemon-reload")
        self.run_command("systemctl", "reset-failed", DAEMON_UNIT)  # also resets NRestarts
        self.run_command("systemctl", "--no-block", "restart", DAEMON_UNIT)

    def _read_guard_files(self, venv: Path) -> list[bytes | None]:
        source = self.store.find_source(venv)
        return [files.read(source / name, at_most=MIB) for name in GUARD_FILES]


def _read_blob(release: Release, blobs: Mapping[str, Path]) -> bytes:
    """Return the data tar. It is verified in memory, where the daemon cannot change it."""
    blob = releases.find_blob(release, releases.PACKAGE_BLOB)
    if blob is None:
        raise ConfigError("the release contains no package")
    data = files.read(blobs[blob.name], at_most=blob.size) or b""
    if sha256_digest(data) != blob.digest:
        raise ConfigError(f"the download {blobs[blob.name]} is missing or damaged")
    return data


def _read_release(venv: Path | None) -> Release | None:
    return read_json(venv / RELEASE_FILE, Release) if venv else None
