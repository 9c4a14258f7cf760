"""The events of the leader soak. Each returns once its fault has been undone."""

import fcntl
import os
import random
import shutil
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from typing import NamedTuple

from edge.tools.lab import power
from edge.tools.lab.board import disk
from node.settings import Settings
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record
from tests.soak.leader import clients
from tests.soak.leader.shop import PATIENCE, LeaderShop, log
from tests.soak.session import SoakError
from tests.soak.unattended.hardware import ROUTER
from tests.support.podman_box import run

# The longest outages that docs/guides/postgresql.md promises, in seconds.
FAILOVER_LIMIT = 10.0
STANDBY_LIMIT = 6.0
BOOT_LIMIT = 15.0
PARTIAL_BOOT_LIMIT = 70.0
PLANNED_LIMIT = 5.0
NO_LIMIT = float("inf")
OPEN_SPLIT_DURATION = 10.0
"""Seconds; long enough for a new leader."""
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Outcome(NamedTuple):
    """The instant from which an event's outage counts, and how long that may be."""

    began_at: float
    limit: float
    outage: float | None = None
    """The outage, if the event has measured it with other clients than the seller."""


def cut_power(shop: LeaderShop, device: str) -> Outcome:
    with _failing(shop, device, shop.hardware.power_off) as outcome:
        shop.wait_for_sales()
    shop.hardware.power_on(device)
    return outcome


def lose_volume(shop: LeaderShop, device: str) -> Outcome:
    """Cut a device's power, and let it return with an empty volume."""
    with _failing(shop, device, shop.hardware.power_off) as outcome:
        shop.wait_for_sales()
    empty_volume(shop, device)
    shop.hardware.power_on(device)
    return outcome


def pull_cable(shop: LeaderShop, device: str) -> Outcome:
    with _failing(shop, device, shop.hardware.unplug) as outcome:
        shop.wait_for_sales()
    shop.hardware.plug_in(device)
    return outcome


def split(shop: LeaderShop, device: str) -> Outcome:
    """Separate a device from the others and from the clients."""
    with _failing(shop, device, lambda _: _isolate(shop, device, ROUTER)) as outcome:
        shop.wait_for_sales()
    shop.hardware.end_split()
    return outcome


def split_openly(shop: LeaderShop, device: str) -> Outcome:
    """Separate a device while the clients reach both sides, which may both take the address."""
    _isolate(shop, device)
    time.sleep(OPEN_SPLIT_DURATION)
    shop.hardware.end_split()
    return Outcome(shop.hardware.failed_at, NO_LIMIT)


def stall(shop: LeaderShop, device: str) -> Outcome:
    """Separate a device for part of the lease, so that the split ends at any step of a failover."""
    with _failing(shop, device, lambda _: _isolate(shop, device, ROUTER)) as outcome:
        time.sleep(random.uniform(0.5, 4.5))
    shop.hardware.end_split()
    return outcome._replace(limit=FAILOVER_LIMIT)


def crash(shop: LeaderShop, device: str) -> Outcome:
    """Kill a device's database, as the kernel does when memory runs out."""
    podman = shop.controller.podman(device)
    (container,) = run(*podman, "ps", "--quiet", f"--filter=name=_{shop.workload}_").split()
    with _failing(shop, device, lambda _: run(*podman, "kill", container)) as outcome:
        return outcome


def cut_site_power(shop: LeaderShop, dead: str) -> Outcome:
    """Cut all power, and discard unflushed writes. ``dead`` boots only once the shop is open."""
    power_off_uncleanly(shop, *shop.devices)
    outcome = Outcome(time.monotonic(), PARTIAL_BOOT_LIMIT if dead else BOOT_LIMIT)
    for device in _others(shop, dead):
        shop.hardware.power_on(device)
    if dead:
        shop.wait_for_sales()
        shop.hardware.power_on(dead)
    return outcome


def update(shop: LeaderShop, _: str) -> Outcome:
    """Deploy a revision that recreates every copy's container."""
    shop.manifest["workload"][shop.workload]["env"] = {"REVISION": str(time.time_ns())}
    with _planned(shop) as outcome:
        shop.deploy()
    return outcome


def reboot(shop: LeaderShop, _: str) -> Outcome:
    """Reboot all devices with `edgectl`. A lab has no updater, so a thread does its part."""
    exchanges = {}
    for device in shop.devices:
        machine = shop.hardware.layout.machine(device)
        exchanges[device] = Exchange(Settings(state=machine.state, run=machine.run / "node"))
        exchanges[device].updater_folder.mkdir(exist_ok=True)
        exchanges[device].write_record(Record(system="package"))

    def serve(stopping: threading.Event) -> None:
        while not stopping.wait(0.2):
            for device, exchange in exchanges.items():
                if exchange.request_file.exists() and (request := exchange.take_request()):
                    exchange.write_record(Record(system="package", request=request.id))
                    shop.lab.run(device, "edge-node leave --within 120")
                    shop.controller.stop_process(device, "edge-node")
                    shop.hardware.power_off(device)
                    shop.hardware.power_on(device)

    with _planned(shop) as outcome, clients.running(serve):
        shop.lab.edgectl("node", "reboot", shop.leader(), *_others(shop, shop.leader()))
    return outcome


def empty_volume(shop: LeaderShop, device: str) -> None:
    run("find", str(shop.volume(device)), "-mindepth", "1", "-delete")


def power_off_uncleanly(shop: LeaderShop, *devices: str) -> None:
    """Cut the power, so that each disk keeps only what had been written to it by then."""
    machines = [shop.hardware.layout.machine(device) for device in devices]
    for device in devices:
        shop.controller.cut(device)
    for machine in machines:
        (machine.folder / "unflushed").write_text("this must be lost")
        descriptor = os.open(machine.folder, os.O_RDONLY)
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        os.close(descriptor)
    shop.hardware.power_off(*devices)
    for machine in machines:
        restore_disk(shop, machine.name, copy_disk(shop, machine.name))
        canary = machine.folder / "unflushed"
        if canary.exists() and canary.read_text():
            raise SoakError(f"the power cut has kept an unflushed write on {machine.name}")
        canary.unlink(missing_ok=True)


def copy_disk(shop: LeaderShop, device: str) -> str:
    """Copy the disk of a device that is off, without its page cache; return the file."""
    target = str(shop.lab.folder / f"{device}-{time.time_ns()}.ext4")
    run("cp", "--sparse=always", str(disk.image_path(shop.hardware.layout.machine(device))), target)
    return target


def restore_disk(shop: LeaderShop, device: str, image: str) -> None:
    machine = shop.hardware.layout.machine(device)
    power.unmount(machine.folder)
    shutil.move(image, disk.image_path(machine))
    disk.mount(machine)


@contextmanager
def _failing(shop: LeaderShop, device: str, fail: Callable[[str], object]) -> Iterator[Outcome]:
    limit = FAILOVER_LIMIT if device == shop.leader() else STANDBY_LIMIT
    outcome = Outcome(time.monotonic(), limit)
    fail(device)
    yield outcome


@contextmanager
def _planned(shop: LeaderShop) -> Iterator[Outcome]:
    """Check that `min_copies` servers answer throughout the block."""
    counts = []

    def count_servers(stopping: threading.Event) -> None:
        while not stopping.wait(0.05):
            counts.append(sum(writer.is_connected for writer in shop.writers.values()))

    shop.wait_for_hub()
    with clients.running(count_servers):
        yield Outcome(time.monotonic(), PLANNED_LIMIT)
    if min(counts) < shop.min_copies:
        raise SoakError(f"only {min(counts)} copies ran at one time")


def _isolate(shop: LeaderShop, device: str, *also_from: str) -> None:
    shop.hardware.split([device], [*_others(shop, device), *also_from])


def _others(shop: LeaderShop, device: str) -> list[str]:
    return [each for each in shop.devices if each != device]


type Action = Callable[[LeaderShop, str], Outcome]
ACTIONS: dict[str, Action] = {
    "power-cut": cut_power,
    "blank": lose_volume,
    "cable": pull_cable,
    "split": split,
    "open-split": split_openly,
    "stall": stall,
    "crash": crash,
    "site-power-cut": cut_site_power,
    "update": update,
    "reboot": reboot,
}
NEED_HUB = ("update", "reboot")
WITHOUT_ROLE = (*NEED_HUB, "site-power-cut")
ROLES = ("leader", "standby")


def parse(event: str) -> tuple[Action, str]:
    """Return the action and the role of ``KIND`` or ``KIND:ROLE``."""
    name, _, role = event.partition(":")
    if name not in ACTIONS:
        raise SoakError(f"unknown event {name!r}: tests/soak/README.md lists the events")
    if role not in ROLES and event not in WITHOUT_ROLE:
        raise SoakError(f"{event!r} needs a device: write {name}:leader or {name}:standby")
    return ACTIONS[name], role


class Result(NamedTuple):
    """What the clients saw of one event, until every copy was current again."""

    outage: float
    limit: float
    lost: frozenset[str]
    database_outage: float
    """The longest time without a commit on any device."""


def run_event(shop: LeaderShop, event: str, within: float = PATIENCE) -> Result:
    """Run an event, without the hub unless it is a command, and print its result."""
    action, role = parse(event)
    device = {"leader": shop.leader(), "standby": random.choice(shop.standbys())}.get(role, "")
    with nullcontext() if event in NEED_HUB else shop.hub_away():
        return measure(shop, f"{event} {device}", lambda: action(shop, device), within)


def measure(
    shop: LeaderShop, title: str, action: Callable[[], Outcome], within: float = PATIENCE
) -> Result:
    """Run an action, wait until every copy is current, and print what the clients saw."""
    before = shop.leader()
    outcome = action()
    shop.wait_for_sales()
    shop.wait_for_redundancy(within)
    shop.wait_for_sales()
    outage = outcome.outage
    if outage is None:
        outage = clients.longest_outage(shop.seller.writes, outcome.began_at, time.monotonic())
    direct = clients.longest_outage(shop.commits(), outcome.began_at, time.monotonic())
    lost = frozenset(shop.find_lost())
    log(
        f"{title}: outage {outage:.1f} s (database {direct:.1f} s),"
        f" leader {before} → {shop.leader()},"
        f" {len(lost)} of {len(shop.acknowledged())} writes lost,"
        f" recovered after {time.monotonic() - outcome.began_at:.0f} s"
    )
    return Result(outage, outcome.limit, lost, direct)


def run_control(shop: LeaderShop) -> frozenset[str]:
    """Split the leader off while direct commits are asynchronous; return and excuse the loss."""
    log("control: the next event must lose writes")
    for writer in shop.writers.values():
        writer.synchronous_commit = "local"
    try:
        lost = run_event(shop, "open-split:leader").lost
    finally:
        for writer in shop.writers.values():
            writer.synchronous_commit = "on"
    shop.excused |= lost
    return lost
