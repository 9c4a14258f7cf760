"""The progress that a deploy prints into a pipe: phases, waves, and a status line if it is slow."""

from msgspec import Struct

from edge.status.rollout_status import ROLLBACK_PHASES, describe_closed_wait, describe_switches
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.rollout import outcome, rollout_text

FIRST_STATUS_AFTER = 15.0
"""Seconds until the first status line. The interval then doubles, so that a log stays short."""
MAX_STATUS_INTERVAL = 300.0


class BriefLog(Struct):
    """Selects the lines for one rollout in progress. The caller prints only the new ones."""

    _statuses: tuple[str, ...] = ()
    _status_due: float = FIRST_STATUS_AFTER

    def current_lines(self, rollout: RolloutView, elapsed: float) -> list[str]:
        """Leave out the reason for a failure, which the command's error gives."""
        if elapsed >= self._status_due:
            self._statuses += (rollout_text.format_status(rollout, self._statuses),)
            self._status_due = elapsed + min(elapsed, MAX_STATUS_INTERVAL)
        lines = []
        if rollout.strategy and rollout.phase not in outcome.FINISHED_PHASES:
            lines.append(rollout_text.format_summary(rollout))
            if rollout.phase not in ROLLBACK_PHASES:
                lines.append(rollout_text.phase_reason(rollout))
        elif not rollout.strategy:
            lines.append(describe_closed_wait(rollout))
        lines += rollout_text.blocked_devices_hint(rollout)
        lines += rollout_text.offline_devices_hint(rollout)
        if elapsed >= FIRST_STATUS_AFTER:  # these waits are normal at first
            lines += rollout_text.missing_readings_hint(rollout)
            lines += describe_switches(rollout.switches)
        return [line for line in (*lines, *self._statuses[-1:]) if line]
