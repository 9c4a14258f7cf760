"""Finds the alert rules that a rollout names in ``fail_on``."""

from edge.model import Workload
from edge.rollout.shapes import Rollout


def watched_rules(rollout: Rollout | None, workload: Workload) -> tuple[str, ...]:
    """Return the names of a workload's alert rules that fail the rollout if they fire.

    These are the rules in ``fail_on`` that have an ``above`` or ``below`` limit. A name that the
    workload lacks is ignored: `rollout undo` restores old workloads, but keeps the newest
    ``fail_on``.
    """
    named = rollout.fail_on if rollout else ()
    return tuple(
        name
        for name, rule in workload.alerts.items()
        if f"{workload.name}/{name}" in named and (rule.above, rule.below) != (None, None)
    )
