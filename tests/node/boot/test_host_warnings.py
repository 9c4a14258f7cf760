"""The warnings of `edge-node install`. The tests run the remedies that it prints."""

import configparser
import subprocess
from pathlib import Path

import pytest

from edge.errors import ConfigError
from node.boot import host_warnings, install
from node.device import hardware
from node.settings import Settings
from tests.support import manual

CONTROLLERS = "sys/fs/cgroup/cgroup.controllers"
CMDLINE = host_warnings.PI_COMMAND_LINE_FILE
OPTIONS = "console=tty1 root=PARTUUID=4d8097e2-02 rootwait"
ENABLE = host_warnings.ENABLE_MEMORY
GUIDE = "guides/raspberry-pi-os.md"


def write(root: Path, name: str, text: str) -> None:
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    (root / name).write_text(text)


def run_remedy(root: Path, warning: str) -> None:
    """Run the command on the warning's last line, which the guide has too, on files in ``root``."""
    command = warning.splitlines()[-1].strip()
    assert command in manual.code_blocks(GUIDE, "sh")
    command = command.replace("/boot/", "boot/").replace("/etc/", "etc/")
    subprocess.run(("sh", "-ec", command), cwd=root, check=True)


def add_wifi(root: Path, state: str = "up") -> None:
    write(root, "sys/class/net/wlan0/operstate", f"{state}\n")
    (root / "sys/class/net/wlan0/phy80211").mkdir()


@pytest.fixture
def pi(tmp_path: Path) -> Path:
    """Return the root of a machine that is set up like Raspberry Pi OS."""
    write(tmp_path, CONTROLLERS, "cpuset cpu io pids\n")
    write(tmp_path, CMDLINE, OPTIONS)
    write(tmp_path, "proc/cmdline", f"cgroup_disable=memory {OPTIONS}\n")
    return tmp_path


@pytest.mark.parametrize("end", ["", "\n", " \r\n", f"\n{ENABLE}\n"])
def test_the_remedy_enables_the_memory_controller_on_the_first_line(pi, end):
    write(pi, CMDLINE, OPTIONS + end)
    (warning,) = host_warnings.find_warnings(pi)
    run_remedy(pi, warning)
    assert (pi / CMDLINE).read_text().splitlines()[0] == f"{OPTIONS} {ENABLE}"
    (warning,) = host_warnings.find_warnings(pi)
    assert "reboot" in warning
    assert "sed" not in warning.split()
    write(pi, CONTROLLERS, "cpuset cpu io memory pids\n")
    assert not host_warnings.find_warnings(pi)


def test_another_kernel_is_needed_if_the_option_had_no_effect(pi):
    for name in (CMDLINE, "proc/cmdline"):
        write(pi, name, f"{OPTIONS} {ENABLE}\n")
    (warning,) = host_warnings.find_warnings(pi)
    assert "CONFIG_MEMCG" in warning


def test_other_machines_get_the_kernel_option_of_each_controller(tmp_path):
    write(tmp_path, CONTROLLERS, "\n")
    warnings = host_warnings.find_warnings(tmp_path)
    for name, warning in zip(hardware.CGROUP_CONTROLLERS, warnings, strict=True):
        assert host_warnings.KERNEL_OPTIONS[name] in warning
        assert CMDLINE not in warning


def test_the_remedy_turns_power_saving_off_in_network_manager(tmp_path):
    add_wifi(tmp_path)
    folder = tmp_path / host_warnings.NETWORK_MANAGER_FOLDER
    folder.mkdir(parents=True)
    (warning,) = host_warnings.find_warnings(tmp_path, lambda *_: "Power save: on\n")
    run_remedy(tmp_path, warning)
    config = configparser.ConfigParser()
    config.read(folder.glob("*.conf"))
    assert config["connection"]["wifi.powersave"] == "2"


def test_without_network_manager_the_remedy_is_iw(tmp_path):
    add_wifi(tmp_path)
    (warning,) = host_warnings.find_warnings(tmp_path, lambda *_: "Power save: on\n")
    assert warning.endswith("iw dev wlan0 set power_save off")


@pytest.mark.parametrize(("state", "setting"), [("up", "off"), ("down", "on"), ("up", None)])
def test_power_saving_is_no_problem_if_it_is_off_unused_or_unknown(tmp_path, state, setting):
    def run_iw(*_: str) -> str:
        if setting is None:
            raise ConfigError("cannot run iw")
        return f"Power save: {setting}\n"

    add_wifi(tmp_path, state)
    assert not host_warnings.find_warnings(tmp_path, run_iw)


def test_a_dry_run_warns_without_changing_its_json(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(hardware, "missing_cgroup_controllers", lambda _: ("cpu",))
    monkeypatch.setattr(install, "has_enrolled", lambda _: True)
    monkeypatch.setattr(install.system, "python_environment_path", lambda _: str(tmp_path))
    options = install.InstallOptions(settings=Settings(state=tmp_path), dry_run=True, as_json=True)
    assert install.install(options) == 0
    output = capsys.readouterr()
    assert "CONFIG_CFS_BANDWIDTH" in output.err
    assert "CONFIG_CFS_BANDWIDTH" not in output.out
