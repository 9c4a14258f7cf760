"""Connects a rollout to the sites that must switch their layout to get its revision.

The rollout sees the replicas where the new revision would place them, and selects those of such a
site together (`hub.rollouts.budget`). If the site's gate is open, that begins its switch
(`hub.placement.switches`).
"""

from collections.abc import Iterator, Mapping

from hub.placement.moves import SiteKey
from hub.placement.switches import Turns
from hub.rollouts.delays import WindowTimes
from hub.rollouts.manager import RolloutState
from hub.rollouts.models import changed_or_all


def find_turns(keys: list[SiteKey], states: Mapping[str, RolloutState], now: float) -> Turns:
    """Return which of these sites the rollouts have reached, or are about to."""
    due: set[SiteKey] = set()
    reached: set[SiteKey] = set()
    for name in {name for name, _ in keys}:
        sites = {site for other, site in keys if other == name}
        state = states.get(name)
        reached.update((name, site) for site in (_reached(state, sites) if state else sites))
        due.update((name, site) for site in (_due(state, now) if state else sites))
    return Turns(due=due, reached=reached)


def _reached(state: RolloutState, sites: set[str]) -> set[str]:
    units = state.scope.units
    versions = state.step.versions
    if state.is_rollback:  # a site that is behind the rollback target catches up in its window
        behind = (e for e in units if e.is_behind(state.scope.fallback))
        return sites - {e.site for e in behind if versions[e.slot] != state.scope.fallback}
    # An unchanged replica may bring the revision along from another site.
    selected = {
        site
        for site, own in state.scope.replicas_by_switching_site.items()
        if any(versions[unit.slot] == state.scope.version for unit in changed_or_all(own))
    }
    emptied = sites - {unit.site for unit in units}
    return selected | emptied if state.step.memory.verdict == "done" else selected


def _due(state: RolloutState, now: float) -> Iterator[str]:
    if state.is_held:
        return
    times = WindowTimes(rollout=state.spec.rollout, now=now)
    for unit in state.scope.units:
        if unit.wave <= state.step.memory.wave and times.earliest_update_time(unit) == now:
            yield unit.site
