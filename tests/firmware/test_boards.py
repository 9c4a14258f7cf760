"""What a booted device makes of its hardware: Wi-Fi cards, and sticks.

One story in order, like test_image.py. Kernel, udev and units are the image's; cards
and sticks are those that kernel and QEMU can simulate.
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
"""Seconds; a device that has no news reports after twice as many."""
WIFI = '[[wifi]]\nssid = "shop"\npassword = "twelve words"\n'
CARDS = """\
mkdir -p /run/systemd/network
printf '[Match]\\nOriginalName=wlan1\\n[Link]\\nName=wlp2s0\\n' \
    >/run/systemd/network/10-card.link
udevadm control --reload
modprobe mac80211_hwsim radios=2
"""
"""Two, of which udev renames the second, as it does with most PCI cards."""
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
class Hands:
    """Plugs a USB stick in and out: a serial port whose wire ends in a file."""

    monitor: Path
    wire: Path

    @property
    def words(self) -> tuple[str, ...]:
        """What QEMU has to be told when the device is switched on.

        It has a graphics processor and a sound card as well.
        """
        return (
            *("-qmp", f"unix:{self.monitor},server=on,wait=off"),
            *("-device", "qemu-xhci,id=usb", "-device", "virtio-gpu-pci"),
            *("-audiodev", "none,id=quiet", "-device", "intel-hda"),
            *("-device", "hda-duplex,audiodev=quiet"),
            *("-chardev", f"file,id=wire,path={self.wire}"),
        )

    def plug_in(self) -> None:
        """Put the stick into the device."""
        self._say("device_add", driver="usb-serial", id="stick", chardev="wire")

    def pull_out(self) -> None:
        """Take it away."""
        self._say("device_del", id="stick")

    def has_more(self) -> bool:
        """Whether something comes over the wire."""
        before = self.wire.stat().st_size
        wait(lambda: self.wire.stat().st_size > before, "a word", within=600)
        return True

    def _say(self, command: str, **arguments: str) -> None:
        with closing(socket.socket(socket.AF_UNIX)) as line:
            line.connect(str(self.monitor))
            with line.makefile("rw") as talk:
                _ask(talk, "qmp_capabilities", {})
                _ask(talk, command, arguments)


def _ask(talk: Any, command: str, arguments: dict[str, str]) -> None:
    talk.write(json.dumps({"execute": command, "arguments": arguments}) + "\n")
    talk.flush()
    answer: dict[str, Any] = {}
    while "return" not in answer:  # between them are a greeting, and events
        answer = json.loads(talk.readline())
        assert "error" not in answer, answer


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Return a lab with an image whose devices know a Wi-Fi network."""
    folder = tmp_path_factory.mktemp("boards")
    with firmware.shop(folder, network=WIFI) as opened:
        yield opened


@pytest.fixture(scope="module")
def hands(shop: Shop) -> Hands:
    """Switch a device on that has a USB port, and wait until it is a member."""
    made = Hands(shop.lab.folder / "monitor", shop.lab.folder / "wire")
    shop.plug_in(2, *made.words).start()
    shop.wait_for_members(1)
    return made


@pytest.mark.usefixtures("hands")
def test_every_wifi_card_joins_whatever_its_name(shop: Shop) -> None:
    """One is the shop's access point here, so that the other finds the network."""
    shop.inside(0, CARDS)
    for name in ("wlan0", "wlp2s0"):
        shop.wait_inside(0, f"systemctl is-active edge-wifi@{name}")
    shop.inside(0, ACCESS_POINT)
    shop.wait_inside(0, "grep -qx up /sys/class/net/wlp2s0/operstate")
    shop.wait_inside(0, "ip -4 address show dev wlp2s0 | grep -q 169.254")


def test_a_stick_is_given_to_a_container_by_its_stable_name(shop: Shop, hands: Hands) -> None:
    """Told before the next report is due; its user may write to it."""
    hands.plug_in()
    shop.wait_inside(0, "ls /dev/serial/by-id/*")
    stick = shop.inside(0, "ls /dev/serial/by-id/*")
    manifest = shop.lab.manifest("meter", METER.replace("STICK", stick))

    def runs() -> bool:
        words = ("deploy", manifest, "--yes", "--timeout", "10m")
        return shop.lab.edgectl(*words, code=None).returncode == 0

    # Before that nothing is signed: no device has it.
    wait(runs, f"{stick} is known", within=BEFORE_A_REPORT)
    assert hands.has_more()


def test_a_stick_that_was_out_is_used_again(shop: Shop, hands: Hands) -> None:
    """Though it may have another number now."""
    hands.pull_out()
    shop.wait_inside(0, "! ls /dev/serial/by-id/*")
    hands.plug_in()
    assert hands.has_more()
    shop.lab.edgectl("delete", "meter", "--yes")
