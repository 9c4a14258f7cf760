"""Blank virtual devices that boot an image built by edgectl and join a lab's hub."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from edge.tools.image.content.parts import Architecture
from edge.tools.image.layout import compression
from edge.tools.image.qemu_command import VmHardware
from edge.tools.image.qemu_guest import SHUTDOWN_TIMEOUT, QemuGuest
from edge.tools.lab import processes, state
from edge.tools.lab.network import guests
from tests.support import download_cache
from tests.support.labs import ROOT, Lab, lab, wait

PAGE = ROOT / "docs/guides/firmware.md"
RECIPE = os.environ.get("TUTTI_RECIPE", "debian-amd64")
ARCHITECTURE: Architecture = "arm64" if RECIPE.endswith("arm64") else "amd64"
SITE = "shop"
JOINS_WITHIN = 1200.0
"""Seconds, for an emulated device on busy cores.

On an idle machine it takes 60, or 240 without hardware virtualisation.
"""
STEP = 2**30
"""Bytes that qemu-io writes at a time; it takes less than two billion."""
SSH = ("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null")


@dataclass(frozen=True, slots=True)
class Shop:
    """A hub's lab, an image for its devices, and the devices."""

    lab: Lab
    image: Path
    guests: list[QemuGuest] = field(default_factory=list)
    addresses: list[str] = field(default_factory=list)

    @property
    def key(self) -> Path:
        """The private key whose public half the image has."""
        return self.lab.folder / "key"

    def plug_in(self, number: int, *more: str, clock: str = "utc") -> QemuGuest:
        """Attach a blank, powered-off device to the lab's switch, with its RTC at ``clock``.

        Number 1 uses the same port as `edgectl image run`. ``more`` are extra QEMU arguments.
        """
        layout = state.layout_of_crashed_lab(self.lab.name, self.lab.folder / "labs")
        port = guests.attach_vm_to_switch(layout, number)
        hardware = VmHardware(
            architecture=ARCHITECTURE,
            serial=f"S{number}",
            mac=port.mac,
            tap=port.tap,
            clock=clock,
            extra_args=more,
        )
        folder = self.lab.folder / f"guest{number}"
        guest = QemuGuest(self.image, folder, hardware, port.nsenter_prefix)
        self.guests.append(guest)
        self.addresses.append(port.address)
        return guest

    def inside(self, number: int, command: str) -> str:
        """Run a shell command on device ``number``, counted from 0, as root."""
        done = self._ssh(number, command)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def code(self, number: int, command: str) -> int:
        """Return the exit code of a shell command on a device."""
        return self._ssh(number, command).returncode

    def wait_inside(self, number: int, command: str, within: float = 300.0) -> None:
        """Wait until a shell command succeeds on a device."""
        wait(lambda: self.code(number, command) == 0, command, within=within)

    def _ssh(self, number: int, command: str) -> subprocess.CompletedProcess[str]:
        words = ("ssh", "-q", *SSH, "-o", "ConnectTimeout=30", "-i", str(self.key))
        target = f"root@{self.addresses[number]}"
        return subprocess.run(
            [*words, target, command], capture_output=True, text=True, check=False
        )

    def end(self, process: str) -> None:
        """Kill one of the lab's processes: ``dhcp``, ``hub.edge-hub``."""
        os.kill(self._pid(process), signal.SIGKILL)

    @contextmanager
    def paused(self, process: str) -> Iterator[None]:
        """Suspend a lab process with SIGSTOP: it accepts connections but never responds."""
        pid = self._pid(process)
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def _pid(self, process: str) -> int:
        made = state.layout_of_crashed_lab(self.lab.name, self.lab.folder / "labs")
        found = processes.load_process_record(made.pid_records_dir / process)
        assert found is not None, process
        return found.pid

    def wipe(self, number: int, label: str) -> None:
        """Cut a device's power, and fill one partition of its disk with zeros."""
        block = f"/sys/class/block/$(basename $(realpath /dev/disk/by-partlabel/{label}))"
        extent = self.inside(number, f"cat {block}/start {block}/size")
        start, size = (int(each) * 512 for each in extent.split())
        guest = self.guests[number]
        guest.kill()
        write_zeros(guest, start, size)

    def wait_for_members(self, count: int) -> list[dict[str, Any]]:
        """Wait until ``count`` devices are ready, and return them."""
        description = f"{count} devices are ready"
        try:
            wait(lambda: len(members(self.lab)) == count, description, within=JOINS_WITHIN)
        except AssertionError as error:
            consoles = "\n".join(guest.console()[-1500:] for guest in self.guests)
            raise AssertionError(f"{error}\n{consoles}") from error
        return members(self.lab)

    def serves(self, number: int, within: float = JOINS_WITHIN) -> None:
        """Wait until a device answers on its port."""
        wait_for_answer(f"http://{self.addresses[number]}:8080/", within)


def write_zeros(guest: QemuGuest, start: int, size: int) -> None:
    """Overwrite some bytes on the disk of a guest that is switched off."""
    for at in range(start, start + size, STEP):
        count = min(STEP, start + size - at)
        words = ("qemu-io", "-f", "qcow2", "-c", f"write -z {at} {count}")
        disk = str(guest.folder / "disk.qcow2")
        subprocess.run([*words, disk], check=True, capture_output=True)


def members(lab: Lab, site: str = SITE) -> list[dict[str, Any]]:
    """Return the devices of a site that are ready."""
    rows = lab.rows_or_none("get", "nodes")
    return [row for row in rows if row["site"] == site and row["state"] == "ready"]


def wait_for_answer(url: str, within: float = JOINS_WITHIN) -> str:
    """Wait until the URL returns a response, and return its body."""
    words = ("curl", "-s", "-m", "2", url)

    def fetch() -> bytes:
        return subprocess.run(words, capture_output=True, check=False).stdout

    return wait(fetch, url, within=within).decode(errors="replace")


@contextmanager
def boot_as_documented(lab: Lab) -> Iterator[str]:
    """Build and boot an image with the commands of docs/guides/firmware.md; yield its address."""
    block = PAGE.read_text().split("```")[1]
    token, build, run, *_ = (each.partition(" #")[0] for each in block.splitlines()[1:])
    folder = lab.folder / "page"
    folder.mkdir()
    write_network(lab, folder)
    configure = "edgectl image configure shop.img.zst --network network.toml"
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    place: dict[str, Any] = {"cwd": folder, "env": {**lab.environment, "PATH": path}}
    for line in (token, build, configure):
        subprocess.run(["sh", "-ec", line], check=True, **place)
    words = run.replace("--lab lab", f"--lab {lab.name}").split()
    with subprocess.Popen(words, **place) as running:
        try:
            made = state.layout_of_crashed_lab(lab.name, lab.folder / "labs")
            yield guests.build_vm_switch_port(made, 1).address
        finally:
            running.send_signal(signal.SIGINT)
            try:
                running.wait(2 * SHUTDOWN_TIMEOUT)
            except subprocess.TimeoutExpired:
                running.kill()


def write_network(lab: Lab, folder: Path, more: str = "") -> None:
    """Write the settings a device needs in a lab, whose registry has no TLS."""
    text = f'insecure_registries = ["{lab.registry}"]\n{more}'
    (folder / "network.toml").write_text(text)


@contextmanager
def shop(folder: Path, *, uses: int = 3, network: str = "") -> Iterator[Shop]:
    """Build an image for a new lab's hub; devices are killed at the end.

    ``network`` is put into the image's network.toml.
    """
    with lab(folder, "--nodes", "1") as made:
        opened = Shop(made, folder / "shop.img")
        # With the same key, edgectl finds the system of an earlier run in its cache.
        keys = download_cache.cached_folder("image-key", ROOT / "firmware-images/common", _keygen)
        for name in ("key", "key.pub"):
            shutil.copy(keys / name, folder)
        write_network(made, folder, network)
        token = made.edgectl("token", "create", "--site", SITE, "--uses", str(uses))
        (folder / "join.toml").write_text(token.stdout)
        build(made)
        compression.decompress(folder / "shop.img.zst", opened.image, lambda _what, _share: None)
        try:
            yield opened
        finally:
            for guest in opened.guests:
                guest.kill()


def _keygen(folder: Path) -> None:
    command = ("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key")
    subprocess.run(command, check=True)


def build(made: Lab) -> None:
    """Build the documented image plus an SSH server, so that tests can inspect it."""
    began_at = time.monotonic()
    made.edgectl(
        *("image", "build", RECIPE, "--debian", "13", "--join", "join.toml"),
        *(["--firmware"] if ARCHITECTURE == "arm64" else []),  # as for a Raspberry Pi 4
        *("--network", "network.toml", "--ssh-key", "key.pub", "-o", "shop.img.zst"),
    )
    size = (made.folder / "shop.img.zst").stat().st_size
    took = time.monotonic() - began_at
    print(f"\nimage: {size / 1e6:.0f} MB, built in {took:.0f} s")
