"""Checks for devices that are down, sick, degraded or outdated, flap or have a wrong clock."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from edge.api.nodes import DOWN_STATES, NO_UPLINK_STATES, NodeRow, ReplicaRow
from edge.documents import schemas
from edge.health import encryption
from edge.health.problems import HUB, Kind, Problem, Severity, Subject, device_subject
from edge.health.rows import FleetRows
from edge.model import WELL, DeviceProblem, sickness
from edge.model.status import DUPLICATE_ADDRESS_PROBLEM, MTU_PROBLEM, NO_DIRECT_PATH_PROBLEM
from edge.placement import disk_space
from edge.status import report_texts
from edge.upgrades.releases import REBOOTING_FEATURE
from edge.util.text_utils import join_truncated
from edge.util.units import DAY, MINUTE

ADVICE_BY_STATE = {
    "offline": "check the device's power and network; run edge-node status on the device",
    "dead": "check the device's power and network; its replicas failed over or wait for their data",
    "partitioned": "check the network between the device and its neighbours",
    "pending": "edgectl node approve {name}, if you recognise the device",
    "leaving": "the device rejoins when edge-node starts; replicas with data wait for it",
    "drained": "edgectl node uncordon {name}, when the device should run replicas again",
    "cordoned": "edgectl node uncordon {name}, when the device should accept new replicas",
}
DEFAULT_ADVICE = "edgectl describe node {name}"
REPLACE_ADVICE = (
    "check the device's power and network; if it has failed, run edgectl node replace {name}"
)
KIND_BY_FAULT = {
    report_texts.RUNTIME_PROBLEM: Kind.RUNTIME_FAILED,
    "metrics-dropped": Kind.METRICS_DROPPED,
    "metrics-rule-refused": Kind.METRICS_DROPPED,
}
INTENDED_STATES = frozenset({"cordoned", "drained"})
RECONNECTS_MAX = 6
"""Reconnects in an hour that count as flapping. A person may reboot a device a few times."""
STABLE_AFTER = 5 * MINUTE
"""Seconds without a reconnect after which past flapping needs no attention."""
CLOCK_SKEW_MAX = 60.0
"""Seconds by which a device's clock may be wrong before a warning.

Join tokens tolerate five minutes, but comparing logs across devices needs more accuracy.
"""
CLOCK_SYNC_COMMAND = "timedatectl set-ntp true"
CLOCK_SKEW_RESOLVED = 10.0
"""Seconds of clock skew below which an alert ends."""


def check_sickness(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each sick device, including one that was sick when last reached."""
    for name, row in rows.devices.items():
        if row.state != "dead" and (fault := sickness.find_problem(row.problems)):
            state = encryption.describe_lock(row) if row.is_locked else f"sick: {fault.summary}"
            yield Problem(
                Kind.DEVICE_SICK,
                device_subject(row),
                "error" if row.sickness else "uncertain",
                f"{name} is {state}",
                fault.advice,
                code=fault.kind,
                can_start_alert=row.approved,
            )


def check_states(rows: FleetRows) -> Iterator[Problem]:
    """Yield one problem for each device that is not ready."""
    if not rows.devices:
        advice = "create a join file with edgectl token create"
        yield Problem(Kind.NO_DEVICES, HUB, "notice", "no device has joined this hub", advice)
    lost = _lost_replicas(rows)
    stuck = {each.name for each in rows.upgrade.devices if each.is_stuck}
    for name, row in rows.devices.items():
        if row.state == "not ready" and (row.sickness or schemas.is_outdated(row.schema)):
            continue  # `check_sickness` or `check_faults` yields it
        if row.state == "pending" and encryption.is_mislabelled(rows, row):
            continue  # no approval would help
        if row.state == "not ready":
            summary = f"{name} is not ready: {row.trouble or row.reason}"
            advice = "fix the reported problem on the device"
            yield Problem(
                Kind.RUNTIME_FAILED,
                device_subject(row),
                "error",
                summary,
                advice,
                can_start_alert=row.approved,
            )
        elif row.state in NO_UPLINK_STATES:
            yield Problem(
                Kind.DEVICE_DISCONNECTED,
                device_subject(row),
                "warning",
                f"{name} is {row.state}: it runs, but cannot reach the hub, and gets no updates",
                "check the device's uplink; edge-node status on the device names the cause",
                code=row.state,
                can_start_alert=row.approved,
            )
        elif name in lost:
            is_upgrading = name in rows.upgrading and name not in stuck
            yield _lost_device(row, lost[name], is_expected=is_upgrading)
        elif row.state != "ready":
            yield Problem(
                Kind.DEVICE_UNAVAILABLE,
                device_subject(row),
                "notice" if row.state in INTENDED_STATES else "warning",
                f"{name} is {row.state}",
                ADVICE_BY_STATE.get(row.state, DEFAULT_ADVICE).format(name=name),
                code=row.state,
            )


def check_replacements(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each site that has no device until a replacement device joins.

    No other check would notice such a site, because it has no replica that could be down.
    """
    for site, name in rows.awaited_replacements.items():
        yield Problem(
            Kind.REPLACEMENT_AWAITED,
            Subject(name, site=site),
            "warning",
            f"site {site} runs nothing until the replacement for {name} joins",
            f"edgectl node replace {name}; if the site is closed, revoke its join token",
        )


def _lost_replicas(rows: FleetRows) -> Mapping[str, Sequence[ReplicaRow]]:
    """Return, for the devices that are down, the replicas that no other device runs."""
    down = {name for name, row in rows.devices.items() if row.state in DOWN_STATES}
    if not down:
        return {}
    elsewhere = (row for row in rows.replicas if row.node not in down)
    running = {row.slot for row in elsewhere if row.state in WELL or rows.may_be_running(row)}
    lost = defaultdict(list)
    for row in rows.replicas:
        is_assigned = row.wanted and row.deployment in rows.ledger.deployments
        if row.node in down and is_assigned and row.slot not in running:
            lost[row.node].append(row)
    return lost


def _lost_device(row: NodeRow, lost: Sequence[ReplicaRow], *, is_expected: bool) -> Problem:
    kind = Kind.DEVICE_DEAD if row.state == "dead" else Kind.DEVICE_OFFLINE
    state = "dead" if row.state == "dead" else "unreachable"
    slots = join_truncated(sorted(each.slot for each in lost))
    has_ever_reported = bool(row.schema)
    return Problem(
        Kind.DEVICE_REBOOTING if REBOOTING_FEATURE in row.features else kind,
        device_subject(row),
        "warning",
        f"{row.name} is {state}, and no other device runs {slots}",
        f"edgectl describe node {row.name}, and {REPLACE_ADVICE.format(name=row.name)}",
        code=row.state,
        replicas=tuple(lost),
        can_start_alert=has_ever_reported and not is_expected,
    )


def check_faults(rows: FleetRows) -> Iterator[Problem]:
    """Yield cloned identities, outdated devices, and the faults that devices detect themselves."""
    for name, row in rows.devices.items():
        if row.alarm:
            summary = f"{name}: {row.alarm}"
            advice = f"edgectl node revoke {name}, then enrol the genuine device again"
            yield Problem(Kind.IDENTITY_ALARM, device_subject(row), "error", summary, advice)
        if schemas.is_outdated(row.schema):
            yield _outdated_device(row)
        for fault in report_texts.device_problems(row):
            if _has_own_check(row, fault) or _lan_fault_device(fault.kind):
                continue
            if fault.kind == NO_DIRECT_PATH_PROBLEM and row.state in DOWN_STATES:
                continue  # switching the device off is the remedy
            kind = KIND_BY_FAULT.get(fault.kind, Kind.DEVICE_DEGRADED)
            yield Problem(
                Kind.DEVICE_LIMITED if fault.is_limitation else kind,
                device_subject(row),
                "notice" if fault.is_limitation else "error",
                f"{name}: {fault.summary}",
                fault.advice,
                code=fault.kind,
                can_start_alert=row.reporting and row.approved,
            )


def _outdated_device(row: NodeRow) -> Problem:
    """Return the problem of an outdated device. One that is offline cannot be upgraded yet."""
    cause = f"its edge-node is older than {schemas.OLDEST_RELEASE}"
    effect = "it gets no new replicas or copies of data, and takes nothing over"
    return Problem(
        Kind.DEVICE_DEGRADED,
        device_subject(row),
        "error" if row.reporting else "notice",
        f"{row.name} is not ready: {cause}, so {effect}",
        "edgectl upgrade",
        code="outdated",
        can_start_alert=row.reporting and row.approved,
    )


def _has_own_check(row: NodeRow, fault: DeviceProblem) -> bool:
    """Return whether another check already reports this fault of a device."""
    sick = sickness.find_problem(row.problems)
    if fault.kind == report_texts.RUNTIME_PROBLEM:
        return row.state == "not ready" or sick is not None or schemas.is_outdated(row.schema)
    return fault is sick or fault.kind == disk_space.DISK_FULL_PROBLEM


def check_lan_faults(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each device whose LAN link has an MTU fault or a duplicate address.

    The device itself or a neighbour may report the fault; it is yielded only once. Reports of
    connected devices are preferred to the last report of a device that is offline.
    """
    problems: dict[str, Problem] = {}
    for reporter in sorted(rows.devices.values(), key=lambda row: (not row.reporting, row.name)):
        for fault in reporter.problems:
            row = rows.devices.get(_lan_fault_device(fault.kind))
            is_current = reporter.reporting and reporter.approved
            if row and row.site == reporter.site and (is_current or row is reporter):
                problem = Problem(
                    Kind.DEVICE_DEGRADED,
                    device_subject(row),
                    "error",
                    f"{row.name}: {fault.summary}",
                    fault.advice,
                    code=fault.kind.partition(":")[0],
                    can_start_alert=is_current,
                )
                problems.setdefault(fault.kind, problem)
    yield from problems.values()


def _lan_fault_device(kind: str) -> str:
    """Return the device that a LAN problem's ``kind`` (``CAUSE:DEVICE``) names, or "".

    The result is "" unless the cause is an MTU fault or a duplicate address.
    """
    cause, _, name = kind.partition(":")
    return name if cause in {MTU_PROBLEM, DUPLICATE_ADDRESS_PROBLEM} else ""


def check_reconnects(rows: FleetRows) -> Iterator[Problem]:
    for name, count in rows.reconnects.items():
        row = rows.devices.get(name)
        if count and row and row.approved and not row.alarm:  # clones disconnect each other
            is_stable = rows.now - rows.reconnected_at.get(name, rows.now) >= STABLE_AFTER
            kind = Kind.DEVICE_FLAPPED if is_stable else Kind.DEVICE_FLAPPING
            severity: Severity = "warning" if count >= RECONNECTS_MAX else "uncertain"
            summary = f"{name} reconnected to the hub {count} times in an hour"
            advice = "check its uplink and power supply"
            yield Problem(kind, device_subject(row), severity, summary, advice)


def check_clocks(rows: FleetRows) -> Iterator[Problem]:
    for name, ahead in rows.clock_skews.items():
        row = rows.devices.get(name)
        skew = abs(ahead)
        if skew >= CLOCK_SKEW_RESOLVED and row and row.approved:
            amount = f"{skew:.0f} s" if skew < 2 * DAY else f"{skew / DAY:.0f} days"
            yield Problem(
                Kind.CLOCK_WRONG,
                device_subject(row),
                "warning" if skew >= CLOCK_SKEW_MAX else "uncertain",
                f"the clock of {name} is {amount} {'ahead' if ahead > 0 else 'behind'}",
                f"on {name}: {CLOCK_SYNC_COMMAND}",
                can_start_alert=row.reporting,
            )
