"""Classifies each device's connectivity from what its neighbours report about it.

- Only observations by connected devices of the same site count. They affect no
  decision; they explain to users why a device is silent.
- *relayed*: not connected, but neighbours forwarded a recent signed heartbeat.
- *cut from hub*: neighbours report it alive, but there is no signed proof.
- *dead*: neighbours report it dead, none disagrees, and it is not connected.
- *partitioned*: it is connected to the hub, but other connected neighbours cannot reach
  it. The largest part of a split site counts as the site; in a tie, none does.
- The broker needs longer than the neighbours to notice a dead device. So a device that
  most neighbours report dead, and that has sent nothing since, counts as not connected.
  Neighbours that have long been missing themselves do not count towards that majority.

A heartbeat is signed by its device and has a sequence number but no time. A higher
number in a live report proves that the device was alive since the previous number; the
first heartbeat seen proves nothing.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from msgspec import Struct, field

from edge import sealing
from edge.documents import Report
from edge.model import Neighbour
from edge.model.conditions import BOOT_WAIT_REASON
from edge.names import NodeName
from edge.rollout.opening_hours import Closure
from edge.trust import Ledger
from hub.fleet.devices import DeviceStatus
from netmesh import gossip

HEARTBEAT_MAX_AGE = 45.0
"""Seconds for which a heartbeat proves that a device is alive. One is forwarded every 15 s."""


class ForwardedHeartbeat(Struct, frozen=True, kw_only=True):
    """A device's latest heartbeat, forwarded by a neighbour; ``text`` is its encoded form."""

    sequence: int
    text: str
    at: float = 0.0
    """When the hub last saw the heartbeat's sequence number increase; 0.0 for never."""


def newer_heartbeats(
    beats: Mapping[str, ForwardedHeartbeat], ledger: Ledger, report: Report, at: float
) -> dict[str, ForwardedHeartbeat]:
    """Return the new heartbeats that a device's status report forwards for its neighbours.

    ``at`` is the time of arrival, or 0.0 if the report may be old.
    """
    newer: dict[str, ForwardedHeartbeat] = {}
    for neighbour in report.neighbours:
        before = beats.get(neighbour.device)
        if not neighbour.beat or (before is not None and neighbour.beat == before.text):
            continue
        sequence = _verified_sequence(ledger, neighbour.device, neighbour.beat)
        if sequence is None or (before is not None and sequence <= before.sequence):
            continue
        beat = ForwardedHeartbeat(sequence=sequence, text=neighbour.beat, at=at if before else 0.0)
        newer[neighbour.device] = beat
    return newer


def is_heartbeat_fresh(beat: ForwardedHeartbeat | None, now: float) -> bool:
    """Return whether a heartbeat proves that its device was alive recently."""
    return beat is not None and beat.at > 0.0 and now - beat.at <= HEARTBEAT_MAX_AGE


def _verified_sequence(ledger: Ledger, device: str, text: str) -> int | None:
    enrolled = ledger.members.get(device)
    if enrolled is None or ledger.is_revoked(device):
        return None
    try:
        beat = sealing.from_text(text)
    except ValueError:
        return None
    return gossip.verify_heartbeat(beat, device, enrolled.member.keys.sign)


ConnectivityState = Literal[
    "heard", "leaving", "partitioned", "relayed", "dead", "cut from hub", "offline"
]
UNREACHABLE_STATES = frozenset({"dead", "suspect"})
UNSEEN_AFTER = 30.0
"""Seconds of silence after which it counts that neighbours have not seen a device since a boot."""
MAX_LISTED_NAMES = 3


class Connectivity(Struct, frozen=True, kw_only=True, gc=False):
    """A device's connectivity state, with an explanation for users."""

    state: ConnectivityState
    reason: str = ""
    is_awaited: bool = False
    """Whether its neighbours wait for it to boot before they take over its data and jobs."""
    closure: Closure | None = None
    """Set if its site's opening hours explain why it is off (`hub.fleet.closed_sites`)."""


CONNECTED = Connectivity(state="heard")
OFFLINE = Connectivity(state="offline")


class PeerObservation(Struct, frozen=True, kw_only=True):
    """One device's report on whether a neighbouring device is alive."""

    observer: NodeName
    neighbour: Neighbour
    device: str
    """The ID of the device that made the observation."""
    at: float
    """When the hub received the report."""
    since: float
    """Since when the observer has reported the neighbour in a state other than alive."""


class _Site(Struct, kw_only=True):
    """A site's devices, and what they report about each other's liveness, by device ID."""

    devices: dict[str, DeviceStatus] = field(default_factory=dict)
    observations: dict[str, list[PeerObservation]] = field(default_factory=dict)
    connected: dict[str, DeviceStatus] = field(default_factory=dict)
    """The devices that are connected to the hub."""


def connectivity_by_device(
    statuses: Mapping[NodeName, DeviceStatus], beats: Mapping[str, ForwardedHeartbeat], now: float
) -> dict[NodeName, Connectivity]:
    """Return the connectivity of every device, by name."""
    sites: dict[str, _Site] = defaultdict(_Site)
    by_name: dict[NodeName, Connectivity] = {}
    members = [each for each in statuses.values() if not each.is_revoked]
    troubled = {e.site for e in members if not e.is_reporting or (e.latest and e.latest.suspects)}
    observed = {each.site for each in members if each.is_reporting}
    for status in members:
        if status.site not in troubled:
            by_name[status.name] = CONNECTED
        elif status.site in observed or is_heartbeat_fresh(beats.get(status.device), now):
            sites[status.site].devices[status.device] = status
        else:
            by_name[status.name] = OFFLINE  # as at a closed site, no neighbour can know more
    for site in sites.values():
        _collect_observations(site)
        _exclude_dead(site, now)
        partitioned = _partitioned(site)
        for device, status in site.devices.items():
            reports = site.observations.get(device, [])
            if device in site.connected:
                by_name[status.name] = _connected_state(reports, partitioned.get(device, ()))
            elif status.is_reporting:
                dead = _reports_of_absence(status, reports, now)
                by_name[status.name] = _disconnected_state(dead, is_proven=False)
            else:
                fresh = is_heartbeat_fresh(beats.get(device), now)
                by_name[status.name] = _disconnected_state(reports, is_proven=fresh)
    return by_name


def _collect_observations(site: _Site) -> None:
    """Collect devices' reports about their neighbours, skipping "alive" for connected ones."""
    all_online = all(neighbour.is_reporting for neighbour in site.devices.values())
    for status in site.devices.values():
        latest = status.latest
        if not status.is_reporting or latest is None:
            continue
        suspicions = latest.suspicions
        for neighbour in latest.suspects if all_online else latest.report.neighbours:
            subject = site.devices.get(neighbour.device)
            if subject is None or (neighbour.state == "alive" and subject.is_reporting):
                continue
            observation = PeerObservation(
                observer=status.name,
                neighbour=neighbour,
                device=status.device,
                at=latest.received_at,
                since=suspicions.get(neighbour.device, latest.received_at),
            )
            site.observations.setdefault(neighbour.device, []).append(observation)


def _exclude_dead(site: _Site, now: float) -> None:
    """Set which devices of a site are connected, leaving out those that neighbours report dead.

    A device that is only partitioned is not left out, because it reports the partition at once.
    """
    connected = {d: each for d, each in site.devices.items() if each.is_reporting}
    if not site.observations:  # the common case
        site.connected = connected
        return
    absences = {
        device: _uncontested_absence(status, site.observations.get(device, ()), now)
        for device, status in connected.items()
    }
    witnesses = {
        device
        for device, status in connected.items()
        if not any(_is_lasting(status, each, now) for each in absences[device])
    }
    site.connected = {
        device: status
        for device, status in connected.items()
        if 2 * len(absences[device]) <= len(witnesses - {device})
    }
    for device, reports in site.observations.items():
        site.observations[device] = [each for each in reports if each.device in site.connected]


def _reports_of_absence(
    status: DeviceStatus, reports: Sequence[PeerObservation], now: float
) -> list[PeerObservation]:
    """Return the reports that a device is dead or unseen. A lone observer may just be starting."""
    dead = [each for each in reports if each.neighbour.state == "dead"]
    if now <= status.last_seen + UNSEEN_AFTER:
        return dead
    late = (each for each in reports if each.at > status.last_seen)
    absent = dead + [each for each in late if each.neighbour.state == "unknown"]
    return absent if len(absent) > 1 or any(_is_lasting(status, e, now) for e in absent) else dead


def _is_lasting(status: DeviceStatus, report: PeerObservation, now: float) -> bool:
    """Return whether the device ``status`` has been missing for too long to be just reconnecting.

    ``report`` is a neighbour's observation that it is missing. That observation must have lasted
    `UNSEEN_AFTER` seconds, and the hub must not have heard from the device in that time.
    """
    return now > max(report.since, status.last_seen) + UNSEEN_AFTER


def _uncontested_absence(
    status: DeviceStatus, reports: Sequence[PeerObservation], now: float
) -> list[PeerObservation]:
    """Return the neighbours' reports that the device ``status`` is gone; none if they are in doubt.

    They are in doubt if the hub has heard from the device since any of them. They are also in doubt
    if the device itself reports all those neighbours as lost, which suggests a network split.
    """
    dead = _reports_of_absence(status, reports, now)
    suspects = status.latest.suspects if status.latest else ()
    lost = {each.device for each in suspects if each.state != "suspect"}
    is_silent = all(each.at > status.last_seen for each in dead)
    # A partitioned device loses all these observers. One of them may just have failed earlier.
    is_partitioned = all(each.device in lost for each in dead)
    return dead if is_silent and not is_partitioned else []


def _disconnected_state(reports: list[PeerObservation], *, is_proven: bool) -> Connectivity:
    """Classify a device that is not connected to the hub."""
    alive = _observers(reports, {"alive", "suspect"})
    if is_proven:
        senders = f"{_join_names(alive)} forwarded" if alive else "neighbours forwarded"
        return Connectivity(state="relayed", reason=f"{senders} its heartbeat")
    if alive:
        text = f"device is alive according to {_join_names(alive)}, but it cannot reach the hub"
        return Connectivity(state="cut from hub", reason=text)
    if leaving := _observers(reports, {"leaving"}):
        text = f"device shut down, according to {_join_names(leaving)}"
        return Connectivity(state="leaving", reason=text)
    if dead := _observers(reports, {"dead"}):
        text = f"dead according to {_join_names(dead)}{_reason(reports)}"
        return Connectivity(state="dead", reason=text)
    if any(each.neighbour.is_awaited for each in reports):
        return Connectivity(state="offline", reason=BOOT_WAIT_REASON, is_awaited=True)
    return OFFLINE


def _connected_state(reports: list[PeerObservation], others: Sequence[str]) -> Connectivity:
    """Classify a connected device; ``others`` are the devices it cannot reach."""
    if not (reports or others):
        return CONNECTED  # the common case
    if leaving := _observers(reports, {"leaving"}):
        text = f"device is handing over its replicas, according to {_join_names(leaving)}"
        return Connectivity(state="leaving", reason=text)
    if not others:
        return CONNECTED
    if lost := _observers(reports, UNREACHABLE_STATES):
        text = f"{_join_names(lost)} cannot reach this device, but the hub can{_reason(reports)}"
    else:
        text = f"this device cannot reach {_join_names(others)}, but the hub can"
    return Connectivity(state="partitioned", reason=text)


def _partitioned(site: _Site) -> dict[str, list[str]]:
    """Return the connected devices outside the site's largest partition.

    Each maps to the names of the devices that it cannot reach.
    """
    connected = site.connected
    parts = _partitions(site)
    most = max((len(part) for part in parts), default=0)
    largest = [part for part in parts if len(part) == most]
    unreachable: dict[str, list[str]] = {}
    for part in parts:
        if len(parts) > 1 and largest != [part]:
            others: list[str] = sorted(connected[each].name for each in connected.keys() - part)
            unreachable |= dict.fromkeys(part, others)
    return unreachable


def _partitions(site: _Site) -> list[set[str]]:
    """Group the connected devices into partitions that cannot reach each other."""
    broken = {
        frozenset({each.device, device})
        for device, reports in site.observations.items()
        if device in site.connected
        for each in reports
        if each.neighbour.state in UNREACHABLE_STATES
    }
    if not broken:
        return [set(site.connected)]
    parts: list[set[str]] = []
    remaining = set(site.connected)
    while remaining:
        part = _reachable(min(remaining), remaining, broken)
        remaining -= part
        parts.append(part)
    return parts


def _reachable(first: str, among: set[str], broken: set[frozenset[str]]) -> set[str]:
    part = {first}
    frontier = [first]
    while frontier:
        device = frontier.pop()
        adjacent = {e for e in among - part if frozenset({device, e}) not in broken}
        part |= adjacent
        frontier += sorted(adjacent)
    return part


def _observers(reports: Iterable[PeerObservation], states: Iterable[str]) -> list[str]:
    return [each.observer for each in reports if each.neighbour.state in states]


def _reason(reports: Iterable[PeerObservation]) -> str:
    reasons = [each.neighbour.reason for each in reports if each.neighbour.reason]
    return f" ({reasons[0]})" if reasons else ""


def _join_names(names: Sequence[str]) -> str:
    if len(names) > MAX_LISTED_NAMES:
        return f"{', '.join(names[:MAX_LISTED_NAMES])} and {len(names) - MAX_LISTED_NAMES} more"
    return " and ".join([", ".join(names[:-1]), names[-1]] if names[1:] else names)
