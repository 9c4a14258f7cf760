"""The oracle's rules, their classes, and the exemptions from them.

The text of each exemption ends with the part of the manual that allows it.
"""

from collections.abc import Iterable
from enum import StrEnum

UNDOCUMENTED = "(not in the manual)"
"""Ends the text of an exemption that no sentence of the manual allows. Do not add another."""


class Rule(StrEnum):
    """The text of each failure begins with its rule and a colon."""

    SAFETY = "safety"
    """The invariants of every simulation, which include lost data."""
    TWO_COPIES = "two copies"
    TWO_WRITERS = "two writers"
    TWO_LAYOUTS = "two layouts"
    OLD_REVISION = "old revision"
    LEAK = "leak"
    FALSE_SUCCESS = "false success"
    LASTING_OUTAGE = "lasting outage"
    DOWNTIME = "downtime"
    NOT_CONVERGED = "not converged"
    NOT_REPORTED = "cause not reported"
    DEADLOCK = "deadlock"
    REGRESSION = "regression"
    WRONG_START = "wrong start"
    DISRUPTION = "disruption"
    BUSY_LOOP = "busy loop"
    MISSED_EVENT = "missed event"
    """A script no longer produces the situation that it was stored for."""


MINOR_RULES = {
    Rule.DOWNTIME,
    Rule.NOT_CONVERGED,
    Rule.NOT_REPORTED,
    Rule.DEADLOCK,
    Rule.REGRESSION,
    Rule.WRONG_START,
    Rule.DISRUPTION,
    Rule.BUSY_LOOP,
    Rule.MISSED_EVENT,
}
"""Every other failure is of class A, and so is a crash."""


class Limit(StrEnum):
    """Why a replica may be down for now. See also `convergence.Cause`."""

    NO_FAILOVER = "the replica cannot fail over (concepts/failover.md#choosing-a-failover-mode)"
    NO_STANDBY = "no neighbour qualifies (concepts/failover.md#takeover-order)"
    NO_MAJORITY = "too few devices are connected (concepts/failover.md#voters-and-quorum)"
    NOT_DEAD = "a device half works (concepts/failover.md#failure-detection-and-heartbeats)"
    RESTART_GRACE = "a daemon has announced a restart (concepts/failover.md#daemon-restarts)"
    BOOT_WAIT = "the site has booted with a device missing (concepts/failover.md#available-mode)"
    NO_COPY = "no standby has a recent copy (guides/replication.md#when-a-device-is-lost)"
    MOVING = "a move needs both devices and the hub (concepts/failover.md#planned-moves)"
    DEPENDENCY = "a dependency is not ready (reference/manifest.md#start-order)"
    BARRIER = "a silent device has yet to confirm a layout switch (guides/layout-edits.md)"
    ROLLBACK_NEEDS_HUB = "only the hub rolls back a failed layout edit (guides/layout-edits.md)"


class Allowance(StrEnum):
    """Why a rule is widened, or is not applied to something that would break it."""

    # Downtime
    CLOCK_RESTARTED = f"the time allowed for an outage began again after a limit {UNDOCUMENTED}"
    STOP_FIRST = (
        "the old container stops before the new starts (guides/rollout-strategies.md#update-order)"
    )
    NEIGHBOUR_AWAITED = "a device has just started (concepts/failover.md#timing-constants)"
    CANCELLED_MOVE = "a move has left a copy (guides/replication.md#move-a-workload-with-its-data)"
    # Convergence
    CORDONED = "a cordoned device gets no new replica (reference/edgectl.md#edgectl-node-cordon)"
    HALF_EDITED = "a halt has left some devices edited (guides/rollouts.md#effect-on-other-devices)"
    EARLIER_REVISION = (
        "a pause keeps an earlier revision (guides/rollouts.md#effect-on-other-devices)"
    )
    BLUE_GREEN_PAIR = (
        "both revisions run until a promotion (guides/rollout-strategies.md#blue-green-deployments)"
    )
    SIGNER_REVOKED = "a rollout is blocked after a revocation (guides/rollout-strategies.md#waves)"
    STARTED_ON_DATA = (
        "a default rollout pauses (guides/rollouts.md#a-program-that-has-started-on-data)"
    )
    # Safety
    STARTS_EMPTY = "a replica without `replicate` has left its data (guides/volumes.md#placement)"
    BLUE_GREEN_VOLUME = "blue and green share a volume (reference/manifest.md#rollout-rules)"
    HELD_ON_OLDER = (
        "a site is held on an older revision (guides/hold-and-stop.md#hold-a-site-on-a-revision)"
    )
    JUST_RESUMED = "a device has resumed (concepts/failover.md#when-a-strict-replica-can-run-twice)"
    JOB_MOVED = "the next device has repeated an attempt (guides/jobs.md#stop-and-drain)"
    STOP_MISSED = (
        "a device was offline during a stop or hold (guides/deploy.md#scale-stop-and-start)"
    )
    # Commands that exit with 0
    STALE_REPORT = (
        "the hub has yet to notice a fault (concepts/failover.md#failure-detection-and-heartbeats)"
    )
    OFFLINE_DEVICE = (
        "a rollout waits for no offline device (guides/rollouts.md#effect-on-other-devices)"
    )
    OFFLINE_REPLICA = f"a deploy without a rollout has left out an offline device {UNDOCUMENTED}"
    NOT_VERIFIED = "a replica is outside its hours (guides/deploy.md#operating-hours)"
    NEED_FAILING = (
        "a dependency fails in both revisions (guides/rollouts.md#effect-on-other-devices)"
    )
    STEP_UNFINISHED = f"a deploy has not waited for a run-once job with `needs` {UNDOCUMENTED}"
    DRAIN_WARNED = (
        "a warning names a replica that has no device (reference/edgectl.md#edgectl-node-drain)"
    )
    DATA_LEFT = "`--leave-data` has already moved the replica (guides/volumes.md#drain-a-device)"
    FAILED_NOT_AWAITED = f"a move has not waited for a replica whose revision fails {UNDOCUMENTED}"
    SITE_COMMAND_OVERTAKEN = f"another stop or start came before the command's end {UNDOCUMENTED}"
    START_AFTER_FAILURE = f"a site was started, and the newest revision has failed {UNDOCUMENTED}"
    # Starts of containers
    ROLLOUT_COMMAND = f"the other revision has started after a rollout command {UNDOCUMENTED}"
    OUTCOME_MISSED = "a device has missed a rollout (guides/rollouts.md#effect-on-other-devices)"
    NEED_PAUSED = (
        "a workload starts without a stopped dependency (guides/deploy.md#operating-hours)"
    )
    PORT_MOVED = "a host port moves to a dependency (reference/manifest.md#start-order)"
    JOB_NOT_REPEATED = (
        "no program has changed since a job succeeded (guides/jobs.md#schedules-and-triggers)"
    )
    KEPT_BY_SWITCH = (
        "an unchanged container has not waited for a new job (guides/layout-edits.md#what-happens)"
    )
    NEED_TIMED_OUT = f"a started site has waited for a dependency as after a boot {UNDOCUMENTED}"


def rule_of(problem: str) -> str:
    return problem.partition(":")[0]


def is_class_a(problems: Iterable[str]) -> bool:
    return any(rule_of(each) not in MINOR_RULES for each in problems)


def worst_first(problems: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(problems, key=lambda each: rule_of(each) in MINOR_RULES))
