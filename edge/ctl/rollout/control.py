"""Validates and describes rollout commands: pause, resume, promote and abort.

A command is signed only if it would change something; otherwise `rejection_reason`
explains why not and what to do. The hub's rollout state is used only for prompts and
messages. The command's ``target`` is the newest revision that this machine verified.

A resume continues without the failed devices. If too few remain to produce health
proofs, the next wave could never start, so the resume also opens that wave, like a
promote (`lacks_health_proofs`). If an operator paused before the failure, an explicit
promote is required, because that resume may have been planned or scheduled before
anyone saw the failure.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Literal

from edge.ctl.hub.rollout_views import RolloutView
from edge.ctl.rollout.outcome import failed_everywhere, failed_replicas, is_paused_by_operator
from edge.documents import Control, Deployment
from edge.rollout import strategies
from edge.text_utils import join_some
from edge.trust import evidence
from edge.trust.evidence import Seen

RolloutAction = Literal["pause", "resume", "promote", "abort"]
FINISHED_REASONS: Mapping[str, str] = MappingProxyType(
    {
        "done": "its rollout is done",
        "failed": "its rollout failed and was rolled back",
        "aborted": "its rollout was aborted",
        "going-back": "it is already rolling back",
    }
)
FINISHED_ADVICE: Mapping[str, str] = MappingProxyType(
    {
        "done": "`edgectl rollout undo {name}` rolls it back",
        "failed": "`edgectl deploy` a fixed revision",
        "aborted": "`edgectl deploy` a fixed revision",
        "going-back": "`edgectl rollout watch {name}` shows its progress",
    }
)


def rejection_reason(
    stage: RolloutView,
    action: RolloutAction,
    newest: int,
    *,
    is_kept: bool = False,
    is_unproved: bool = False,
) -> str:
    """Return why the command would have no effect, or "" if it would have one.

    ``newest`` is the latest signed revision. ``is_kept`` is the result of
    `keeps_old_replicas`, and ``is_unproved`` that of `lacks_health_proofs`.
    """
    problem, advice = _problem(stage, action, newest)
    if not problem and action == "resume" and is_unproved and is_paused_by_operator(stage):
        problem, advice = _failed_while_paused(stage)
    is_switch_back = action == "abort" and stage.phase == "done" and is_kept
    if not problem or (is_switch_back and stage.version == newest):
        return ""
    subject = f"cannot {action} revision {newest} of {stage.name}"
    return f"{subject}: {problem}; {advice.format(name=stage.name)}"


def keeps_old_replicas(stage: RolloutView, newest: Deployment, now: float) -> bool:
    """Return whether a promoted blue-green revision still has its old replicas.

    This relies on the promotion time from the hub. If that is wrong, an abort restarts
    the old replicas.
    """
    limits = newest.rollout
    if limits is None or stage.phase != "done":
        return False
    has_two_sets = strategies.get_strategy(limits.strategy).has_two_sets
    return has_two_sets and now < (stage.since or 0.0) + limits.keep_for


def lacks_health_proofs(stage: RolloutView, newest: Deployment) -> bool:
    """Return whether too few devices remain to approve a paused rollout's next wave.

    Offline devices count only while nothing has failed.
    """
    is_last = stage.wave >= stage.waves
    if newest.rollout is None or stage.phase != "paused" or is_last:
        return False
    failed = {each.node for each in failed_replicas(stage)}
    if not failed and is_paused_by_operator(stage):
        return False
    usable = (e.node for e in stage.units if e.proved or e.online or not failed)
    remaining = [Seen(node=node, proved=True) for node in sorted({*usable} - failed)]
    return not evidence.is_enough(newest.name, newest.rollout, stage.wave, remaining)


def describe_intent(stage: RolloutView, action: RolloutAction, *, is_unproved: bool = False) -> str:
    """Describe what the command will do, for the confirmation prompt."""
    what = f"{stage.name}: revision {stage.version}"
    match action:
        case "pause":
            return f"{what} will reach no more devices until it is resumed"
        case "resume":
            forced = f"{_next(stage)} without health proofs: {_why_no_proofs(stage)}"
            same = f"with wave {stage.wave} of {stage.waves}"
            return f"{what} will continue {forced if is_unproved else same}"
        case "promote" if stage.stranded:
            return f"{what} will reach {format_stranded(stage)} without health proofs"
        case "promote" if stage.phase == "promotable":
            old = f"revision {stage.fallback} is kept for a while, then removed"
            return f"{what} will go live; {old}"
        case "promote":
            return f"{what} will continue {_next(stage)} without health proofs"
        case "abort":
            back = f"will roll back to revision {stage.fallback}"
            return f"{what} will be aborted: {_format_updated(stage)} {back}"


def describe_result(stage: RolloutView, action: RolloutAction, *, is_unproved: bool = False) -> str:
    """Describe the effect of the command, once the hub has accepted it."""
    what = f"{stage.name}: revision {stage.version}"
    match action:
        case "pause":
            return f"{what} paused; continue with `edgectl rollout resume {stage.name}`"
        case "resume" if is_unproved:
            return f"{what} continues {_next(stage)}"
        case "resume":
            return f"{what} resumed"
        case "promote" if stage.stranded:
            return f"{what} released to {format_stranded(stage)}"
        case "promote":
            return f"{what} continues {_next(stage)}"
        case "abort":
            watch = f"follow it with `edgectl rollout watch {stage.name}`"
            return f"{what} rolls back to revision {stage.fallback}; {watch}"


def wave_to_open(
    stage: RolloutView, action: RolloutAction, before: Control | None, *, is_unproved: bool = False
) -> int:
    """Return the last wave, counted from 0, that the command opens without proofs.

    A promote opens the next wave, or only the already open ones if devices are
    stranded. A resume without enough proofs does the same. Other commands repeat the
    value of ``before``, because each command replaces the previous one on the devices.
    """
    is_for_revision = before is not None and before.target == stage.version
    carried = before.wave if before is not None and is_for_revision else 0
    if action == "resume" and is_unproved:
        return max(carried, _next_wave(stage) - 1)
    if action != "promote":
        return carried
    stays_in_wave = bool(stage.stranded and stage.wave)
    return max(carried, (stage.wave if stays_in_wave else _next_wave(stage)) - 1)


def format_stranded(stage: RolloutView) -> str:
    """List a few of the devices for which no health proofs are available."""
    return join_some(stage.stranded)


def _is_rescue(stage: RolloutView, action: RolloutAction) -> bool:
    """Return whether the command unblocks devices that lack health proofs."""
    is_back = stage.phase in {"going-back", "failed"}
    return bool(stage.stranded) and action == ("abort" if is_back else "promote")


def _problem(stage: RolloutView, action: RolloutAction, newest: int) -> tuple[str, str]:
    """Return what prevents the command and what to do about it, or empty strings."""
    if stage.version < newest:
        return "the hub has not started it yet", "try again in a moment"
    if stage.version > newest:
        problem = f"the hub reports revision {stage.version} but does not serve it"
        return problem, "run `edgectl doctor`"
    if stage.phase == "idle":
        advice = "that needs a [rollout] table and an earlier revision"
        return "no rollout is in progress", advice
    if not stage.fallback:
        problem = "it has no rollback target, so it was deployed everywhere at once"
        return problem, "`edgectl deploy` another revision"
    if stage.phase in FINISHED_REASONS and not _is_rescue(stage, action):
        return FINISHED_REASONS[stage.phase], FINISHED_ADVICE[stage.phase]
    return _wrong_phase(stage, action)


def _wrong_phase(stage: RolloutView, action: RolloutAction) -> tuple[str, str]:
    """Return why the command does not fit the phase of a running rollout."""
    watch = "`edgectl rollout watch {name}` shows its progress"
    if _is_rescue(stage, action):
        return "", ""
    if action in {"resume", "promote"} and failed_everywhere(stage):
        advice = "`edgectl rollout abort {name}`, or `edgectl deploy` a fixed revision"
        return "it failed everywhere", advice
    if action == "pause" and stage.phase == "paused":
        return "it is paused", "`edgectl rollout resume {name}` continues it"
    if action == "resume" and stage.phase != "paused":
        return "it is not paused", watch
    if action == "promote" and stage.phase != "promotable":
        return _too_early_to_promote(stage, watch)
    return "", ""


def _too_early_to_promote(stage: RolloutView, watch: str) -> tuple[str, str]:
    """Return why a promote would neither open a wave nor switch revisions."""
    if stage.phase == "waiting":
        return "its window is closed", "devices start when it opens; " + watch
    if strategies.get_strategy(stage.strategy).has_two_sets:
        if stage.phase == "paused":
            return "it is paused", "`edgectl rollout resume {name}` continues it"
        return "the new replicas are not healthy yet", watch
    return ("its last wave is open", watch) if stage.wave >= stage.waves else ("", "")


def _failed_while_paused(stage: RolloutView) -> tuple[str, str]:
    """Return the error for resuming a rollout that failed while it was paused."""
    problem = f"{_why_no_proofs(stage)} while paused, and too few can verify it"
    advice = (
        "`edgectl rollout promote {name}` continues anyway, "
        "`edgectl rollout abort {name}` rolls it back"
    )
    return problem, advice


def _why_no_proofs(stage: RolloutView) -> str:
    """Return why no device can produce a health proof for the revision."""
    nodes = sorted({each.node for each in failed_replicas(stage)})
    if not nodes:
        return f"no device of wave {stage.wave} can verify it"
    return f"it failed on {join_some(nodes)}"


def _next_wave(stage: RolloutView) -> int:
    """Return the next wave that has devices, counted from 1."""
    ahead = (each.wave for each in stage.units if each.wave > stage.wave)
    return min(ahead, default=stage.wave + 1)


def _next(stage: RolloutView) -> str:
    if stage.phase == "promotable":
        return "to the switchover"
    return f"to wave {_next_wave(stage)} of {stage.waves}"


def _format_updated(stage: RolloutView) -> str:
    """Describe how many replicas run the new revision or are about to."""
    count = sum(stage.version in {unit.version, unit.wanted} for unit in stage.units)
    return f"{count} of {len(stage.units)} replicas have it and"
