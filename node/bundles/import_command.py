"""``edge-node import``: hands a bundle to the daemon, follows the rollout, saves the reports."""

import json
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import Struct

from edge import envelope
from edge.bundles import layout, reader, reports
from edge.bundles.layout import BundleError
from edge.bundles.reader import OfflineBundle
from edge.documents import Report
from edge.errors import ConfigError, EdgeError, StoreError
from edge.model import Failure, ReplicaStatus
from edge.names import deployment_of
from edge.util import files, text_utils
from node import status
from node.bundles import documents, import_status, progress, staging
from node.bundles.staging import ImportRecord, Staging
from node.device.device import Device, open_device_state
from node.settings import Settings

FAILURE = 1  # as for edgectl
ROLLOUT_FAILED = 6  # as for edgectl
TIMED_OUT = 7  # as for edgectl
POLL_INTERVAL = 0.5  # seconds
SETTLE_TIME = 5.0
"""Seconds for which the result must stand, as for a restarted replica in `edgectl deploy`.

A replica may crash again, and a late failure rolls other devices back.
"""
RESTART_SETTLE_TIME = 10.0
"""Seconds after a replica's restart for which its device does not count as updated."""
DAEMON_START_TIME = 60.0  # seconds; a slow board needs 15, and more while it boots
OFFLINE_GRACE = 30.0
"""Seconds for which the command waits if only devices that are offline have not finished."""
DESCRIPTIONS = {
    "offline": "offline; it is updated when it returns",
    "receiving": "waiting for it to fetch its documents",
    "waiting": "waiting for its wave, its update window or a dependency",
    "disk-full": "cannot store its documents; free space on it",
    "updating": "updating",
    "updated": "updated",
    "failed": "a new revision failed",
    "refused": "refused the bundle; run `edge-node events` on it for the reason",
}


class ImportOptions(Struct, frozen=True, kw_only=True):
    """The arguments of ``edge-node import``."""

    folder: Path
    timeout: float
    as_json: bool


def import_bundle(options: ImportOptions, settings: Settings) -> int:
    """Import a bundle and return the exit code."""
    _wait_for_daemon(settings)
    if "bundle" not in status.read(settings.run):
        advice = "run `systemctl restart edge-node`"
        raise ConfigError(f"cannot import: the running daemon is of an older release; {advice}")
    device = _load_device(settings)
    ledger = device.ledger
    bundle = reader.find_bundle(options.folder.resolve(), ledger.fleet, ledger.site_of(ledger.me))
    if bundle.unfinished:
        _log(f"warning: the export of {bundle.unfinished} did not finish; using an earlier one")
    record = _stage(bundle, device, settings)
    states = _follow(record, device, settings, options.timeout)
    code = exit_code(states)
    written = 0
    try:
        written = _write_reports(bundle, record, settings)
    except StoreError as error:
        _log(f"cannot save the reports: {error}")
        code = code or FAILURE
    if options.as_json:
        named = {_name(device, each): state for each, state in states.items()}
        print(json.dumps({"bundle": record.bundle, "devices": named, "reports": written}))
    updated = sum(each == "updated" for each in states.values())
    summary = f"{updated} of {text_utils.pluralise(len(states), 'device')} updated"
    if code == ROLLOUT_FAILED:
        summary = f"the update failed: {summary} in full; the others may be partly updated"
    elif code == TIMED_OUT:
        summary = f"not finished: {summary}; the rollout continues; import again to follow it"
        if "waiting" in states.values():
            _log("if no wave starts, run `edgectl bundle import` and export again")
    _log(summary)
    return code


def exit_code(states: Mapping[str, str]) -> int:
    """Return 0 only if every device is updated."""
    if any(each in {"failed", "refused"} for each in states.values()):
        return ROLLOUT_FAILED
    return 0 if set(states.values()) == {"updated"} else TIMED_OUT


def _load_device(settings: Settings) -> Device:
    return open_device_state(settings, None, os.urandom, time.time)


def _wait_for_daemon(settings: Settings) -> None:
    """Raise `ConfigError` unless the daemon is running, or is about to write its first status."""
    deadline = time.monotonic() + DAEMON_START_TIME
    while time.monotonic() < deadline:
        with suppress(ConfigError):
            status.daemon_pid(settings.run)
            return
        time.sleep(POLL_INTERVAL)
    status.daemon_pid(settings.run)


def _stage(bundle: OfflineBundle, device: Device, settings: Settings) -> ImportRecord:
    """Verify a bundle and pass it to the daemon, unless the daemon already has it."""
    area = Staging(settings.state)
    known = status.read(settings.run)["bundle"]
    record = documents.describe_import(bundle, device, has_room=area.has_room_for(bundle))
    earlier = area.read_record()
    if earlier is not None and earlier.bundle == record.bundle and not known.get("problem"):
        states = set(known.get("devices", {}).values())
        is_finished = bool(states) and states <= {"updated", "failed"}
        is_kept = area.has_copy(earlier) and not earlier.drive and "refused" not in states
        if is_finished or is_kept:
            _log(f"bundle {record.bundle} is already imported")
            return earlier
    _log(f"verifying {bundle.folder} ({bundle.index.size / 1e6:.1f} MB)")
    area.stage(bundle, record)
    os.kill(status.daemon_pid(settings.run), signal.SIGUSR2)
    if record.drive:
        _log("there is no room for a copy: leave the drive plugged in until the update ends")
    else:
        _log("copied: the drive may be removed now, or left in to receive the devices' reports")
    return record


def _follow(
    record: ImportRecord, device: Device, settings: Settings, timeout: float
) -> dict[str, str]:
    """Print each device's progress until the rollout ends; return the last states."""
    states = dict.fromkeys(record.devices, "receiving")
    printed = dict[str, str]()
    started_at = active_at = time.monotonic()
    restarts: dict[tuple[str, str, int], float] = {}
    revisions: dict[str, int] = {}
    with suppress(KeyboardInterrupt):
        while True:
            current = _daemon_progress(record, settings)
            now = time.monotonic()
            states = current.get("devices", states)
            signed = (_read_report(each, settings) for each in states)
            collected = [e for data in signed if (e := documents.verify_report(data, device))]
            for each in _recently_restarted(collected, restarts, now):
                if states[each] == "updated":
                    states[each] = "updating"
            if "failed" in states.values() and not revisions:
                revisions = _bundled_revisions(settings)
            for each in current.get("devices", ()):
                state = states[each]
                line = f"{_name(device, each)}: {describe_state(each, state, collected, revisions)}"
                if printed.get(each) != line:
                    printed[each] = line
                    _log(line)
            pending = set(states.values()) - progress.FINAL_STATES
            if pending - {"offline"}:
                active_at = now
            grace = OFFLINE_GRACE if pending else SETTLE_TIME
            if pending and record.drive and not Path(record.drive, layout.INDEX_FILE).exists():
                advice = "plug it in and import again; the running revisions keep running"
                raise BundleError(f"the drive with {record.drive} was removed too early; {advice}")
            if now - active_at >= grace or now - started_at >= timeout:
                break
            time.sleep(POLL_INTERVAL)
    return states


def _recently_restarted(
    site: Sequence[Report], first_seen: dict[tuple[str, str, int], float], now: float
) -> set[str]:
    """Return the devices with a replica that may be between two crashes; update ``first_seen``."""
    keys = ((r.device, e.slot, e.restarts) for r in site for e in r.replicas if e.restarts)
    return {key[0] for key in keys if now - first_seen.setdefault(key, now) < RESTART_SETTLE_TIME}


def _bundled_revisions(settings: Settings) -> dict[str, int]:
    """Return the newest revision that the bundle assigns, for the deployments known here."""
    ledger = _load_device(settings).ledger
    assigned = [(e.version, e.slot) for e in ledger.plan_slots]
    assigned += [(e.version, e.slot) for e in ledger.assigned_replicas]
    return {deployment_of(slot): version for version, slot in sorted(assigned)}


def _daemon_progress(record: ImportRecord, settings: Settings) -> dict[str, Any]:
    """Return the daemon's progress with an import; empty until the daemon has seen it."""
    current: dict[str, Any] = status.read(settings.run).get("bundle", {})
    if current.get("attempt") != record.attempt:
        return {}
    import_status.check_status(current)
    return current


def describe_state(
    device_id: str, state: str, site: Sequence[Report], revisions: Mapping[str, int]
) -> str:
    """Describe a device's state, with the reasons in the signed reports of its site."""
    own = next((each for each in site if each.device == device_id), None)
    details: list[str] = []
    if own is not None and state in {"updating", "failed"}:
        failures = _current_failures(own, revisions) if state == "failed" else []
        unhealthy = [e for e in own.replicas if e.reason and not e.healthy and e.state != "done"]
        problems: list[Failure | ReplicaStatus] = [*unhealthy, *failures]
        reasons = {f"{e.slot} revision {e.version}": e.reason for e in problems}
        details = [f"{subject}: {reason}" for subject, reason in reasons.items()]
    if own is not None and state == "failed" and not details:
        affected = {each.deployment for each in own.replicas}
        details += dict.fromkeys(
            f"{each.deployment} revision {each.version} failed on {report.node}"
            for report in site
            for each in _current_failures(report, revisions)
            if each.deployment in affected
        )
    return DESCRIPTIONS[state] + (f" ({'; '.join(details)})" if details else "")


def _current_failures(report: Report, revisions: Mapping[str, int]) -> list[Failure]:
    """Return each replica's newest failure, unless it or the bundle has left that revision."""
    running = {each.slot: each.version for each in report.replicas}
    failures = (e for e in report.failures if e.version <= revisions.get(e.deployment, e.version))
    newest = {each.slot: each for each in sorted(failures, key=lambda e: e.version)}
    return [each for slot, each in newest.items() if each.version >= running.get(slot, 0)]


def _write_reports(bundle: OfflineBundle, record: ImportRecord, settings: Settings) -> int:
    """Write the collected reports to the drive, and return their number."""
    try:
        reader.read_index(bundle.folder)
    except EdgeError:
        _log("warning: the drive was removed, so it has no reports; import again to write them")
        return 0
    trust = _load_device(settings).ledger.trust
    hub_keys = [each.key for each in trust.hubs] if trust else []
    collected = {e: data for e in record.devices if (data := _read_report(e, settings))}
    for device, data in collected.items():
        reports.write_report(bundle.folder.parent, device, data, hub_keys)
    is_in_use = record.drive and Staging(settings.state).has_copy(record)
    advice = "the drive is still needed" if is_in_use else "the drive may be removed"
    _log(f"wrote {text_utils.pluralise(len(collected), 'report')}; {advice}")
    return len(collected)


def _read_report(device: str, settings: Settings) -> bytes:
    path = settings.run / staging.REPORTS_FOLDER / device
    return files.read(path, at_most=envelope.ENVELOPE_MAX) or b""


def _name(device: Device, device_id: str) -> str:
    enrolled = device.ledger.members.get(device_id)
    return enrolled.member.name if enrolled else device_id


def _log(text: str) -> None:
    print(f"edge-node: {text_utils.replace_unprintable(text)}", file=sys.stderr)
