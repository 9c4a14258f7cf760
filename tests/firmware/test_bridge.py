"""An image of Tutti 0.2.0 goes over the bridge, rolls back, and is upgraded twice.

The tests run in order on one device with 512 MiB, and use the commands of the upgrade guide and
the custom system of the firmware guide. Every system is a real build.
"""

import fcntl
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from edge.ctl.output.exits import ExitCode
from edge.image import disk
from edge.image.layout import fat, gpt
from tests.support import debian, firmware, image_device, images, labs, systems, upgrade_guide
from tests.support.image_device import DATA_FILE, IDENTITY_FILES, STORE, ImageDevice
from tests.support.labs import ROOT, wait
from tests.support.release_commits import RELEASE_0_2

OLD_RELEASE = RELEASE_0_2
OLD_ENTRY = "loader/entries/tutti-a+3.conf"
OLD_EDGECTL = "import sys; from edge.ctl.commands.image import image; image(sys.argv[1:])"
ROLLOUT = '[rollout]\nhealthy_for = "10s"\nprogress_deadline = "15m"\n'
UNIT = """\
[Unit]
Before=edge-upgrade.service
{condition}
[Service]
Type=oneshot
ExecStart={command}
[Install]
WantedBy=multi-user.target
"""
FILES = {
    "etc/greeting": "first",
    "etc/systemd/system/greet.service": UNIT.format(
        condition="", command="/bin/cp /etc/greeting /run/greeting"
    ),
    # The trial fails only in its last check, so the new daemon has used the state folder by then.
    "etc/systemd/system/fault.service": UNIT.format(
        condition="ConditionPathExists=/var/lib/fault",
        command="/bin/mount --bind /bin/false /usr/bin/systemd-run",
    ),
}
NEW_SYSTEM = "test -e /usr/lib/tutti/system.json"

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


@dataclass(frozen=True, slots=True)
class Till:
    """The device, its name in the fleet, and the digests of its volume and identity."""

    device: ImageDevice
    name: str
    data: str

    def edgectl(self, *words: str, code: int = 0) -> str:
        done = self.device.lab.edgectl(*words, code=code)
        print(f"\n$ edgectl {' '.join(words)}\n{done.stderr}{done.stdout[-2000:]}")
        return done.stderr + done.stdout

    def bridge(self, code: int) -> str:
        image = f"{self.device.lab.registry}/web:1"
        (command,) = upgrade_guide.commands("devices-without-an-updater")
        options = ("--recipes", "recipes", "--node", self.name, "--bridge-image", image)
        return self.edgectl(*command, *options, code=code)

    def upgrade(self, *words: str) -> str:
        (command,) = upgrade_guide.commands("upgrade-images")
        return self.edgectl(*command, "--recipes", "recipes", *words)

    def check_intact(self) -> None:
        """The workload serves with its data, and nothing of the bridge is left."""
        self.device.wait_until_serving()
        assert digests(self.device) == self.data
        assert {each["deployment"] for each in self.device.lab.rows("ps")} == {"store"}
        assert "bridge" not in self.device.run("podman volume ls; podman ps -a; ls /var/lib")


def digests(device: ImageDevice) -> str:
    return device.run(f"sha256sum {DATA_FILE} {IDENTITY_FILES}")


def old_image() -> Path:
    """Return a cached folder with an image that the old release has built, and its SSH key."""
    folder = debian.CACHE / f"image-{OLD_RELEASE}"
    debian.CACHE.mkdir(mode=0o700, parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "old.img.sha256").exists():
            shutil.rmtree(folder, ignore_errors=True)
            (folder / "source").mkdir(parents=True)
            (folder / "join.toml").write_text(images.join_text(closes_at=4e9))
            script = f"""
                git -c safe.directory='*' -C "$1" archive {OLD_RELEASE} | tar -x -C source
                ssh-keygen -q -t ed25519 -N '' -f key
                PYTHONPATH=source "$2" -c "$3" build debian-amd64 \\
                    --join join.toml --ssh-key key.pub -o old.img
            """
            command = ("sh", "-ec", script, "sh", ROOT, sys.executable, OLD_EDGECTL)
            subprocess.run(command, cwd=folder, check=True)
    return folder


def write_system(folder: Path, key: Path) -> None:
    """Write the manual's upgrade.toml and the files that it names."""
    (system,) = re.findall(r"```toml\n(\[system\..*?)```", firmware.PAGE.read_text(), re.DOTALL)
    (folder / "upgrade.toml").write_text(system + ROLLOUT)
    shutil.copy(key.with_suffix(".pub"), folder / "ops.pub")
    for name, text in FILES.items():
        (folder / "root" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "root" / name).write_text(text)


def speed_up_boots(folder: Path) -> None:
    """Add kernel options for the emulator to the old image, and to a copy of the recipe."""
    last, image = "console=ttyS0,115200", folder / "old.img"
    faster = f"{last} {systems.KERNEL_OPTIONS}"
    shutil.copytree(ROOT / "firmware-images", folder / "recipes", symlinks=True)
    recipe = folder / "recipes/debian-amd64/recipe.toml"
    recipe.write_text(recipe.read_text().replace(last, faster))
    volume = fat.fat_volume_in_partition(image, disk.read_partition_table(image)[gpt.ESP_NAME], 0)
    entry = fat.read_file(volume, OLD_ENTRY) or b""
    fat.write_files(volume, {OLD_ENTRY: entry.replace(last.encode(), faster.encode())})


@pytest.fixture(scope="module")
def till(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Till]:
    old, folder = old_image(), tmp_path_factory.mktemp("bridge")
    write_system(folder, old / "key")
    with labs.lab(folder, "--nodes", "1") as lab:
        firmware.write_network(lab, folder)
        lab.edgectl("token", "create", "--site", firmware.SITE, "--file", "join.toml")
        subprocess.run(("cp", "--sparse=always", old / "old.img", folder), check=True)
        settings = ("--join", "join.toml", "--network", "network.toml")
        lab.edgectl("image", "configure", "old.img", *settings)
        speed_up_boots(folder)
        device = image_device.plug_in(lab, folder / "old.img", old / "key")
        device.machine.start()
        try:
            (row,) = wait(
                lambda: firmware.members(lab), "enrolment", within=firmware.JOINS_WITHIN, every=5
            )
            lab.edgectl("deploy", lab.manifest("store", STORE), "--yes", "--timeout", "10m")
            device.run(f"cd {Path(DATA_FILE).parent} && head -c 1M /dev/urandom >known")
            yield Till(device, row["name"], digests(device))
        finally:
            print(device.machine.guest.console()[-3000:])
            device.machine.cut_power()


def test_failed_trial_returns_to_the_old_image_and_reports_why(till: Till) -> None:
    till.device.run(f"! {NEW_SYSTEM} && touch /var/lib/fault")
    assert "self-test" in till.bridge(ExitCode.ROLLOUT_FAILED)
    till.device.run(f"! {NEW_SYSTEM} && rm /var/lib/fault")
    till.check_intact()


def test_bridge_installs_the_custom_system(till: Till) -> None:
    till.bridge(ExitCode.OK)
    assert till.device.run(f"{NEW_SYSTEM} && cat /run/greeting") == "first"
    till.device.run("systemctl is-active cron")
    till.check_intact()


def test_unchanged_file_upgrades_nothing(till: Till) -> None:
    boot = till.device.run("cat /proc/sys/kernel/random/boot_id")
    till.bridge(ExitCode.OK)
    till.upgrade("--yes")
    assert till.device.progress()["target"] == 0
    assert till.device.run("cat /proc/sys/kernel/random/boot_id") == boot


def test_bridged_device_takes_an_ordinary_upgrade(till: Till) -> None:
    (till.device.lab.folder / "root/etc/greeting").write_text("second")
    till.upgrade("--yes", "--timeout", "30m")
    assert till.device.status()["state"] == "committed"
    assert till.device.run("cat /run/greeting") == "second"
    till.check_intact()


def test_reboot_keeps_the_system_and_its_journal_can_be_read(till: Till) -> None:
    boot = till.device.run("cat /proc/sys/kernel/random/boot_id")
    till.edgectl("node", "reboot", till.name)
    assert till.device.run("cat /proc/sys/kernel/random/boot_id") != boot
    assert till.device.run("cat /run/greeting") == "second"
    assert "greet.service" in till.edgectl("logs", "--system", till.name, "-u", "greet")
    till.check_intact()
