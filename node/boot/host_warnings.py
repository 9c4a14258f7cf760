"""Finds the settings of a machine that limit Tutti, and their remedies, for `edge-node install`.

Raspberry Pi OS disables the memory controller and enables Wi-Fi power saving by default.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

from edge.errors import ConfigError
from edge.install import system
from edge.util.files import read_small_file_or_empty
from node.device import hardware

KERNEL_OPTIONS = {
    "memory": "CONFIG_MEMCG",
    "cpu": "CONFIG_CFS_BANDWIDTH",
    "pids": "CONFIG_CGROUP_PIDS",
}
LIMITS = {"memory": "memory", "cpu": "cpus", "pids": "pids"}
"""The cgroup controller → the manifest key that needs it."""
PI_COMMAND_LINE_FILE = "boot/firmware/cmdline.txt"
ENABLE_MEMORY = "cgroup_enable=memory"
"""Overrides the ``cgroup_disable=memory`` in the device trees of Raspberry Pi's own kernels."""
NETWORK_MANAGER_FOLDER = "etc/NetworkManager/conf.d"
POWER_SAVING_OFF = r"[connection]\nwifi.powersave = 2\n"


def find_warnings(root: Path, run_command: Callable[..., str] = system.run_command) -> list[str]:
    """Return each limitation of the machine at ``root``, with its remedy on further lines."""
    return [*_controller_warnings(root), *_wifi_warnings(root, run_command)]


def _controller_warnings(root: Path) -> Iterator[str]:
    for name in hardware.missing_cgroup_controllers(root):
        problem = f"the {name} cgroup controller is off, so workloads that set `{LIMITS[name]}`"
        remedy = _raspberry_pi_remedy(root) if name == "memory" else ""
        general = f"Boot a kernel with {KERNEL_OPTIONS[name]}, and without cgroup_disable={name}."
        yield f"{problem} cannot run here. {remedy or general}"


def _raspberry_pi_remedy(root: Path) -> str:
    """Return how to enable the memory controller in ``cmdline.txt``, or "" if that cannot help."""
    lines = read_small_file_or_empty(str(root / PI_COMMAND_LINE_FILE)).splitlines()
    if not lines:
        return ""
    if ENABLE_MEMORY not in lines[0].split():  # the firmware ignores further lines
        edit = rf"sed -i '1s/\s*$/ {ENABLE_MEMORY}/' /{PI_COMMAND_LINE_FILE}"
        return f"To enable it, run this as root and reboot:\n  {edit}"
    if ENABLE_MEMORY not in read_small_file_or_empty(str(root / "proc/cmdline")).split():
        return f"/{PI_COMMAND_LINE_FILE} already enables it, so reboot."
    return ""


def _wifi_warnings(root: Path, run_command: Callable[..., str]) -> Iterator[str]:
    for radio in sorted(root.glob("sys/class/net/*/phy80211")):
        interface = radio.parent.name
        if read_small_file_or_empty(str(radio.with_name("operstate"))).strip() != "up":
            continue
        try:
            setting = run_command("iw", "dev", interface, "get", "power_save")
        except ConfigError:  # iw is not installed, or the driver has no such setting
            continue
        if setting.split()[-1:] != ["on"]:
            continue
        problem = f"Wi-Fi power saving on {interface} delays packets, which can cause failovers."
        if (root / NETWORK_MANAGER_FOLDER).is_dir():
            write = f"printf '{POWER_SAVING_OFF}' >/{NETWORK_MANAGER_FOLDER}/wifi-powersave.conf"
            yield f"{problem} To turn it off, run this as root and reboot:\n  {write}"
        else:
            command = f"iw dev {interface} set power_save off"
            yield f"{problem} To turn it off, run this as root at each boot:\n  {command}"
