"""Wipes devices, and waits for each one's own confirmation, which a hub cannot forge."""

import os
from collections.abc import Collection

from edge.documents import schemas
from edge.errors import EdgeError
from edge.events import audit
from edge.remote.wipe import WipeRequest, WipeStatus
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.progress import CONNECTION_ERRORS
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.operation import Precondition
from edge.trust import authority
from edge.util import decoding
from edge.util.text_utils import join_truncated
from edge.util.units import MIB

WIPE_TIMEOUT = 1800.0  # seconds; large volumes on an SD card
REPLY_TIMEOUT = 10.0
MAX_POLL_INTERVAL = 10.0  # seconds; each call that reaches the device is an audit entry


def check_can_wipe(fleet: Fleet, names: Collection[str]) -> None:
    """Raise unless all of these devices can be wiped now."""
    fleet.require_full_operator()
    if not authority.is_fleet_wide_scope(fleet.local_operator.scope):
        raise CommandExit(ExitCode.NOT_ALLOWED, "only a fleet-wide operator may wipe a device")
    rows = {row.name: row for row in fleet.snapshot.nodes()}
    for name in names:
        call_client.verify_enrolment(fleet, name)
        if name not in rows or not rows[name].reporting:
            why = "it is offline; bring it online"
        elif rows[name].schema < schemas.OLDEST_SCHEMA:
            why = "its edge-node is too old; run `edgectl upgrade`"
        else:
            continue
        problem = f"cannot wipe {name}: {why}, or revoke it without --wipe"
        raise CommandExit(ExitCode.FAILURE, f"{problem}. Nothing was changed")


def wipe_devices(fleet: Fleet, names: Collection[str]) -> None:
    """Wipe the devices; raise unless every one confirms that its data is gone."""
    request = WipeRequest(id=os.urandom(8).hex())
    _start_wipes(fleet, names, request)
    problems = []
    for name in names:
        status = _wait_for_result(fleet, name, request)
        problems += [f"{name}: {each}" for each in status.problems]
        if status.has_destroyed_key:
            call_client.log_outcome(fleet, name, audit.KEY_DESTROYED_ACTION)
            fleet.ui.print_message(f"{name}: disk key destroyed")
        if status.problems:
            continue
        fleet.ui.print_message(f"{name}: wiped")
        if images := join_truncated(status.other_images):
            reason = "that Tutti did not pull, or that other programs use"
            fleet.ui.print_message(f"warning: {name} keeps the images {reason}: {images}")
    if problems:
        advice = "nothing was revoked; correct this and try again, or revoke it without a wipe"
        raise CommandExit(ExitCode.FAILURE, "; ".join((*problems, advice)))


def _start_wipes(fleet: Fleet, names: Collection[str], request: WipeRequest) -> None:
    """Start all at once, or replicas would fail over from one device to the next."""
    started: list[str] = []
    for name in names:
        try:
            _call(fleet, name, request)
        except EdgeError as error:
            state = f"; the wipe of {join_truncated(started)} goes on" if started else ""
            advice = "nothing was revoked, so run the command again"
            raise CommandExit(exit_code_for(error), f"{error}{state}; {advice}") from error
        started.append(name)


def _wait_for_result(fleet: Fleet, name: str, request: WipeRequest) -> WipeStatus:
    def fetch_status() -> WipeStatus:
        try:
            return _call(fleet, name, request)
        except EdgeError as error:  # the device is offline while it wipes
            if exit_code_for(error) not in CONNECTION_ERRORS:
                raise
        return WipeStatus(id=request.id)

    condition: Precondition[WipeStatus] = Precondition(
        name=name,
        obstacle=lambda status: "" if status.has_ended else "wiping; not revoked yet",
        max_interval=MAX_POLL_INTERVAL,
    )
    return loop.wait(condition, loop.periodic(fetch_status), WIPE_TIMEOUT)


def _call(fleet: Fleet, name: str, request: WipeRequest) -> WipeStatus:
    with call_client.open_call(fleet, name, "wipe", request) as stream:
        try:
            reply = stream.read_all(MIB, REPLY_TIMEOUT)
        except TimeoutError:
            return WipeStatus(id=request.id)
        except CommandExit:
            if not stream.was_cancelled:
                raise
            return WipeStatus(id=request.id)
    return decoding.decode(reply, WipeStatus, f"cannot read the reply of {name}")
