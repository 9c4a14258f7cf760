"""The settings of `edge-node`: a TOML file, then ``EDGE_NODE_*``, then flags.

All validation happens here, once. `node.cli` reports unknown variables.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Literal, get_args

from edge.errors import ConfigError
from edge.install import oci_hook
from edge.util import files
from edge.util.settings import (
    FILE_BYTES_MAX,
    PORT_MAX,
    SettingsReader,
    invalid_setting_error,
    parse_number,
)

DEFAULT_SETTINGS_FILE = Path("/etc/tutti/node.toml")
NETWORK_TRIAL_FILE = "network-trial.toml"
"""The file in the run folder that an image uses in place of ``network.toml`` during a trial."""
UPDATER_FOLDER = "tutti-upgrade"
"""The updater's state folder, beside the daemon's. The daemon's sandbox cannot write to it."""
ENV_PREFIX = "EDGE_NODE_"
PODMAN_ENVIRONMENT_FILE = "podman.env"
"""The file in the ``run`` folder that a drop-in makes ``podman.service`` read."""
READINGS_FOLDER = "readings"
"""The private folder of the application metrics that the hub has not stored yet."""
SERIES_MAX_RANGE = (128, 1024)
"""As in `edge.telemetry.series`, which an idle daemon does not import."""
UplinkType = Literal["lan", "wan", "metered"]
LeaseGuardMode = Literal["process", "unit"]


@dataclass(frozen=True, slots=True, kw_only=True)
class UplinkProfile:
    """Intervals and size limits for a device's traffic on one link type: lan, wan or metered."""

    telemetry_every: float
    """Seconds between telemetry messages of the device, and of each workload."""
    series_every: float
    """Seconds between batches of application metrics."""
    sample_every: float
    """Seconds between metric samples."""
    telemetry_budget: float
    """Bytes a day that telemetry may use, including protocol overhead."""
    keepalive: int
    """Seconds without traffic before an MQTT ping is sent. With TLS, a ping costs 204 bytes."""
    report_every: float
    """Seconds between status reports to the hub when nothing changes."""
    summary_every: float = 0.0
    """Seconds for which a function's successful runs wait to be reported together."""
    receives_beacons: bool = True
    """Whether to receive the hub's half-hourly heartbeat message, which costs 1 MB a month."""
    mesh_budget: float = 0.0
    """Bytes a day of mesh traffic through the broker that make a problem; 0 for no limit."""
    alerts_on_mesh_budget: bool = False


UPLINK_PROFILES: Mapping[str, UplinkProfile] = {
    # 0.5 kbit/s is 5.4 MB a day, of which pings use 1.2 MB and reports 0.5 MB. Pings
    # are the only way to notice a broker that lost power.
    "lan": UplinkProfile(
        telemetry_every=60.0,
        series_every=60.0,
        sample_every=20.0,
        telemetry_budget=3e6,
        keepalive=15,
        report_every=600.0,
    ),
    # 5 MB a month for telemetry is 166 kB a day.
    "wan": UplinkProfile(
        telemetry_every=600.0,
        series_every=3600.0,
        sample_every=60.0,
        telemetry_budget=160e3,
        keepalive=300,
        report_every=3600.0,
        summary_every=600.0,
        mesh_budget=5e6,
    ),
    # One MB a month is 33 kB a day: pings take 15 of it.
    "metered": UplinkProfile(
        telemetry_every=6 * 3600.0,
        series_every=6 * 3600.0,
        sample_every=300.0,
        telemetry_budget=8e3,
        keepalive=1200,
        report_every=86400.0,
        summary_every=6 * 3600.0,
        receives_beacons=False,
        mesh_budget=1e6,
        alerts_on_mesh_budget=True,
    ),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Everything an operator may set on a device."""

    state: Path = Path("/var/lib/tutti-node")
    """The folder for keys, signed config and the event log.

    The ``state`` folder must survive a reboot.
    """
    run: Path = Path("/run/tutti-node")
    """The folder for decrypted secrets and status.

    The ``run`` folder must be on a tmpfs, so that a reboot erases the decrypted secrets.
    """
    podman: str = "unix:///run/podman/podman.sock"
    """Podman's API socket. systemd socket activation (`podman.socket`) is supported."""
    containers: Path = Path("/var/lib/containers")
    """The folder with Podman's store, which an encrypted device encrypts as a whole."""
    hooks: Path = Path(oci_hook.HOOKS_DIR)
    """The folder of Podman's OCI hooks, which run before a container starts."""
    name: str = ""
    """The node's name, fixed at enrolment.

    The default comes from the host name: ``Store_7.lan`` becomes ``store-7``.
    """
    hub: str = ""
    """The hub's URL.

    By default, the device uses the URL in its join file, the fleet's known hub addresses or mDNS.
    """
    proxy_file: Path = Path("/etc/tutti/proxy.toml")
    """The file with the ``proxy`` setting. Without that file, the device connects directly."""
    uplink: UplinkType = "lan"
    """The bandwidth profile; ``metered`` sends telemetry only every six hours."""
    guard: LeaseGuardMode = "process"
    """A guard process kills a ``failover = "strict"`` container when the device's permission to run
    it expires.

    With ``process``, ``edge-node`` starts the guard; with ``unit``, systemd does.
    """
    mesh_port: int = 8445
    """The UDP port for gossip between devices.

    All devices of a site must have the same `mesh_port`.
    """
    telemetry_every: float = 0.0
    """Seconds between telemetry messages; with 0, the `uplink` setting determines the interval."""
    telemetry_budget: float = 0.0
    """Bytes a day that telemetry may use.

    With 0, the ``uplink`` setting determines the daily limit, but there is no limit if
    ``telemetry_every`` is set.
    """
    series_max: int = SERIES_MAX_RANGE[0]
    """The most series of application metrics that the device records, from 128 to 1,024.

    ``edgectl doctor`` reports the ``telemetry_budget`` that they need.
    """
    resync_every: float = 300.0
    """Seconds between an idle device's checks that its containers match the desired state.

    Each check of the containers starts Podman's API service, which uses 0.1 s of CPU time.
    """

    @property
    def pause_folder(self) -> Path:
        """Return the folder that the replication process locks while it pauses containers."""
        return Path("/run/tutti-replication") if self.guard == "unit" else self.run / "replication"

    @property
    def readings_log(self) -> Path:
        """Return the write-ahead log of the application metrics that are only in memory."""
        return self.run / "readings.log"

    @property
    def uplink_profile(self) -> UplinkProfile:
        """Return the bandwidth profile (lan, wan or metered) with this device's overrides."""
        profile = UPLINK_PROFILES[self.uplink]
        if every := self.telemetry_every:
            sample = min(every, profile.sample_every)
            profile = replace(
                profile,
                telemetry_every=every,
                series_every=every,
                sample_every=sample,
                telemetry_budget=math.inf,
            )
        if self.telemetry_budget:
            profile = replace(profile, telemetry_budget=self.telemetry_budget)
        return profile


def load(file: Path | None, environ: Mapping[str, str], flags: Mapping[str, object]) -> Settings:
    """Load the settings from the file, environment and flags; raise `ConfigError` if invalid."""
    path = file or DEFAULT_SETTINGS_FILE
    content = files.read(path, at_most=FILE_BYTES_MAX)
    if content is None and file is not None:
        raise ConfigError(f"cannot read the settings file {path}: there is no such file")
    written = SETTINGS_READER.read_file(path, content or b"")
    return Settings(**(written | SETTINGS_READER.read_overrides(environ, flags)))


def _parse_setting(key: str, value: object, source: str) -> object:
    if key in {"state", "run", "containers", "hooks", "proxy_file"}:
        return Path(str(value))
    if key in {"telemetry_every", "resync_every"}:
        return _parse_amount(key, value, source, "seconds")
    if key == "telemetry_budget":
        return _parse_amount(key, value, source, "bytes")
    if key == "mesh_port":
        return _parse_integer(key, value, source, 1, PORT_MAX)
    if key == "series_max":
        return _parse_integer(key, value, source, *SERIES_MAX_RANGE)
    choices = {"uplink": tuple(UPLINK_PROFILES), "guard": get_args(LeaseGuardMode)}.get(key)
    if choices and value not in choices:
        raise ConfigError(f"cannot use {key} {value!r} in {source}: use {' or '.join(choices)}")
    if not isinstance(value, str):
        raise invalid_setting_error(key, value, source, "expected a string")
    return value


def _parse_integer(key: str, value: object, source: str, low: int, high: int) -> int:
    text = str(value)
    if not text.isascii() or not text.isdigit() or not low <= int(text[:6]) <= high:
        raise invalid_setting_error(key, value, source, f"give {low} to {high}")
    return int(text)


def _parse_amount(key: str, value: object, source: str, unit: str) -> float:
    amount = parse_number(value)
    if amount < 0.0:
        raise invalid_setting_error(key, value, source, f"give {unit}")
    return amount


_KEYS = tuple(each.name for each in fields(Settings))
SETTINGS_READER = SettingsReader(ENV_PREFIX, _KEYS, _parse_setting)
