"""Finds the replicas whose update waits for an update window, or for a busy application.

The hub assigns a revision only in the window. A device checks the window again, asks its `busy`
probes, and reports a hold if the update must wait. That replica keeps its assignment, so that it
can go on without the hub. No waiting replica counts against the disruption limits or the progress
deadline.
"""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.model.conditions import WINDOW_HOLD
from edge.rollout import waves, windows
from edge.rollout.shapes import Rollout, Window
from hub.rollouts.models import Delay, RolloutInput, RolloutReplica

Delays = Mapping[str, Delay]
"""The waiting replicas, by ID."""


class WindowTimes(Struct, kw_only=True):
    """Calculates when replicas may update. Each site's update window is evaluated once."""

    rollout: Rollout
    now: float
    _by_site: dict[str, tuple[Window, float | None]] = field(default_factory=dict)

    def earliest_update_time(self, unit: RolloutReplica) -> float | None:
        """Return the earliest time, from now on, to update a replica; None for never."""
        if self.rollout.window is None or unit.is_first_start_on_device or unit.is_unaffected:
            return self.now
        if unit.site not in self._by_site:
            window = windows.at_site(self.rollout.window, unit.site, unit.site_values)
            self._by_site[unit.site] = (window, self._opening(window))
        window, opening = self._by_site[unit.site]
        if opening is None:
            return None
        key = waves.spread_key(self.rollout, unit.node, unit.site)
        return max(self.now, opening + windows.own_delay(window, key))

    def _opening(self, window: Window) -> float | None:
        """Return when the update window opened if it is open now, or else when it next opens."""
        if windows.malformed(window):
            return None
        began_at = windows.began_at(window, self.now)
        return windows.opens_next(window, self.now) if began_at is None else began_at


def find_delays(inputs: RolloutInput) -> Delays:
    """Return why each online replica that is due for an update must wait, by replica ID."""
    scope = inputs.scope
    times = WindowTimes(rollout=inputs.rollout, now=inputs.now)
    delays = {}
    # A replica that is catching up delays no rollout before its own wave.
    units = [e for e in scope.units if inputs.memory.is_rollback or e.wave <= inputs.memory.wave]
    for unit in (each for each in units if each.online and not each.bad):
        if unit.delay and _is_delayed_by_device(inputs, unit):
            delays[unit.slot] = reported_delay(unit, times)
        elif _is_due(inputs, unit) and (at := times.earliest_update_time(unit)) != inputs.now:
            delays[unit.slot] = Delay(cause=WINDOW_HOLD, opens_at=at)
        elif unit.site_delay and _is_due(inputs, unit):
            delays[unit.slot] = Delay(cause=unit.site_delay)
    for unit in units:  # a new replica has no window, but waits for its dependencies
        if _is_delayed_by_device(inputs, unit) or _is_due(inputs, unit):
            for needed in filter(delays.__contains__, unit.needs):
                delays.setdefault(unit.slot, delays[needed])
    return delays


def _is_delayed_by_device(inputs: RolloutInput, unit: RolloutReplica) -> bool:
    """Return whether a replica was assigned this rollout's change, but its device is delaying it.

    A device delays it for an update window or a busy application, for example. A delayed update to
    an earlier revision does not count, so that the hub still assigns the new revision.
    """
    scope = inputs.scope
    is_assigned = inputs.memory.is_rollback or scope.has_new_revision(unit)
    return is_assigned and unit.slot in scope.delayed_replica_ids


def reported_delay(unit: RolloutReplica, times: WindowTimes) -> Delay:
    """Return the cause to show for an update that a replica's device is delaying.

    If the update window is closed, that is the cause, with the time at which it opens. Otherwise it
    is the cause that the device reports.
    """
    opens_at = times.earliest_update_time(unit)
    if opens_at == times.now:
        return Delay(cause=unit.delay)
    return Delay(cause=WINDOW_HOLD, opens_at=opens_at)


def _is_due(inputs: RolloutInput, unit: RolloutReplica) -> bool:
    """Return whether a replica is due for an update, if its update window is ignored."""
    if inputs.memory.is_rollback:
        return may_catch_up(inputs, unit)
    return is_next_to_update(inputs, unit) and not inputs.scope.is_emergency


def is_next_to_update(inputs: RolloutInput, unit: RolloutReplica) -> bool:
    """Return whether a replica's wave has started, and it has yet to get the new revision."""
    is_decided = inputs.scope.has_new_revision(unit) or unit.bad
    return unit.online and unit.wave <= inputs.memory.wave and not is_decided


def may_catch_up(inputs: RolloutInput, unit: RolloutReplica) -> bool:
    """Return whether a replica that is older than the rollback target may be updated to it.

    Its site has missed revisions while it waited for an update window or a busy application. The
    replica may catch up only while it cannot get the new revision: before its wave starts, or
    during a rollback.
    """
    scope = inputs.scope
    if not (scope.lets_sites_wait and unit.is_behind(scope.fallback) and unit.can_roll_back):
        return False
    if not unit.online or unit.assigned >= scope.fallback or unit.has_failed_target:
        return False
    if inputs.memory.is_rollback:
        return not unit.stays_at
    return unit.wave > inputs.memory.wave
