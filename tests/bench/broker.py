"""Time the resync after the broker is killed and its database deleted, with three devices.

The fleet is *in sync* when the broker again has every retained topic it had before, and every
device's status is *online*. This is read from the broker's database, which it writes on SIGUSR1, so
no extra client affects the result. No container may restart meanwhile: IDs, start times and PIDs
must stay the same.
"""

import argparse
import os
import signal
import struct
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target

NODES = 3
LIMIT = 10.0
TIMEOUT = 60.0
POLL_INTERVAL = 0.05
SETTLE_TIME = 3.0
ROUND_INTERVAL = 31.0
"""Seconds between rounds. The hub's restart backoff for the broker resets after 30 s of uptime."""
NAME = "bench"
DATABASE = "mosquitto.db"
STATUS, ONLINE = "/status", b"online"

# Mosquitto's database format, version 6 (src/persist.h in 2.0). Numbers are big-endian; IDs use the
# native byte order.
MAGIC = b"\x00\xb5\x00mosquitto db"
HEADER = len(MAGIC) + 8  # a checksum and the version follow the magic
CHUNK = struct.Struct(">II")
MESSAGE = struct.Struct(">8sqIHHHHHBB")
STORED, RETAINED = 2, 4


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", str(NODES)) as fleet:
        fleet.edgectl("deploy", fleet.web(NAME, NODES, health=True), "--yes")
        took = [_run_round(fleet, number) for number in range(args.rounds)]
    figure = Measurement(what="wiped → in sync", who="tutti", unit="s", values=tuple(took))
    return Report(
        bench="broker",
        figures=(figure,),
        targets=(Target(what="wiped → in sync, max", value=figure.most, at_most=LIMIT, unit="s"),),
        notes=("no container restarted in any round: IDs, start times and PIDs are unchanged",),
    )


def retained(content: bytes) -> dict[str, bytes]:
    """Return the retained messages in a Mosquitto database, as topic → payload."""
    if not content.startswith(MAGIC):
        raise BenchFailed("cannot read the broker's database: another version wrote it")
    messages: dict[bytes, tuple[str, bytes]] = {}
    retained_ids: list[bytes] = []
    for kind, body in _chunks(content):
        if kind == STORED:
            number, topic, payload = _message(body)
            messages[number] = (topic, payload)
        elif kind == RETAINED:
            retained_ids.append(body[:8])
    return dict(messages[number] for number in retained_ids if number in messages)


def _run_round(fleet: Fleet, number: int) -> float:
    time.sleep(ROUND_INTERVAL)
    before = _container_identities(fleet)
    expected = set(_dump_retained(fleet))
    began = time.time()
    os.kill(_broker_pid(fleet), signal.SIGKILL)
    _database(fleet).unlink(missing_ok=True)
    while not _is_in_sync(fleet, expected):
        if time.time() - began > TIMEOUT:
            missing = sorted(expected - set(_dump_retained(fleet)))
            raise BenchFailed(f"not in sync after {TIMEOUT:g} s: {missing}")
        time.sleep(POLL_INTERVAL)
    took = time.time() - began
    time.sleep(SETTLE_TIME)
    if _container_identities(fleet) != before:
        raise BenchFailed("a container was restarted")
    measure.progress(f"round {number}: {took:.2f} s, {len(expected)} topics")
    return took


def _is_in_sync(fleet: Fleet, expected: set[str]) -> bool:
    messages = _dump_retained(fleet)
    states = [payload for topic, payload in messages.items() if topic.endswith(STATUS)]
    is_online = sum(ONLINE in state for state in states) == NODES
    return expected <= messages.keys() and is_online


def _dump_retained(fleet: Fleet) -> dict[str, bytes]:
    """Make the broker write its database; return the retained messages, or {} if it is down.

    The file may still be from the previous write, which is fine because the caller polls.
    """
    with suppress(BenchFailed, ProcessLookupError, FileNotFoundError):
        os.kill(_broker_pid(fleet), signal.SIGUSR1)
        time.sleep(POLL_INTERVAL)
        return retained(_database(fleet).read_bytes())
    return {}


def _broker_pid(fleet: Fleet) -> int:
    for pid in usage.find_processes("mosquitto", str(fleet.layout.hub.state)):
        if Path(f"/proc/{pid}/comm").read_text().strip() == "mosquitto":
            return pid
    raise BenchFailed("the broker is not running")


def _database(fleet: Fleet) -> Path:
    """Return the database path from the broker's configuration; the file may not exist yet."""
    config = next(fleet.layout.hub.state.rglob("mosquitto.conf"))
    for line in config.read_text().splitlines():
        if line.startswith("persistence_location "):
            return Path(line.partition(" ")[2]) / DATABASE
    raise BenchFailed(f"cannot find the broker's database by {config}")


def _container_identities(fleet: Fleet) -> list[tuple[str, str, int]]:
    identities = (
        (container["Id"], container["State"]["StartedAt"], container["State"]["Pid"])
        for container in fleet.containers(NAME)
    )
    return sorted(identities)


def _chunks(content: bytes) -> Iterator[tuple[int, bytes]]:
    offset = HEADER
    while offset + CHUNK.size <= len(content):
        kind, length = CHUNK.unpack_from(content, offset)
        offset += CHUNK.size
        yield kind, content[offset : offset + length]
        offset += length


def _message(body: bytes) -> tuple[bytes, str, bytes]:
    """Return ID, topic and payload of a stored message."""
    number, _, size, _, source, user, topic, *_ = MESSAGE.unpack_from(body)
    begin = MESSAGE.size + source + user
    name = body[begin : begin + topic].decode(errors="replace")
    return number, name, body[begin + topic : begin + topic + size]
