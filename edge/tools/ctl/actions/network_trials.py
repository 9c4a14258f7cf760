"""Changes a device's network settings, and confirms them over the new connection."""

import time
from http import HTTPStatus

import msgspec

from edge.documents.operator_signed import COMMAND_BODY_MAX
from edge.errors import ConfigError, EdgeError, RequestError, WireError
from edge.remote.network import NetworkProgress, NetworkRequest
from edge.status import report_texts
from edge.tools.ctl.actions import devices
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.progress import CONNECTION_ERRORS, read_progress

RETRY_INTERVAL = 2.0
START_TIMEOUT = 60.0
"""Seconds for a slow device to load the code, and to get its neighbours' acknowledgements."""
RETURN_TIMEOUT = 300.0
"""Seconds after the trial's deadline for the device to return, perhaps from a power cut."""


def change_network(fleet: Fleet, name: str, request: NetworkRequest, *, has_secret: bool) -> None:
    """Apply network settings on a device as a trial; raise if the device reverts them.

    ``has_secret`` means that the settings contain a password, which is never sent to an unapproved
    device.
    """
    if len(msgspec.json.encode(request)) > COMMAND_BODY_MAX:
        raise ConfigError("cannot send the settings: they are too long; remove some comments")
    (device,) = devices.find_devices(fleet, (name,))
    if has_secret and fleet.was_never_approved(device):
        problem = f"cannot send a password to {name}, which is not approved"
        raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}; run `edgectl node approve {name}`")
    try:
        _start_trial(fleet, name, request)
    except EdgeError as error:
        if not report_texts.is_unknown_call_error(str(error)):
            raise
        problem = f"cannot change the network settings of {name}: it needs Tutti 0.6.0 or later"
        raise ConfigError(f"{problem}; run `edgectl upgrade`") from error
    fleet.ui.print_message(
        f"{name}: trying the new settings; it returns to the old ones"
        f" unless this command confirms them within {request.timeout:g} s"
    )
    try:
        result = _confirm_trial(fleet, name, request)
    except KeyboardInterrupt:
        problem = f"interrupted; unless {name} has just saved the new settings, it returns"
        problem += f" to the old ones within {request.timeout:g} s; {_events_advice(name)}"
        raise CommandExit(ExitCode.INTERRUPTED, problem) from None
    if result.state == "reverted":
        problem = f"{name} has returned to its old network settings: {result.reason}"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, problem)
    if result.reason:
        fleet.ui.print_message(f"warning: {result.reason}")
    fleet.ui.print_message(f"{name}: network settings confirmed and saved")


def _start_trial(fleet: Fleet, name: str, request: NetworkRequest) -> None:
    last = ""
    stream = call_client.open_call(fleet, name, "network-trial", request)
    for progress in read_progress(stream, name, NetworkProgress, START_TIMEOUT):
        if progress.state == "trying":
            return
        if progress.state == "reverted":
            problem = f"{name} keeps its old network settings: {progress.reason}"
            raise CommandExit(ExitCode.ROLLOUT_FAILED, problem)
        if progress.reason != last:
            fleet.ui.print_message(f"{name}: {progress.reason}")
            last = progress.reason
    problem = f"{name} stopped answering, and keeps its old network settings; try again"
    raise CommandExit(ExitCode.UNREACHABLE, problem)


def _confirm_trial(fleet: Fleet, name: str, request: NetworkRequest) -> NetworkProgress:
    """Poll a device until it reports that it kept or reverted the new network settings."""
    deadline = time.monotonic() + request.timeout + RETURN_TIMEOUT
    while time.monotonic() < deadline:
        try:
            stream = call_client.open_call(fleet, name, "network-check", request)
            for progress in read_progress(stream, name, NetworkProgress):
                if progress.state in {"kept", "reverted"}:
                    return progress
                if time.monotonic() > deadline:
                    break
        except EdgeError as error:
            if not _is_temporary(error):
                raise
        time.sleep(RETRY_INTERVAL)
    problem = f"{name} has not confirmed the new network settings, and has not returned yet"
    raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; {_events_advice(name)}")


def _events_advice(name: str) -> str:
    return f"the `network-trial` events of {name} in `edgectl events` will show the result"


def _is_temporary(error: EdgeError) -> bool:
    if isinstance(error, RequestError):
        return error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    if isinstance(error, call_client.DeviceLocked):  # it has rebooted during the trial
        return True
    has_lost_frames = isinstance(error, WireError)  # the device reconnected during the call
    return has_lost_frames or exit_code_for(error) in CONNECTION_ERRORS
