"""An image of Tutti 0.2.0 goes over the bridge, rolls back, and is upgraded twice.

The tests run in order on one device with 512 MiB, and use the commands of the upgrade guide and
the custom system of the firmware guide. Every system is a real build.
"""

import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from edge.ctl.output.exits import ExitCode
from tests.support import firmware, image_device, labs, released_images, upgrade_guide
from tests.support.image_device import DATA_FILE, IDENTITY_FILES, STORE, ImageDevice
from tests.support.labs import wait
from tests.support.release_commits import RELEASE_0_2

OLD_RELEASE = RELEASE_0_2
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


def write_system(folder: Path, key: Path) -> None:
    """Write the manual's upgrade.toml and the files that it names."""
    (system,) = re.findall(r"```toml\n(\[system\..*?)```", firmware.PAGE.read_text(), re.DOTALL)
    (folder / "upgrade.toml").write_text(system + ROLLOUT)
    shutil.copy(key.with_suffix(".pub"), folder / "ops.pub")
    for name, text in FILES.items():
        (folder / "root" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "root" / name).write_text(text)


@pytest.fixture(scope="module")
def till(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Till]:
    old = released_images.build(OLD_RELEASE)
    folder = tmp_path_factory.mktemp("bridge")
    write_system(folder, old / "key")
    with labs.lab(folder, "--nodes", "1") as lab:
        card = released_images.write_card(lab, old)
        released_images.speed_up_boots(folder)
        device = image_device.plug_in(lab, card, old / "key")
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
