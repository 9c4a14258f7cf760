"""Runs the UDP relay process and sends it the ports that the site gateways use."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

import msgspec

from edge.events.details import EventFields
from edge.trust import Ledger
from edge.util import workers
from edge.util.workers import Worker
from hub.intake.writer import StateWriter

RELAY_SERVER_COMMAND = workers.python_command("hub.relay.server")
RESTART_DELAY = 5.0
"""Seconds before the relay is restarted after it exits."""


def gateway_keys_by_port(ledger: Ledger) -> dict[int, tuple[str, str]]:
    """Return the WireGuard public keys of the two site gateways on each relay port."""
    ports = {}
    for plan in ledger.plans.values():
        for gateway in plan.doors:
            ends = [ledger.members.get(each) for each in sorted((gateway.by, gateway.device))]
            keys = [each.member.keys.wireguard for each in ends if each]
            if len(keys) == len(ends):
                ports[gateway.port] = (keys[0], keys[1])
    return dict(sorted(ports.items()))


async def run(writer: StateWriter, log: Callable[[str], None]) -> None:
    """Run the UDP relay once a site has a gateway, and keep its ports up to date."""
    while True:
        latest = writer.document_changes.next_change_event()
        if not gateway_keys_by_port(writer.state.ledger):
            await latest.wait()
            continue
        try:
            await _run_process(writer)
        except OSError as error:
            log(f"cannot start the relay between sites: {error}")
        else:
            log("the relay between sites exited; restarting it")
        await asyncio.sleep(RESTART_DELAY)


async def _run_process(writer: StateWriter) -> None:
    """Run the relay process until it exits; it also exits with the hub."""
    worker = await Worker.start(RELAY_SERVER_COMMAND, exit_timeout=None)
    try:
        async with worker, asyncio.TaskGroup() as group:
            sender = group.create_task(_send_ports(writer, worker.stdin))
            while line := await worker.stdout.readline():
                record_active_ports(writer, msgspec.json.decode(line, type=frozenset[int]))
            sender.cancel()
    finally:
        record_active_ports(writer, frozenset())


async def _send_ports(writer: StateWriter, stdin: asyncio.StreamWriter) -> None:
    """Send the port table to the relay whenever it changes."""
    before: Mapping[int, tuple[str, str]] = {}
    while True:
        latest = writer.document_changes.next_change_event()
        ports = gateway_keys_by_port(writer.state.ledger)
        if ports != before:
            stdin.write(msgspec.json.encode(ports) + b"\n")
            with suppress(ConnectionError):  # it just exited, which the caller notices
                await stdin.drain()
            before = ports
        await latest.wait()


def record_active_ports(writer: StateWriter, active: frozenset[int]) -> None:
    """Store which ports of the hub's UDP relay carry a tunnel between sites, as ``active`` lists.

    An event is emitted for each tunnel that has come up or gone down. A port that goes quiet during
    an upgrade is also remembered as lost, so that the upgrade planner can block the upgrade.
    """
    state = writer.state
    for text, parts in tunnel_state_events(state.ledger, state.active_relay_ports, active):
        writer.emit_event("path", parts["site"], text, **parts)
    lost = {port: target for port, target in state.lost_relay_ports.items() if port not in active}
    progress = state.upgrade_plan.progress
    if progress.phase in {"running", "paused", "halted"}:
        lost |= dict.fromkeys(state.active_relay_ports - active, progress.target)
    if lost != state.lost_relay_ports:
        state.lost_relay_ports = lost
        writer.queue.decision_due.set()
    if state.active_relay_ports != active:
        state.active_relay_ports = active
        writer.changes.notify()


def tunnel_state_events(
    ledger: Ledger, before: frozenset[int], now: frozenset[int]
) -> Iterator[tuple[str, EventFields]]:
    """Yield an event for each pair of sites whose relayed tunnel went up or down."""
    for site, plan in sorted(ledger.plans.items()):
        for gateway in plan.doors:
            if site < gateway.site and gateway.port in before ^ now:
                change = "up" if gateway.port in now else "down"
                yield (f"relay link to site {gateway.site} is {change}", EventFields(site=site))
