"""The status screen on a device's console."""

import json
import os
import pty
import subprocess
import sys
from pathlib import Path

import msgspec

from edge.model import sickness
from node.boot import console

EMPTY_INFO = {
    "name": "tutti-1",
    "addresses": [],
    "card": "",
    "disk": "",
    "note": {"state": "", "text": "", "device": "", "hub": ""},
    "status": {},
    "running": 0,
}


def test_shows_a_starting_device():
    text = console.render_screen(EMPTY_INFO, "")
    assert "tutti-1" in text
    assert "state   starting" in text
    assert "address none yet" in text


def test_shows_enrolment_card_and_disk_problems():
    enrolment = {"state": "waiting", "text": "cannot join: no file", "device": "", "hub": ""}
    info = EMPTY_INFO | {
        "note": enrolment,
        "card": "cannot read network.toml",
        "disk": "this disk is too small",
    }
    text = console.render_screen(info, "")
    assert "state   waiting" in text
    assert "cannot join: no file" in text
    assert "card    cannot read network.toml" in text
    assert "disk    this disk is too small" in text


def test_shows_the_status_of_an_enrolled_device():
    status = {
        "name": "n1",
        "device": "d-1",
        "fleet": "shop",
        "site": "s",
        "ready": True,
        "hub": "connected",
    }
    text = console.render_screen(EMPTY_INFO | {"status": status, "running": 2}, "██")
    assert "ready in shop/s, 2 replicas, hub connected" in text
    assert "device  d-1" in text
    assert text.endswith("██\r\n")
    one = console.render_screen(EMPTY_INFO | {"status": status, "running": 1}, "")
    assert "ready in shop/s, 1 replica, hub" in one


def test_shows_why_a_device_is_not_ready():
    status = {"fleet": "shop", "site": "s", "ready": True, "trouble": "no iptables"}
    text = console.render_screen(EMPTY_INFO | {"status": status}, "")
    assert "state   not ready in shop/s" in text
    assert "        no iptables" in text


def test_shows_why_a_device_is_locked_and_what_to_do(tmp_path):
    problem = sickness.describe(sickness.Cause.LOCKED, "till-2", "the hub does not answer")
    status = {"name": "till-2", "ready": True, "trouble": "locked", "problems": [problem]}
    (tmp_path / "status.json").write_bytes(msgspec.json.encode(status))
    text = console.render_screen(console.collect_status(tmp_path, tmp_path), "")
    assert "the hub does not answer" in text
    assert "edgectl node unlock till-2" in text


def test_untrusted_text_cannot_fake_a_device_line():
    """An unverified hub could otherwise display another device's fingerprint."""
    malicious = "no\x1b[2J\x1b[H\ndevice  d-evil" + " " * 80 + "device  d-evil"
    enrolment = {"state": "refused", "text": malicious, "device": "d-real", "hub": ""}
    text = console.render_screen(EMPTY_INFO | {"note": enrolment, "card": malicious}, "")
    assert "\x1b" not in text
    device_lines = [each for each in text.splitlines() if each.startswith("device")]
    assert device_lines == ["device  d-real"]
    assert " " * 20 not in text


def test_lines_end_with_crlf():
    """A raw serial line does not add the carriage return."""
    text = console.render_screen(EMPTY_INFO, console.render_qr_code("d-0cec197584953a3587b9750e"))
    assert text.count("\n") == text.count("\r\n")


def test_qr_code_depends_on_the_id_and_fits_the_screen():
    assert console.render_qr_code("d-1") != console.render_qr_code("d-2")
    assert len(console.render_qr_code("d-0cec197584953a3587b9750e").splitlines()) < 20


def test_collect_status_ignores_damaged_files(tmp_path):
    (tmp_path / "enrolment.json").write_text("{")
    status = {"name": "n1", "device": "d-1", "replicas": [1, 2], "refusals": {}}
    (tmp_path / "status.json").write_text(json.dumps(status))
    (tmp_path / "card.json").write_text('["a"]')
    info = console.collect_status(tmp_path, tmp_path)
    assert info["running"] == 2
    assert console.device_fingerprint(info) == "d-1"
    assert info["card"] == info["note"]["text"] == ""


def test_lists_only_addresses_of_physical_interfaces(tmp_path):
    (tmp_path / "sys/class/net/eth9/device").mkdir(parents=True)
    (tmp_path / "sys/class/net/veth0").mkdir()
    (tmp_path / "proc/net").mkdir(parents=True)
    line = "fe80000000000000505400fffe000001 02 40 20 80"
    other = "fe80000000000000505400fffe000002 03 40 20 80"
    table = tmp_path / "proc/net/if_inet6"
    table.write_text(f"{line} eth9\n{other} veth0\n")
    assert console.interface_addresses(tmp_path) == ["fe80::5054:ff:fe00:1"]


def test_lists_the_configured_address_before_a_link_local_one(tmp_path):
    (tmp_path / "sys/class/net/eth9/device").mkdir(parents=True)
    network = """
        ip link add eth9 type veth peer name other
        ip address add 10.90.0.77/24 dev eth9
        ip address add 169.254.6.60/16 scope link dev eth9
        ip address add 10.88.0.1/24 dev other
        exec "$0" "$@"
    """
    code = "import sys; from node.boot.console import Path, interface_addresses as addresses\n"
    code += "print(*addresses(Path(sys.argv[1])))"
    command = ("unshare", "-rn", "sh", "-ec", network, sys.executable, "-c", code, tmp_path)
    assert subprocess.check_output(command, text=True).split() == ["10.90.0.77", "169.254.6.60"]


def test_writes_to_existing_terminals_and_skips_missing_ones(tmp_path):
    master, terminal = pty.openpty()
    console.write_to_terminals([tmp_path / "tty9", Path(os.ttyname(terminal))], "hello")
    assert b"hello" in os.read(master, 100)
    os.close(master)
    os.close(terminal)
