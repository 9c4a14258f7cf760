"""Builds the rollout events for what changed between two runs of the scheduler."""

from collections.abc import Iterator, Mapping

from edge.status.rollout_status import describe_delays
from edge.util.text_utils import join_truncated
from hub.rollouts.health_reports import RolloutHealthReports
from hub.rollouts.manager import RolloutRecords, RolloutState, RolloutStates
from hub.rollouts.models import RolloutProgress


def progress_events(before: RolloutRecords, after: RolloutStates) -> Iterator[tuple[str, str]]:
    """Yield (deployment, event text) for each new wave and each change of phase."""
    for name, rollout in sorted(after.items()):
        record = before.get(name)
        if record is not None and record.version == rollout.scope.version:
            yield from ((name, text) for text in _changes(rollout, record.memory))
        else:
            yield name, _wave_text(rollout)


def blocked_rollout_events(
    before: Mapping[str, RolloutHealthReports],
    after: Mapping[str, RolloutHealthReports],
    rollouts: RolloutStates,
) -> Iterator[tuple[str, str]]:
    """Yield (deployment, event text) for each rollout that is now stuck on some devices.

    An operator must then run `edgectl rollout promote` or `edgectl rollout abort`.
    """
    for name, evidence in sorted(after.items()):
        previous = before.get(name)
        reported = previous.stranded if previous and previous.version == evidence.version else ()
        new = sorted(set(evidence.stranded).difference(reported))
        if new:
            yield name, _blocked_text(rollouts[name], join_truncated(new))


def _blocked_text(rollout: RolloutState, names: str) -> str:
    name = rollout.scope.deployment
    revision = f"revision {rollout.scope.version}"
    if rollout.is_rollback:
        problem = f"{revision} stays on {names}: no valid health report shows that it failed"
        return f"{problem}; `edgectl rollout abort {name}` rolls it back"
    problem = f"{revision} cannot reach {names}: too few valid health reports show it works"
    return f"{problem}; `edgectl rollout promote {name}` overrides this"


def _changes(rollout: RolloutState, before: RolloutProgress) -> Iterator[str]:
    memory = rollout.step.memory
    if memory.wave > before.wave:
        yield _wave_text(rollout)
    if memory.phase != before.phase:
        yield _phase_text(rollout, before)


def _wave_text(rollout: RolloutState) -> str:
    wave = rollout.step.memory.wave + 1
    waves = len(rollout.spec.rollout.waves)
    return f"revision {rollout.scope.version}: wave {wave} of {waves} started"


def _phase_text(rollout: RolloutState, before: RolloutProgress) -> str:
    """Describe the phase that a rollout has entered."""
    memory = rollout.step.memory
    scope = rollout.scope
    why = f": {memory.reason}" if memory.reason else ""
    cause = describe_delays(each.cause for each in rollout.step.delays.values())
    texts = {
        "rolling": "resumed" if before.phase != "waiting" else "has finished waiting",
        "waiting": f"is waiting for {cause}",
        "paused": f"is paused{why}",
        "promotable": f"is ready to be promoted{why}",
        "done": f"is done{why}",
        "going-back": f"is rolling back to revision {scope.fallback}{why}",
        "failed": f"failed, {_rollback_text(rollout)}{why}",
        "aborted": f"was aborted, {_rollback_text(rollout)}",
    }
    return f"revision {scope.version} {texts[memory.phase]}"


def _rollback_text(rollout: RolloutState) -> str:
    """Describe which devices have rolled back."""
    remaining = join_truncated(rollout.scope.nodes_on_new_revision)
    devices = f"all devices but {remaining}" if remaining else "all devices"
    return f"{devices} rolled back to revision {rollout.scope.fallback}"
