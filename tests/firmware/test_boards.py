"""Hardware support on a booted image: Wi-Fi cards and USB serial adapters.

The tests run in order and share state, as in test_image.py. The kernel, udev and units come from
the image; the hardware is simulated by the kernel and QEMU.
"""

import json
import socket
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.support import firmware
from tests.support.firmware import Shop
from tests.support.labs import wait

BEFORE_A_REPORT = 300.0
"""Seconds; half the interval at which a device reports when nothing changes."""
WIFI = '[[wifi]]\nssid = "shop"\npassword = "twelve words"\n'
CARDS = """\
mkdir -p /run/systemd/network
printf '[Match]\\nOriginalName=wlan1\\n[Link]\\nName=wlp2s0\\n' \
    >/run/systemd/network/10-card.link
udevadm control --reload
modprobe mac80211_hwsim radios=2
"""
"""Creates two Wi-Fi cards. udev renames the second, as it does with most PCI cards."""
ACCESS_POINT = """\
systemctl stop edge-wifi@wlan0
cat >/run/point.conf <<END
network={
 ssid="shop"
 mode=2
 frequency=2412
 key_mgmt=WPA-PSK
 proto=RSN
 pairwise=CCMP
 psk="twelve words"
}
END
wpa_supplicant -B -i wlan0 -c /run/point.conf
"""
METER = """\
name = "meter"

[workload.meter]
image = "REGISTRY/web:1"
sites = ["shop"]
user = "1000"
devices = [
    "STICK:/dev/meter", "/dev/bus/usb", "/dev/dri/renderD128", "/dev/net/tun",
    "/dev/rtc0", "/dev/snd",
]
command = ["/bin/sh", "-c", '''
    for each in dri/renderD128 net/tun rtc0 snd/controlC0 snd/pcmC0D0p
    do test -c /dev/$each || exit 4; done
    test -d /dev/bus/usb/001 || exit 5
    while echo 1.25 >/dev/meter; do sleep 1; done''']
"""

pytestmark = [pytest.mark.timeout(1800), pytest.mark.long]


@dataclass(frozen=True, slots=True)
class UsbAdapter:
    """A hot-pluggable USB serial adapter whose output goes to a file."""

    monitor: Path
    wire: Path

    @property
    def qemu_options(self) -> tuple[str, ...]:
        """QEMU options for booting the device; they also add a GPU and a sound card."""
        return (
            *("-qmp", f"unix:{self.monitor},server=on,wait=off"),
            *("-device", "qemu-xhci,id=usb", "-device", "virtio-gpu-pci"),
            *("-audiodev", "none,id=quiet", "-device", "intel-hda"),
            *("-device", "hda-duplex,audiodev=quiet"),
            *("-chardev", f"file,id=wire,path={self.wire}"),
        )

    def plug_in(self) -> None:
        self._send_qmp("device_add", driver="usb-serial", id="stick", chardev="wire")

    def pull_out(self) -> None:
        self._send_qmp("device_del", id="stick")

    def receives_data(self) -> bool:
        """Wait until more data is written to the serial port."""
        before = self.wire.stat().st_size
        wait(lambda: self.wire.stat().st_size > before, "data on the serial port", within=600)
        return True

    def _send_qmp(self, command: str, **arguments: str) -> None:
        with closing(socket.socket(socket.AF_UNIX)) as connection:
            connection.connect(str(self.monitor))
            with connection.makefile("rw") as stream:
                _execute(stream, "qmp_capabilities", {})
                _execute(stream, command, arguments)


def _execute(stream: Any, command: str, arguments: dict[str, str]) -> None:
    stream.write(json.dumps({"execute": command, "arguments": arguments}) + "\n")
    stream.flush()
    answer: dict[str, Any] = {}
    while "return" not in answer:  # skip the greeting and events
        answer = json.loads(stream.readline())
        assert "error" not in answer, answer


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Return a lab with an image that is configured for a Wi-Fi network."""
    folder = tmp_path_factory.mktemp("boards")
    with firmware.shop(folder, network=WIFI) as opened:
        yield opened


@pytest.fixture(scope="module")
def adapter(shop: Shop) -> UsbAdapter:
    """Boot a device with a USB port, and wait until it has enrolled."""
    usb = UsbAdapter(shop.lab.folder / "monitor", shop.lab.folder / "wire")
    shop.plug_in(2, *usb.qemu_options).start()
    shop.wait_for_members(1)
    return usb


@pytest.mark.usefixtures("adapter")
def test_wifi_cards_connect_regardless_of_interface_name(shop: Shop) -> None:
    """One card acts as the access point, so that the other has a network to join."""
    shop.inside(0, CARDS)
    for name in ("wlan0", "wlp2s0"):
        shop.wait_inside(0, f"systemctl is-active edge-wifi@{name}")
    shop.inside(0, ACCESS_POINT)
    shop.wait_inside(0, "grep -qx up /sys/class/net/wlp2s0/operstate")
    shop.wait_inside(0, "ip -4 address show dev wlp2s0 | grep -q 169.254")


def test_usb_device_is_passed_to_a_container_by_its_stable_path(
    shop: Shop, adapter: UsbAdapter
) -> None:
    """The hotplug is reported before the next periodic report; the container user can write."""
    adapter.plug_in()
    shop.wait_inside(0, "ls /dev/serial/by-id/*")
    stick = shop.inside(0, "ls /dev/serial/by-id/*")
    manifest = shop.lab.manifest("meter", METER.replace("STICK", stick))

    def deploy_succeeds() -> bool:
        words = ("deploy", manifest, "--yes", "--timeout", "10m")
        return shop.lab.edgectl(*words, code=None).returncode == 0

    # The deploy is refused until a device has reported the adapter.
    wait(deploy_succeeds, f"{stick} to be reported", within=BEFORE_A_REPORT)
    assert adapter.receives_data()


def test_usb_device_works_again_after_replugging(shop: Shop, adapter: UsbAdapter) -> None:
    """Its device number may have changed."""
    adapter.pull_out()
    shop.wait_inside(0, "! ls /dev/serial/by-id/*")
    adapter.plug_in()
    assert adapter.receives_data()
    shop.lab.edgectl("delete", "meter", "--yes")
