"""The checks of an unattended run, and their input. Each yields a sentence for each violation.

Times are monotonic seconds.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from tests.soak.observations import Attempt

TOLERANCE = 10.0
"""Seconds. `plan` estimates a container's start, which takes longer on a host shared by a fleet."""
ALERT_LATENCY = 20.0
"""Seconds from the end of a fault until a device has booted and reported to the hub."""
HARDWARE_ALERTS = frozenset({"device-gone", "device-sick", "redundancy-lost", "voter-lost"})
DATA_ALERT = "data-left-behind"


@dataclass(slots=True)
class Fault:
    """Devices that lack power or a network, or are sick, until a person repairs them."""

    devices: frozenset[str]
    began_at: float
    ended_at: float = math.inf


@dataclass(frozen=True, slots=True)
class Notification:
    """The first message about one subject of an alert."""

    at: float
    kind: str
    is_critical: bool
    subject: str
    summary: str = ""


@dataclass(frozen=True, slots=True)
class Loss:
    """The acknowledged sales that one event has removed from the database."""

    missing: Sequence[Attempt]
    fault_at: float
    stated: float | None
    """The seconds of writes that a takeover's event says may be missing."""
    in_forks: Collection[str] = ()
    """The sales in the forks of a split in which both sides had the clients."""
    taken_over_at: float = 0.0
    """When a neighbour started the database of a sick device, which may serve until then."""


def longest_outage(sales: Sequence[Attempt], start: float, end: float) -> float:
    """Return the longest time in a period without an acknowledged sale."""
    served = sorted(e.ended_at for e in sales if not e.error and start < e.ended_at < end)
    return max(later - earlier for earlier, later in pairwise((start, *served, end)))


def check_service(
    sales: Sequence[Attempt], start: float, end: float, limit: float
) -> Iterator[str]:
    """No outage is longer than about ``limit``. With a limit of 0, no sale fails."""
    errors = [each.error for each in sales if each.error and start <= each.started_at <= end]
    if not limit:
        if errors:
            yield f"{len(errors)} sales failed: {errors[0]}"
    elif (outage := longest_outage(sales, start, end)) > limit + TOLERANCE:
        yield f"no sale succeeded for {outage:.0f} s, but the limit is {limit:.0f} s: {errors[-1:]}"


def check_loss(loss: Loss) -> Iterator[str]:
    """Only sales from the stated time before the database stopped serving may be missing."""
    missing = [each for each in loss.missing if each.key not in loss.in_forks]
    if loss.stated is None:
        if missing:
            yield f"{len(missing)} sales are missing, and no event states a loss"
        return
    late = (each.started_at for each in missing if each.started_at < loss.taken_over_at)
    stopped_at = max((loss.fault_at, *late))
    if older := [each for each in missing if each.ended_at < stopped_at - loss.stated]:
        yield f"{len(older)} missing sales are older than the stated {loss.stated} s"
    if newer := [each for each in missing if each.started_at > stopped_at]:
        yield f"{len(newer)} sales that were made after the fault began were rolled back"


def check_owners(statuses: Mapping[str, dict]) -> Iterator[str]:
    """The devices name the same owner of each replica, and no other device runs it."""
    owners = {
        device: {e["slot"]: e["holder"] for e in status.get("site_view", {}).get("slots", ())}
        for device, status in statuses.items()
    }
    if silent := [device for device, table in owners.items() if not table]:
        yield f"{', '.join(silent)} know of no owners"
        return
    for slot in sorted(set().union(*owners.values())):
        views = {device: table.get(slot) for device, table in owners.items()}
        if len(set(views.values())) > 1:
            yield f"the devices disagree on the owner of {slot}: {views}"
    for device, status in statuses.items():
        for replica in status["replicas"]:
            owner = owners[device].get(replica["slot"], device)
            if replica["state"] == "running" and owner != device:
                yield f"{device} runs {replica['slot']}, whose owner is {owner}"


def check_data_alerts(
    received: Sequence[Notification], forks: Collection[str], tails: Mapping[str, int]
) -> Iterator[str]:
    """A fork is notified as critical, and a tail once as a warning. Tails can reuse a name."""
    counts = Counter((e.subject, e.is_critical) for e in received if e.kind == DATA_ALERT)
    for name in sorted(forks):
        if not counts[name, True]:
            yield f"the fork {name} has sent no critical notification"
    for name, count in sorted(tails.items()):
        if not 0 < counts[name, False] <= count:
            yield f"{count} tails named {name} have sent {counts[name, False]} warnings"


def check_notification(
    notification: Notification, faults: Sequence[Fault], hosts: Collection[str], *, has_fork: bool
) -> Iterator[str]:
    """A critical notification is about a fork, or about hardware that a person must see to.

    ``hosts`` are the devices that could run the workload which it names.
    """
    active = (e for e in faults if e.began_at <= notification.at <= e.ended_at + ALERT_LATENCY)
    down = {device for fault in active for device in fault.devices}
    if notification.kind == DATA_ALERT:
        needs_person = has_fork
    elif notification.kind in HARDWARE_ALERTS:
        needs_person = bool(down)
    else:
        needs_person = notification.kind == "workload-down" and down.issuperset(hosts)
    if notification.is_critical and not needs_person:
        yield f"a critical {notification.kind} needed nobody: {notification.summary}"
