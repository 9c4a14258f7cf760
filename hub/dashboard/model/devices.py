"""Builds the dashboard's summary row for each device, in natural order (2 before 10)."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import NodeRow, ReplicaRow
from edge.api.upgrades import UpgradeDeviceRow
from edge.health import FleetRows
from edge.health.recovery import failover_delay
from edge.names import NodeName
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import format_duration
from hub.dashboard.model.badges import DEVICE_BADGES, Badge
from hub.dashboard.model.replicas import ReplicaSummary
from hub.fleet.devices import DeviceStatus
from hub.store.state import FleetView

DIGITS_PATTERN = re.compile(r"(\d+)")
SORT_KEY_CACHE_SIZE = 65_536
"""How many sort keys to cache, because every dashboard refresh sorts all device names."""
DEVICE_STATE_EXPLANATIONS = {
    "pending": "awaiting approval",
    "drained": "drained by an operator",
    "cordoned": "cordoned by an operator",
    "revoked": "revoked by an operator",
}


class DeviceSummary(Struct, frozen=True, kw_only=True, gc=False):
    """A device's row in the dashboard; its status badge includes the health of its replicas."""

    name: str
    site: str
    badge: Badge
    state: str
    """The device's state, or ``down`` if the device is healthy but one of its replicas is down."""
    reason: str
    """An explanation of why the device is in its current state."""
    since: float
    """When the hub, or a neighbour of a failed device, last heard from the device."""
    labels: Mapping[str, str]
    """The labels that the operator set."""
    site_values: Mapping[str, str] = {}
    replicas: tuple[ReplicaSummary, ...] = ()
    """The replicas that are assigned to the device, or were assigned when it went down."""
    moved: tuple[ReplicaSummary, ...] = ()
    """The device's former replicas that now run on other devices."""
    failover_delays: Mapping[str, float] = {}
    """For a dead device: replica ID → the seconds from its loss to the takeover that is due."""
    version: str = ""
    upgrade: UpgradeDeviceRow | None = None
    """The device's progress with the newest upgrade."""

    @property
    def upgrade_state(self) -> str:
        """Return the device's state in the newest upgrade, or "" if it takes no part."""
        if self.upgrade is None or self.upgrade.state == "unaffected":
            return ""
        return "stuck" if self.upgrade.is_stuck else self.upgrade.state

    @property
    def software(self) -> str:
        """Return the device's version, and its upgrade state unless that is committed."""
        is_settled = self.upgrade_state in {"", "committed"}
        return self.version if is_settled else f"{self.version}, upgrade {self.upgrade_state}"

    @property
    def short_name(self) -> str:
        """Return the device's name without the site prefix."""
        return strip_site_prefix(self.name, self.site)

    @property
    def search_text(self) -> str:
        """Return the lower-case text about this device that the dashboard's search box matches."""
        return " ".join((self.name, self.site, *self.labels.values())).lower()

    @property
    def runs(self) -> str:
        """Return the deployments that run on the device, with their revisions."""
        if self.state in {"dead", "revoked"}:
            return ""
        revisions = {(e.row.deployment, e.revision) for e in self.replicas if e.revision}
        return join_truncated(f"{name} {number}" for name, number in sorted(revisions))

    @property
    def down_replicas(self) -> tuple[ReplicaSummary, ...]:
        """Return this device's replicas that are not running, here or on any other device."""
        return tuple(each for each in self.replicas if each.badge == "down")

    @property
    def why(self) -> str:
        """Return a short reason for the device's badge, or "" if it is healthy."""
        if self.state == "dead":
            return _failover_summary(self)
        if self.down_replicas:
            first = self.down_replicas[0]
            why = f": {first.row.reason}" if first.row.reason else ""
            return f"{first.name} {describe_exits(first.row)}{why}"
        return DEVICE_STATE_EXPLANATIONS.get(self.state, self.reason)


def summarise_devices(
    view: FleetView, rows: FleetRows, replicas: Mapping[str, ReplicaSummary]
) -> dict[str, DeviceSummary]:
    """Return the dashboard summary of every device, by name; ``replicas`` is keyed by ID."""
    assigned: dict[str, list[ReplicaSummary]] = {}
    for replica in replicas.values():
        assigned.setdefault(replica.row.node, []).append(replica)
    upgrades = {each.name: each for each in rows.upgrade.devices}
    return {
        row.name: _with_failovers(
            _summarise(view, row, assigned.get(row.name, ()), replicas, upgrades.get(row.name)),
            rows,
        )
        for row in sorted(rows.nodes, key=lambda each: natural_sort_key(each.name))
    }


@lru_cache(maxsize=SORT_KEY_CACHE_SIZE)
def natural_sort_key(name: str) -> tuple[str | int, ...]:
    """Return a sort key that puts ``till-10`` after ``till-2``."""
    parts = DIGITS_PATTERN.split(name)
    return tuple(int(each) if i % 2 else each for i, each in enumerate(parts))


def as_sentence(reason: str) -> str:
    """Format a status reason as a sentence; a name at its start is not capitalised."""
    first = reason.partition(" ")[0]
    is_name = "-" in first or "/" in first or any(each.isdigit() for each in first)
    text = reason if is_name else reason[:1].upper() + reason[1:]
    return text if text.endswith((".", "…")) or not text else f"{text}."


def strip_site_prefix(name: str, site: str) -> str:
    """Return a device's name without its site prefix."""
    return name.removeprefix(f"{site}-") or name


def describe_exits(row: ReplicaRow) -> str:
    """Return "failed N times", or the state of a replica that never restarted."""
    if not row.restarts:
        return "is unhealthy" if row.state == "running" else "is not running"
    return "failed once" if row.restarts == 1 else f"failed {row.restarts} times"


def group_by_site(devices: Iterable[DeviceSummary]) -> list[tuple[str, list[DeviceSummary]]]:
    """Return each site with its devices, in natural order."""
    by_site: dict[str, list[DeviceSummary]] = {}
    for device in devices:
        by_site.setdefault(device.site, []).append(device)
    return sorted(by_site.items(), key=lambda each: natural_sort_key(each[0]))


def _summarise(
    view: FleetView,
    row: NodeRow,
    assigned: Sequence[ReplicaSummary],
    replicas: Mapping[str, ReplicaSummary],
    upgrade: UpgradeDeviceRow | None,
) -> DeviceSummary:
    device = view.statuses[NodeName(row.name)]
    state = row.state
    has_fault = row.sickness or (row.alarm and state != "revoked")
    badge = "warning" if has_fault else DEVICE_BADGES.get(state, "offline")
    # A failed run says nothing about the device's services.
    is_down = any(
        e.badge == "down" and not (e.row.job and e.row.state == "failed") for e in assigned
    )
    return DeviceSummary(
        name=row.name,
        site=device.site,
        badge="down" if is_down else badge,
        state="down" if is_down and badge == "ok" else state,
        reason=row.reason,
        since=device.last_seen,
        labels=device.labels,
        site_values=device.site_values,
        replicas=tuple(assigned),
        moved=tuple(_moved(device, replicas)) if state == "dead" else (),
        version=device.agent_version,
        upgrade=upgrade,
    )


def _with_failovers(device: DeviceSummary, rows: FleetRows) -> DeviceSummary:
    if device.state != "dead":
        return device
    delays = {each.row.slot: failover_delay(rows, each.row) for each in device.down_replicas}
    return replace(device, failover_delays={slot: e for slot, e in delays.items() if e})


def _moved(device: DeviceStatus, by_id: Mapping[str, ReplicaSummary]) -> Iterator[ReplicaSummary]:
    for status in device.replicas:
        current = by_id.get(status.slot)
        if current is not None and current.row.node not in {"", device.name}:
            yield current


def describe_outlook(dead: Sequence[DeviceSummary]) -> str:
    """Return when the replicas that are down with these devices run again; "" if none is down."""
    delays = {slot: delay for each in dead for slot, delay in each.failover_delays.items()}
    down = [replica for each in dead for replica in each.down_replicas]
    parts = []
    if staying := dict.fromkeys(each.name for each in down if each.row.slot not in delays):
        back = "it is back" if len(dead) == 1 else "they are back"
        parts.append(f"{join_truncated(staying)} {is_or_are(len(staying))} down until {back}")
    if due := join_truncated(each.name for each in down if each.row.slot in delays):
        delay = format_duration(max(delays.values()))
        parts.append(f"{due} should fail over within about {delay} of the loss")
    return "; ".join(parts)


def _failover_summary(device: DeviceSummary) -> str:
    """Describe what happened to the replicas of a dead device."""
    parts = [describe_outlook([device])] if device.down_replicas else []
    if len(device.moved) == 1:
        (only,) = device.moved
        parts.append(f"{only.name} moved to {only.row.node}")
    elif device.moved:
        parts.append(f"{pluralise(len(device.moved), 'replica')} moved")
    return "; ".join(parts)


def is_or_are(count: int) -> str:
    return "is" if count == 1 else "are"
