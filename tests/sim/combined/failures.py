"""The oracle's rules, their classes, and the documented limits that exempt from them."""

from collections.abc import Iterable
from enum import StrEnum


class Rule(StrEnum):
    """The text of each failure begins with its rule and a colon."""

    SAFETY = "safety"
    """The invariants of every simulation, which include lost data."""
    TWO_COPIES = "two copies"
    TWO_WRITERS = "two writers"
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


MINOR_RULES = {
    Rule.DOWNTIME,
    Rule.NOT_CONVERGED,
    Rule.NOT_REPORTED,
    Rule.DEADLOCK,
    Rule.REGRESSION,
    Rule.WRONG_START,
    Rule.DISRUPTION,
    Rule.BUSY_LOOP,
}
"""Every other failure is of class A, and so is a crash."""


class Limit(StrEnum):
    """Why a replica may be down or run twice for now. See also `convergence.Cause`."""

    BECOMING_STRICT = "an `available` copy is out of reach (concepts/failover.md#strict-mode)"
    LEAVING_STRICT = "most voters missed a change to `none` (concepts/failover.md#strict-mode)"
    NO_PAIR = "a rename has also changed the mode (concepts/failover.md#strict-mode)"
    NAME_KEPT = "a rename also edits and reuses a name (concepts/failover.md#strict-mode)"
    NO_FAILOVER = "the replica cannot fail over (concepts/failover.md#choosing-a-failover-mode)"
    NO_STANDBY = "no neighbour qualifies (concepts/failover.md#takeover-order)"
    NO_MAJORITY = "too few devices are connected (concepts/failover.md#voters-and-quorum)"
    NOT_DEAD = "a device half works (concepts/failover.md#failure-detection-and-heartbeats)"
    RESTART_GRACE = "a daemon has announced a restart (concepts/failover.md#strict-mode)"
    BOOT_WAIT = "the site has booted with a device missing (concepts/failover.md#available-mode)"
    NO_COPY = "no standby has a recent copy (guides/replication.md#when-a-device-is-lost)"
    MOVING = "a move needs both devices and the hub (concepts/failover.md#strict-mode)"
    DEPENDENCY = "a dependency is not ready (reference/manifest.md#start-order)"


def rule_of(problem: str) -> str:
    return problem.partition(":")[0]


def is_class_a(problems: Iterable[str]) -> bool:
    return any(rule_of(each) not in MINOR_RULES for each in problems)


def worst_first(problems: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(problems, key=lambda each: rule_of(each) in MINOR_RULES))
