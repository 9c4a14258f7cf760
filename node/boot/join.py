"""Unattended enrolment: on an image's first boot, retry until the device has joined.

Errors do not end the program, except `DiskNotPrepared`. They are shown on the console (through a
status file in the run directory) and the attempt is repeated, since a join file may be added to the
configuration partition, the hub may come back, or a join token may be approved. Damaged state is
moved aside, never deleted.
"""

import json
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.errors import (
    ConfigError,
    Damaged,
    DiskNotPrepared,
    EdgeError,
    RequestError,
    StoreError,
    TemporaryError,
)
from edge.joinfile import JoinFile
from edge.names import LABEL_MAX
from edge.util import files, text_utils
from node.device import proxy_store, systemd
from node.device.device import Device, has_enrolled, open_device_state
from node.encryption import folders
from node.settings import Settings
from node.uplink import enrol, hub_discovery
lazy from node.boot import prepare_disk

ENROLMENT_STATUS_FILE = "enrolment.json"
"""Enrolment status for the console, with keys state, text, name, device, fleet, hub."""
QUARANTINE_DIR = "aside"
QUARANTINE_STAGING_DIR = "moving"
"""The folder that damaged state is moved through. At startup, it means an interrupted move."""
NAME_TAKEN_REASON = "name-taken"
"""The reason code with which the hub rejects a device name that is already in use."""
MIN_RETRY_DELAY, MAX_RETRY_DELAY = 2.0, 60.0
"""Seconds between attempts: exponential backoff, with up to half taken off as jitter.
"""


class EnrolmentIO(Struct, frozen=True, kw_only=True):
    """The I/O that enrolment needs, passed in so that tests can replace it.

    ``read`` returns the join file at a path or None, and raises `ConfigError` if it is
    invalid. ``random`` returns a number from 0 to 1.
    """

    read: Callable[[Path], JoinFile | None]
    clock: Callable[[], float]
    sleep: Callable[[float], None]
    random: Callable[[], float]
    log: Callable[[str], None]


class UnattendedEnrolment:
    """The retry loop that enrols this device in a fleet."""

    def __init__(self, settings: Settings, path: Path, deps: EnrolmentIO) -> None:
        """``path`` is the join file, which need not exist yet."""
        self.settings = settings
        self.path = path
        self.deps = deps
        self.retry_delay = MIN_RETRY_DELAY
        self.has_enrolled = False
        self.status_fields: dict[str, str] = {}
        self.name_conflicts = 0
        """How many names the hub has rejected as already in use."""

    def run(self) -> Device:
        """Retry until the device is enrolled, then return it."""
        self.settings.run.mkdir(mode=0o711, parents=True, exist_ok=True)
        while True:
            try:
                device = self._attempt()
            except Damaged as error:
                self.status_fields = {}
                self._report("damaged", str(error))
                self._quarantine()
            except EdgeError as error:
                self._report(_console_state(error), str(error))
                self._wait()
                if isinstance(error, DiskNotPrepared):
                    raise
            else:
                self._discard_join_file(device)
                return device

    def _attempt(self) -> Device:
        """Make one enrolment attempt; raise `EdgeError` if it fails."""
        if (self.settings.state / QUARANTINE_DIR / QUARANTINE_STAGING_DIR).exists():
            quarantine_damaged_state(self.settings.state)
        if (device := self._enrolled_device()) is not None:
            return device
        join = self.deps.read(self.path)
        if join is None:
            missing = "cannot join a fleet: no join file on the card (TUTTI) or the boot disk"
            raise ConfigError(missing)
        if not has_enrolled(self.settings.state):
            prepare_disk.check_prepared(self.settings, join)
        device = open_device_state(self.settings, join, os.urandom, self.deps.clock)
        device.store.remove_temp_files()
        self._enrol(device, join)
        return device

    def _quarantine(self) -> None:
        try:
            quarantine_damaged_state(self.settings.state)
        except StoreError as error:
            self._report("damaged", str(error))
            self._wait()

    def _enrolled_device(self) -> Device | None:
        """Return the device if it is already enrolled, or else None."""
        state = self.settings.state
        if folders.is_encrypted(state) and not has_enrolled(state):
            return None  # a half-prepared disk must get no keys, and is not damaged
        try:
            device = open_device_state(self.settings, None, os.urandom, self.deps.clock)
        except StoreError:
            raise
        except ConfigError:
            return None  # no fleet yet
        if not device.is_enrolled:
            return None
        device.store.remove_temp_files()
        return device

    def _enrol(self, device: Device, join: JoinFile) -> None:
        name = self._name()
        known = hub_discovery.configured_urls(self.settings.hub, join.hubs, device.ledger)
        self.status_fields = {"device": device.identity.device, "fleet": join.fleet}
        device.proxy = proxy_store.load(self.settings.proxy_file)
        route = f" through the proxy {device.proxy.address}" if device.proxy else ""
        self._report("looking", f"contacting {', '.join(known) or 'mDNS'}{route}")
        candidates = hub_discovery.candidate_urls(join.fleet, known)
        try:
            url = enrol.enrol(device, join, name, candidates)
        except RequestError as error:
            # The device lost its disk, or shares its serial number with others.
            self.name_conflicts += error.reason == NAME_TAKEN_REASON
            raise
        self.status_fields["hub"] = url
        self.has_enrolled = True
        self._report("enrolled", f"{device.name} is enrolled at {url}")

    def _discard_join_file(self, device: Device) -> None:
        join = None
        with suppress(ConfigError):  # an enrolled device needs no valid join file
            join = self.deps.read(self.path)
        try:
            enrol.remove_join_file(self.path, join, device.ledger)
        except StoreError as error:
            self._report("enrolled", str(error))

    def _report(self, state: str, text: str) -> None:
        text = text_utils.to_single_line(text)  # the text may come from an untrusted server
        status = {"state": state, "text": text, "name": self._name(), **self.status_fields}
        self.deps.log(text)
        systemd.notify("WATCHDOG=1", f"STATUS={state}: {text}")
        with suppress(OSError):  # only the console misses out
            temporary = self.settings.run / f"{ENROLMENT_STATUS_FILE}.new"
            temporary.write_text(json.dumps(status | {"pid": os.getpid()}))
            temporary.replace(self.settings.run / ENROLMENT_STATUS_FILE)

    def _name(self) -> str:
        return device_name_for_enrolment(self.settings, self.name_conflicts)

    def _wait(self) -> None:
        # Jitter, so that a thousand devices do not contact a new hub in the same second.
        self.deps.sleep(self.retry_delay * (1.0 + self.deps.random()) / 2)
        self.retry_delay = min(2 * self.retry_delay, MAX_RETRY_DELAY)


def device_name_for_enrolment(settings: Settings, conflicts: int = 0) -> str:
    """Return the device name to enrol with, with a number if earlier names are taken.

    The number grows with each name conflict (``conflicts``). It also grows each time that damaged
    state was moved aside, because the fleet still knows the previous identity under its name.
    """
    name = settings.name or enrol.node_name_from_hostname(os.uname().nodename)
    used = conflicts + _quarantine_count(settings.state)
    if not used:
        return name
    number = f"-{used + 1}"
    return name[: LABEL_MAX - len(number)].rstrip("-") + number


def quarantine_damaged_state(state: Path) -> Path:
    """Move damaged device state into a subdirectory of ``state``; return that path.

    If the move is interrupted at any point, the next call resumes it.

    Raises:
        StoreError: the disk cannot be written.
    """
    aside = state / QUARANTINE_DIR
    try:
        moving = aside / QUARANTINE_STAGING_DIR
        files.make_folder(moving)
        for path in state.iterdir():
            if path != aside:
                path.rename(moving / path.name)
        files.sync_folder(moving)
        files.sync_folder(state)
        target = aside / str(_quarantine_count(state) + 1)
        moving.rename(target)
        files.sync_folder(aside)
    except OSError as error:
        raise StoreError(f"cannot move {state} aside: {error}") from error
    return target


def _quarantine_count(state: Path) -> int:
    return len(list((state / QUARANTINE_DIR).glob("[0-9]*")))


def _console_state(error: EdgeError) -> str:
    if isinstance(error, TemporaryError):
        return "looking"
    if isinstance(error, StoreError):
        return "failed"
    return "waiting" if isinstance(error, ConfigError) else "refused"
