"""Finds the alert rules that a rollout names in ``fail_on``."""

from edge.model import Workload
from edge.rollout.shapes import Rollout


def watched_rules(rollout: Rollout | None, workload: Workload) -> tuple[str, ...]:
    """Return the names of a workload's rules that can fail a rollout.

    An undo keeps the newest rollout settings, so ``fail_on`` may name a rule that is missing.
    """
    named = rollout.fail_on if rollout else ()
    return tuple(
        name
        for name, rule in workload.alerts.items()
        if f"{workload.name}/{name}" in named and (rule.above, rule.below) != (None, None)
    )
