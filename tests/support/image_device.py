"""An emulated image device with 512 MiB, enrolled at a lab's hub, whose system is upgraded."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.image.layout import assemble
from edge.tools.image.layout.card import ConfigPartitionFiles
from edge.tools.image.qemu_command import VmHardware
from edge.tools.image.qemu_guest import QemuGuest
from edge.tools.image.releases import BuiltRelease
from edge.tools.lab.network import guests
from tests.support import debian, firmware, labs, systems, upgrade_guide
from tests.support.debian import Machine
from tests.support.images import ignore_progress
from tests.support.labs import Lab, wait
from tests.support.systems import Variants

UPGRADE_TIMEOUT = 1800.0
"""Seconds, for an emulated device on busy cores."""
STORE = """\
name = "store"

[workload.store]
image = "REGISTRY/web:1"
every = "fact.model=Guest"
ports = ["8080:80"]
volumes = ["data:/data"]
"""
DATA_FILE = "/var/lib/containers/storage/volumes/*data/_data/known"
IDENTITY_FILES = "/var/lib/tutti-node/keys.json /var/lib/tutti-node/anchor"
ROLLOUT = """
[rollout]
waves = ["site={site}", "100%"]
healthy_for = "5s"
progress_deadline = "{deadline}s"
"""


@dataclass(frozen=True, slots=True)
class ImageDevice:
    """The device, and the lab whose hub it has joined."""

    lab: Lab
    machine: Machine

    def run(self, command: str) -> str:
        """Run a shell command as root, as soon as the device has booted."""
        wait(lambda: self.machine.try_command("echo"), "SSH", within=firmware.JOINS_WITHIN)
        return self.machine.type(command).strip()

    def power_cycle(self) -> None:
        self.machine.cut_power()
        self.machine.start()

    def copy_disk(self, folder: Path) -> None:
        """Save the disk as a power cut would leave it now, without the caches of guest and QEMU."""
        guest = self.machine.guest
        os.kill(guest.pid, signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, guest.pid, os.WSTOPPED)
            shutil.copytree(guest.folder, folder)
        finally:
            os.kill(guest.pid, signal.SIGCONT)

    def store_data(self) -> str:
        """Deploy a workload and fill its volume; return the digests of the device's data."""
        self.lab.edgectl("deploy", self.lab.manifest("store", STORE), "--yes", "--timeout", "10m")
        self.run(f"cd {Path(DATA_FILE).parent} && head -c 1M /dev/urandom >known && sync")
        return self.inspect()[1]

    def inspect(self) -> tuple[str, str]:
        """Return the running variant, and the digests of the device's volume and identity."""
        command = f"cat {systems.VARIANT_FILE} && echo && sha256sum {DATA_FILE} {IDENTITY_FILES}"
        # The device may reboot at any moment.
        output = wait(lambda: self.machine.try_command(command), command, within=UPGRADE_TIMEOUT)
        variant, _, digests = output.partition("\n")
        return variant, digests

    def wait_until_serving(self) -> None:
        firmware.wait_for_answer(f"http://{self.machine.address}:8080/")

    def upgrade(self, release: BuiltRelease, deadline: int = 600) -> None:
        """Start the guide's upgrade, with ``release`` as the result of its build."""
        rollout = ROLLOUT.format(site=firmware.SITE, deadline=deadline)
        self.lab.manifest("upgrade", upgrade_guide.block("upgrade-images", "toml") + rollout)
        shutil.copy(self.machine.key.with_suffix(".pub"), self.lab.folder / "ops.pub")
        (command,) = upgrade_guide.commands("upgrade-images")
        edgectl = (sys.executable, "-m", systems.__name__, release.folder)
        done = subprocess.run(
            (*edgectl, *command, "--yes", "--timeout", "1s"),
            cwd=self.lab.folder,
            env=self.lab.environment,
            check=False,
        )
        assert done.returncode == ExitCode.TIMED_OUT

    def features(self) -> list[str]:
        """Return the features that the device reports, as soon as it is ready."""
        (row,) = wait(lambda: firmware.members(self.lab), "the device", within=UPGRADE_TIMEOUT)
        return self.lab.rows("describe", "node", row["name"])["node"]["features"]

    def progress(self) -> Any:
        """Return the output of `edgectl upgrade status`."""
        return self.lab.rows("upgrade", "status")

    def status(self) -> dict[str, Any]:
        """Return the device's row in `edgectl upgrade status`."""
        return next(row for row in self.progress()["devices"] if row["site"] == firmware.SITE)

    def wait_for_result(self) -> dict[str, Any]:
        """Wait until the device has committed or given up the upgrade; return its `status`."""

        def result() -> dict[str, Any] | None:
            status = self.status()
            return status if status["state"] in {"committed", "failed"} else None

        return wait(result, "the upgrade has ended", within=UPGRADE_TIMEOUT, every=5)


def write_card(lab: Lab, variants: Variants, release: BuiltRelease, *token_options: str) -> Path:
    """Return a disk image that has ``release`` in its first slot, and joins the lab."""
    firmware.write_network(lab, lab.folder)
    card = ConfigPartitionFiles(
        join=lab.edgectl("token", "create", "--site", firmware.SITE, *token_options).stdout,
        network=(lab.folder / "network.toml").read_text(),
    )
    parts = replace(variants.parts(release.folder), release=release.release)
    assemble.assemble_image(parts, card, lab.folder / "card.img", ignore_progress)
    return lab.folder / "card.img"


def plug_in(lab: Lab, image: Path, key: Path, folder: Path | None = None) -> ImageDevice:
    """Attach a powered-off device to the lab's switch; ``key`` is its SSH key.

    ``folder`` holds its disk, if that is not a new copy of ``image``.
    """
    port = guests.attach_vm_to_switch(lab.layout, 1)
    hardware = VmHardware(
        architecture="amd64",
        serial="S1",
        mac=port.mac,
        tap=port.tap,
        extra_args=(*debian.PROCESSOR, *debian.NO_ASLR),
    )
    guest = QemuGuest(image, folder or lab.folder / "guest", hardware, port.nsenter_prefix)
    return ImageDevice(lab, Machine("S1", guest, port.address, key, lab.layout.run / "ssh-1"))


@contextmanager
def enrolled(
    folder: Path, variants: Variants, release: BuiltRelease, neighbours: int = 0, bios: str = ""
) -> Iterator[ImageDevice]:
    """Yield a device that runs ``release`` and has joined a new lab.

    The lab has ``neighbours`` devices at the same site, or else one at another site.
    """
    devices = ("--site", f"{firmware.SITE}:{neighbours}") if neighbours else ("--nodes", "1")
    with labs.lab(folder, *devices) as lab:
        device = plug_in(lab, write_card(lab, variants, release), variants.key)
        device.machine.guest.hardware = replace(device.machine.guest.hardware, bios=bios)
        device.machine.start()
        try:
            wait(
                lambda: len(firmware.members(lab)) > neighbours,
                "enrolment",
                within=firmware.JOINS_WITHIN,
                every=5,
            )
            yield device
        finally:
            print(device.machine.guest.console()[-3000:])
            device.machine.cut_power()
