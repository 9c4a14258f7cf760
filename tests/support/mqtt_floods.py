"""Floods of MQTT messages, and the memory of the process that receives them."""

import socket
from pathlib import Path

from edge.util.units import MIB
from tests.support import mqtt_packets
from tests.support.broker_site import HOST
from tests.support.mqtt_packets import publish

FLOODS = {
    "one-topic": lambda: [publish("z/loud", b'{"t":1}') * 1000] * 20,
    "many-topics": lambda: [b"".join(publish(f"z/{n}", b"{}") for n in range(10_000))],
    "large": lambda: [publish("z/loud", b"[" + b"1," * 30_000 + b"1]")] * 100,
    "huge": lambda: [publish("z/loud", bytes(8 * MIB))],
}


def send(port, *packets, host=HOST):
    """Return when the broker has handled the packets."""
    with socket.create_connection((host, port), timeout=60) as sensor:
        for packet in (mqtt_packets.CONNECT, *packets, mqtt_packets.PING_REQUEST):
            sensor.sendall(packet)
        with sensor.makefile("rb") as answers:
            assert answers.read(6).endswith(mqtt_packets.PING_RESPONSE)


def resident_bytes(pid="self"):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * 4096
