"""The kinds of condition that a replica can have, and how to add and find one.

Programs decide by conditions; ``reason`` is only for people. A reader ignores the kinds, codes and
values that it does not know, so adding one needs no schema version. Released ones never change.
"""

from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct
from msgspec.structs import asdict, replace

from edge.model import CONDITION_VALUE_MAX, CONDITIONS_MAX, Condition, ReplicaStatus

FAILING_STATES = frozenset({"failed", "backing-off"})
"""States of a replica that was started but is not running."""
STABLE_UPTIME = 120.0
"""Seconds after which earlier restarts no longer count. A device forgets them after half that."""
FEATURE = "conditions"
"""Listed in a report that has conditions.

`edge.status.report_texts` translates the other reports.
"""
BOOT_WAIT_REASON = "it may still be booting, so its data and jobs wait up to 5 minutes"
"""The `Neighbour.reason` of a device whose replicas are not taken over yet."""

HOLD = "hold"
"""The replica may not update, start or run. The code names the cause."""
HOURS_HOLD = "hours"
STOP_HOLD = "site-stop"
PAUSE_HOLDS = frozenset({HOURS_HOLD, STOP_HOLD})
"""The codes of the holds that stop a replica without counting as an outage."""
WINDOW_HOLD = "window"
BUSY_HOLD = "busy"
SWITCH_HOLD = "switch"
COPIES_HOLD = "copies"
TURN_HOLD = "turn"
"""A rollout has yet to add the replica. Set by the hub."""
DELAY_HOLDS = frozenset({WINDOW_HOLD, BUSY_HOLD, COPIES_HOLD})
"""The codes of the holds with which a site delays an update for as long as it needs."""
HELD_PROGRAM = "held-program"
"""The replica's site keeps the program of an earlier ``revision``.

The code is ``passed`` after the bake time, and ``running`` before. The status never has ``proved``,
which would vouch for a program that the replica has not run.
"""
UNCHANGED = "unchanged"
"""The rollback target has the same settings for the replica, so its pass opens no wave.

The code says how much else is unchanged. Each of these includes those before it.
"""
UNCHANGED_REPLICA = "replica"
UNCHANGED_DEVICE = "device"
"""All replicas on the device."""
UNCHANGED_ELIGIBLE = "eligible"
"""All workloads with ``every`` that the device may run."""
UNCHANGED_WAVE = "wave"
"""All workloads that may run on any device of its rollout wave."""
UNCHANGED_MARK = " [unchanged: "
"""In a report without conditions, the reason ends with this text, the code and ``]``."""
HARDWARE = "hardware"
"""``missing``: the replica cannot start until ``path`` is connected."""
PORT_IN_USE = "port-in-use"
"""``replica``: the replica cannot start, because another one on its device keeps its host port."""
EXIT = "exit"
"""The last failure since the replica ran stably was an exit. The code is the exit code."""
PROCESS_GONE = "process-gone"
"""``exited``: the process has ended, and Podman cannot tell why or start it again."""
OLD_CONTAINER = "old-container"
"""The replica has ``old_running``. The code is the revision that created that container."""
ROTATION = "rotation"
"""A secret is being rotated. The code is a `RotationState`; ``failed`` lists the ``secrets``."""
ROTATION_BUSY = "busy"
"""The code of a second `ROTATION` condition, while a ``busy`` probe delays the rotation."""
ROTATION_COPIES = "copies"
"""The same while a replica with ``leader`` cannot restart, because its site lacks a copy."""
LOG_FORWARDING = "log-forwarding"
"""``failed``: a collector does not get all logs, because of ``problem``."""
ROLLED_BACK = "rolled-back"
"""The device has rolled back the assigned revision, which is the code. Set by the hub."""
MIGRATED = "migrated"
"""A new program has started on the replica's data, so a default rollout does not roll it back.

The code is the revision of that program.
"""
RECOVERY = "recovery"
"""No online device has the replica's current data.

``promote`` has the values of a `Promotion`. With ``restore``, there is no copy to promote.
"""
BACKUP = "backup"
"""``stored`` or ``none``: whether the unit has a backup. Set by the hub.

``since`` is the Unix time of the last success, or from which one was expected, and ``stale_at`` the
time by which the next is. ``problem`` and ``other_history`` are those of `BackupStatus`.
"""
RESTORE = "restore"
"""The replica waits for a backup. The code is ``running``, or ``blocked`` after a failure."""
UNVERIFIED = "unverified"
"""No process has started and become healthy with the replica's present settings.

The code is ``hours``, ``clock`` (it cannot tell when its hours begin), ``reload`` or ``failed``.
"""
UNVERIFIED_STOPPED = "stopped"
"""What a rollout shows in the place of that code for a replica that is stopped at its site."""
UNVERIFIED_HARDWARE = "hardware"
"""The same for a replica that waits for hardware, or for a dependency that does."""
NOT_EXCLUSIVE = "not-exclusive"
"""``unconfirmed``: a change to ``strict`` is incomplete, because of ``problem``.

UNTIL 0.8.0: only a hub of 0.6.0 sets it.
"""
SICK = "sick"
"""The replica's device is sick. The code is the `edge.model.sickness.Cause`. Set by the hub."""
MAY_SERVE = "may-serve"
"""The replica is ``unknown`` on a device that is alive, so it may well serve. Set by the hub.

The code is ``sick``, ``tunnels`` (they carry no traffic) or ``uplink``.
"""
CLOSED = "closed"
"""The replica's ``site`` is closed ``until`` the time described. Set by the hub.

The code is ``healthy`` or ``unhealthy``, as last reported, or ``unscheduled`` if it gets a device
when the site opens.
"""
FAIL_ON = "fail-on"
"""``rules`` lists rules of ``[rollout] fail_on`` as ``workload/rule``, separated by spaces."""
RULES_AWAITED = "waiting"
"""The code of the rules without whose readings the bake time cannot start or end."""
RULES_IGNORED = "ignored"
"""The code of the rules that were firing before the update, and so cannot fail it."""
RULE_FIRED = "rule-fired"
"""``updated``: an alert ``rule`` began to fire in this revision, with the ``value`` described."""
ROLE = "role"
"""The role of a replica of a workload with ``leader``, as its own device sees it.

The values are ``ready`` and ``listed`` (``true`` or absent), the ``leader``'s device, its
``fence``, and the devices with a copy that is ``in_sync``, separated by spaces. These values
are absent unless they apply:

* ``blocked``: why the leader cannot serve. It is ``not-ready``, ``copies`` (fewer than
  ``min_copies`` listed copies run) or ``stalled``.
* ``lag``: on a leader, ``DEVICE=AMOUNT`` for each copy that stays behind.
* ``stuck``: the site has been unable to write for some time, and no recovery or clone advances.
* ``first_start``: the site has never had a ready leader.
"""
ROLE_LEADER = "leader"
ROLE_STANDBY = "standby"
ROLE_STOPPING = "stopping"
NO_LEADER = "no-leader"
"""A standby's site has no leader, because of ``problem``. ``waits_for`` lists devices.

``removed`` has the `edge.placement.quorum.short_hash` of each awaited device that has left the
site, and the hub adds their names as ``lost``. ``position`` is that of the replica's own copy.

The code is ``electing``, ``voters`` (too few have the list), ``copy`` (this one may not lead) or
``replicas`` (at the first start).
"""
NOT_READY = "not-ready"
"""The replica passes its health check, but cannot do its work. Set by the hub.

The code is `NO_SERVICE` (its site has no leader that can serve), `FULL_DISK`, or ``standby`` (it
could not take over). ``problem`` has the cause.
"""
NO_SERVICE = "site"
FULL_DISK = "disk-full"
ADVICE = "advice"
"""``run``: the ``command`` helps to diagnose or repair the replica."""


class HasConditions(Protocol):
    """A replica's status in a report, or its row in the API."""

    @property
    def conditions(self) -> Sequence[Condition]:
        """Return the replica's conditions."""


class Promotion(Struct, frozen=True):
    """The arguments of an `edgectl volumes promote` that would start a waiting replica."""

    volume: str
    """``deployment/volume``."""
    node: str
    option: str = ""
    """``--empty``, ``--allow-damaged`` or ""."""

    @property
    def command(self) -> str:
        """Return the command line."""
        return f"edgectl volumes promote {self.volume}@{self.node} {self.option}".rstrip()

    def to_condition(self, summary: str = "") -> Condition:
        """Return the replica's condition; ``summary`` describes the state of the data to people."""
        return create(RECOVERY, "promote", **asdict(self), summary=summary)


def create(kind: str, code: str, **values: str) -> Condition:
    """Return a condition without its empty values, and with long ones cut to fit in a report."""
    bounded = {name: value[:CONDITION_VALUE_MAX] for name, value in values.items() if value}
    return Condition(kind=kind, code=code, values=bounded)


def add(status: ReplicaStatus, *conditions: Condition) -> ReplicaStatus:
    """Return a replica's status with more conditions, as far as they fit in a report."""
    return replace(status, conditions=(*status.conditions, *conditions)[:CONDITIONS_MAX])


def find(replica: HasConditions, kind: str, code: str = "") -> Condition | None:
    """Return a replica's first condition of a kind, and with ``code`` if that is given."""
    for condition in replica.conditions:
        if condition.kind == kind and code in {"", condition.code}:
            return condition
    return None


def find_value(replica: HasConditions, kind: str, name: str) -> str:
    """Return a value of a replica's first condition of a kind, or ""."""
    condition = find(replica, kind)
    return condition.values.get(name, "") if condition else ""


def delay_code(replica: HasConditions) -> str:
    """Return the code for why a replica's site delays its update, or "" if it does not.

    The code is ``window`` (the update window is closed), ``busy`` (a ``busy`` probe succeeds) or
    ``copies`` (a workload with ``leader`` waits for its standbys).
    """
    holds = (each.code for each in replica.conditions if each.kind == HOLD)
    return next(filter(DELAY_HOLDS.__contains__, holds), "")


def find_promotion(replica: HasConditions) -> Promotion | None:
    """Return the promotion that would start a replica, if it waits for one."""
    condition = find(replica, RECOVERY, "promote")
    if condition is None:
        return None
    values = condition.values
    return Promotion(values.get("volume", ""), values.get("node", ""), values.get("option", ""))


def advise(command: str) -> Condition:
    """Return the condition that suggests a command to the operator."""
    return create(ADVICE, "run", command=command)


def suggested_command(replica: HasConditions) -> str:
    """Return the command that helps with a replica's state, or ""."""
    return find_value(replica, ADVICE, "command")


def unverified_code(replica: HasConditions) -> str:
    """Return why a replica has never been healthy with its present settings, or "".

    The result is the code of its `UNVERIFIED` condition, such as ``hours`` if it was updated
    outside its operating hours. It is "" if the replica has no such condition.
    """
    condition = find(replica, UNVERIFIED)
    return condition.code if condition else ""


def unchanged_code(status: ReplicaStatus) -> str:
    """Return a code if a replica has the same settings as in the rollback target, or else "".

    The code says how much else the revision leaves unchanged: from only this replica
    (`UNCHANGED_REPLICA`) to its whole rollout wave (`UNCHANGED_WAVE`). If the report has no
    conditions, the code is read from the end of the reason text.
    """
    if condition := find(status, UNCHANGED):
        return condition.code
    _, mark, code = status.reason.rpartition(UNCHANGED_MARK)
    return code.removesuffix("]") if mark else ""


def with_unchanged_mark(status: ReplicaStatus) -> ReplicaStatus:
    """Return a replica's status with ``[unchanged: CODE]`` appended to its reason, if that applies.

    It applies to a replica that has passed its bake time in a revision that did not change it. Its
    health must not count as a test of that revision. The `UNCHANGED` condition says so too, but a
    report may be sent without conditions.
    """
    if not (status.proved and find(status, UNCHANGED)):
        return status
    reason = status.reason[: CONDITION_VALUE_MAX // 2]  # leaves room for the mark
    return replace(status, reason=f"{reason}{UNCHANGED_MARK}{unchanged_code(status)}]")


def fail_on_rules(replica: HasConditions, code: str) -> tuple[str, ...]:
    """Return the alert rules of ``[rollout] fail_on`` that are in one state for a replica.

    ``code`` selects the state: `RULES_AWAITED` if the rule still needs readings, or `RULES_IGNORED`
    if it was firing before the update. Each rule is named ``workload/rule``.
    """
    condition = find(replica, FAIL_ON, code)
    return tuple(condition.values.get("rules", "").split()) if condition else ()


def is_paused(replica: HasConditions) -> bool:
    """Return whether a replica is meant not to run: outside its hours, or at a stopped site."""
    return any(each.kind == HOLD and each.code in PAUSE_HOLDS for each in replica.conditions)


def is_stopped(replica: HasConditions) -> bool:
    """Return whether a replica's device has confirmed its site's `edgectl stop --site`."""
    return find(replica, HOLD, STOP_HOLD) is not None


def is_closed(replica: HasConditions) -> bool:
    """Return whether a replica does not run because of its site's opening hours."""
    return find(replica, CLOSED) is not None


def awaits_turn(replica: HasConditions) -> bool:
    """Return whether a replica is new in a rollout that has not reached its device yet."""
    return find(replica, HOLD, TURN_HOLD) is not None


def is_leader(replica: HasConditions) -> bool:
    return find(replica, ROLE, ROLE_LEADER) is not None


def is_stuck(replica: HasConditions) -> bool:
    """Return whether a replica has ``leader``, and its site is stuck without writes."""
    return bool(find_value(replica, ROLE, "stuck"))


def has_passed(status: ReplicaStatus) -> bool:
    """Return whether a replica has stayed healthy for its bake time.

    Unlike ``status.proved``, this includes a replica that `edgectl rollout hold` keeps on an
    earlier revision's image and settings.
    """
    return status.proved or find(status, HELD_PROGRAM, "passed") is not None


def is_restoring(replica: HasConditions) -> bool:
    """Return whether a replica's backup is being downloaded; no deadline applies meanwhile."""
    return find(replica, RESTORE, "running") is not None


def has_restarted_recently(restarts: int, since: float, at: float) -> bool:
    """Return whether a replica has restarted, and was not yet stable again at the time ``at``.

    It may then be in a crash loop, even if it is healthy now. It is stable `STABLE_UPTIME` seconds
    after ``since``, the time of its last start. If that is 0 (unknown), any restart counts as
    recent.
    """
    return restarts > 0 and (not since or at - since < STABLE_UPTIME)


def is_broken_service(status: ReplicaStatus) -> bool:
    """Return whether a service has crashed or failed its health check, and has not recovered."""
    if status.healthy or status.job is not None:
        return False
    return status.state in FAILING_STATES or status.state == "running" or status.restarts > 0
