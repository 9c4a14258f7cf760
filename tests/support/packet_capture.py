"""Captures Ethernet frames on a lab machine, as anyone on the LAN could."""

import subprocess
import sys
from collections.abc import Callable

from tests.support.labs import Lab

SCRIPT = """
import socket, sys, time
with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.ntohs(3)) as ears:
    ears.bind(("eth0", 0))
    ears.settimeout(0.2)
    print("hears", flush=True)
    end = time.monotonic() + float(sys.argv[1])
    while time.monotonic() < end:
        try:
            frame = ears.recv(65535)
        except TimeoutError:
            continue
        sys.stdout.buffer.write(len(frame).to_bytes(4) + frame)
"""
SECONDS = 4


def frames(lab: Lab, machine: str, meanwhile: Callable[[], None]) -> list[bytes]:
    """Return the frames captured on a machine's interface while ``meanwhile`` runs."""
    script = lab.folder / "hearing.py"
    script.write_text(SCRIPT)
    inside = f"--net=/run/netns/{lab.name}-{machine}"
    words = ["nsenter", inside, sys.executable, str(script), str(SECONDS)]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as capture:
        assert capture.stdout is not None
        assert capture.stdout.readline() == b"hears\n"
        meanwhile()
        data, captured = capture.stdout.read(), list[bytes]()
    while data:
        size = int.from_bytes(data[:4])
        captured.append(data[4 : 4 + size])
        data = data[4 + size :]
    return captured
