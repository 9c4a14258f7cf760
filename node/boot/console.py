"""The device console: shows name, addresses and enrolment state on screen or serial.

``python -m node.boot.console TTY…`` writes to each terminal that exists, and only when something
has changed, because output on a serial port scrolls. It never reads from a terminal, so there is no
login. A QR code shows the device ID, so that an operator can verify the device's identity.
"""

import fcntl
import json
import os
import socket
import struct
import sys
import time
from array import array
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Any
lazy import io

lazy import segno

from edge.util import text_utils
from edge.util.units import MIB

POLL_INTERVAL = 3.0
"""Seconds between checks of the device's status. Each costs three small reads."""
NODE_RUN_DIR = Path("/run/tutti-node")
BOOT_RUN_DIR = Path("/run/tutti")
"""Where earlier boot services report problems with the configuration and the disk."""
MAX_STATUS_BYTES = MIB
SHOWN_STATUS_KEYS = ("name", "device", "fleet", "site", "ready", "hub", "trouble")
SICK_PROBLEM_PREFIX = "sick:"
"""As in `edge.model.sickness`, which would take too much memory here."""
SIOCGIFCONF = 0x8912  # netdevice(7)
IFCONF_STRUCT = struct.Struct("iP")  # the size and address of a buffer
IFREQ_STRUCT = struct.Struct("16s4x4s16x")  # an interface's name and address, on 64-bit systems
MAX_ADDRESSES = 256
CLEAR_SCREEN = "\x1b[2J\x1b[H"
"""The ANSI escape sequence that clears the terminal."""
ENROLMENT_STATE_LABELS = {
    "waiting": "waiting",
    "looking": "looking for the hub",
    "refused": "enrolment refused",
    "enrolled": "enrolled",
    "damaged": "stored data is damaged, enrolling again",
    "failed": "cannot use the stored data",
    "starts": "starting",
}


def collect_status(run: Path, boot_run: Path) -> dict[str, Any]:
    """Return the device status to show on the console, omitting unreadable files."""
    join = _read_json(run / "enrolment.json")
    status = _read_json(run / "status.json")
    problems = status.get("problems", ())
    return {
        "name": socket.gethostname(),
        "addresses": interface_addresses(Path("/")),
        "card": _read_json(boot_run / "card.json").get("problem", ""),
        "disk": _read_json(boot_run / "state.json").get("problem", ""),
        "note": {key: join.get(key, "") for key in ("state", "text", "device", "hub")},
        "status": {key: status[key] for key in SHOWN_STATUS_KEYS if key in status},
        "proxy": [
            f"{each['summary']}; {each.get('advice', '')}"
            for each in problems
            if each["kind"].startswith("proxy-")
        ],
        "sickness": next((e for e in problems if e["kind"].startswith(SICK_PROBLEM_PREFIX)), {}),
        "running": len(status.get("replicas", ())),
    }


def render_screen(info: Mapping[str, Any], qr_code: str) -> str:
    """Return the console text; ``qr_code`` is a QR code as text, or ""."""
    enrolment = info["note"]
    status = info["status"]
    sickness = info.get("sickness", {})
    trouble = sickness.get("summary") or status.get("trouble", "")
    rows = (
        ("Tutti", status.get("name") or info["name"]),
        ("state", _format_state(enrolment, status, info["running"])),
        ("", trouble if status else enrolment["text"]),
        ("", sickness.get("advice", "")),
        *((label, info[label]) for label in ("disk", "card")),
        *(("proxy", problem) for problem in info.get("proxy", ())),
        ("address", " ".join(info["addresses"]) or "none yet"),
        ("hub", enrolment["hub"]),
        ("device", device_fingerprint(info)),
    )
    # Values cannot start a new line, or a malicious hub could fake a device ID.
    lines = [f"{label:<8}{text_utils.to_single_line(str(text))}" for label, text in rows if text]
    return "\r\n".join(("", *lines, *qr_code.splitlines(), ""))


def device_fingerprint(info: Mapping[str, Any]) -> str:
    """Return the device ID, which is the hash of its keys, or "" without keys."""
    return str(info["status"].get("device") or info["note"]["device"] or "")


def _format_state(join: Mapping[str, str], status: Mapping[str, Any], running: int) -> str:
    if not status:
        return ENROLMENT_STATE_LABELS.get(join["state"] or "starts", join["state"])
    ready = "not ready" if status.get("trouble") else "ready"
    if not status.get("ready"):
        ready = "enrolled, awaiting operator approval"
    site = f"{status.get('fleet', '')}/{status.get('site', '')}"
    replicas = text_utils.pluralise(running, "replica")
    return f"{ready} in {site}, {replicas}, hub {status.get('hub', '')}"


def interface_addresses(root: Path) -> list[str]:
    """Return the addresses of the physical network interfaces, IPv4 first."""
    devices = sorted((root / "sys/class/net").glob("*/device"))
    names = [card.parent.name for card in devices]
    return [*_ipv4(names), *_ipv6(root, names)]


def _ipv4(names: Sequence[str]) -> list[str]:
    """Ask the kernel directly, because `netmesh.netlink` would take 2 MiB of memory."""
    buffer = array("B", bytes(MAX_ADDRESSES * IFREQ_STRUCT.size))
    request = IFCONF_STRUCT.pack(len(buffer), buffer.buffer_info()[0])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        used, _ = IFCONF_STRUCT.unpack(fcntl.ioctl(any_socket, SIOCGIFCONF, request))
    rows = IFREQ_STRUCT.iter_unpack(buffer[:used])
    found = (IPv4Address(raw) for name, raw in rows if os.fsdecode(name).rstrip("\0") in names)
    return [str(each) for each in sorted(found, key=lambda address: address.is_link_local)]


def _ipv6(root: Path, names: Sequence[str]) -> list[str]:
    try:
        lines = (root / "proc/net/if_inet6").read_text().splitlines()
    except OSError:
        return []
    rows = [line.split() for line in lines]
    entries = sorted((w[5], IPv6Address(bytes.fromhex(w[0]))) for w in rows)
    return [str(address) for name, address in entries if name in names]


def _read_json(path: Path) -> dict[str, Any]:
    try:
        with path.open("rb") as file:
            value = json.loads(file.read(MAX_STATUS_BYTES))
    except OSError, ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def render_qr_code(text: str) -> str:
    """Return a QR code drawn with text characters, for display on a terminal."""
    out = io.StringIO()
    segno.make(text, micro=False, error="m").terminal(out, compact=True, border=2)
    return out.getvalue()


def write_to_terminals(terminals: Sequence[Path], text: str) -> None:
    """Write to each terminal, skipping those that do not exist."""
    for terminal in terminals:
        with suppress(OSError):
            # Never become the controlling terminal, and skip one that would block.
            flags = os.O_WRONLY | os.O_NOCTTY | os.O_NONBLOCK
            descriptor = os.open(terminal, flags)
            try:
                os.write(descriptor, (CLEAR_SCREEN + text).encode())
            finally:
                os.close(descriptor)


def main() -> None:
    """Redraw the console whenever the status changes."""
    terminals = [Path(each) for each in sys.argv[1:]]
    last = None
    qr_code = ""
    qr_device = ""
    while True:
        info = collect_status(NODE_RUN_DIR, BOOT_RUN_DIR)
        if info != last:
            if (device := device_fingerprint(info)) != qr_device:
                qr_code = render_qr_code(device)
                qr_device = device
            write_to_terminals(terminals, render_screen(info, qr_code))
            last = info
        time.sleep(POLL_INTERVAL)


if __name__ == "__main__":
    main()
