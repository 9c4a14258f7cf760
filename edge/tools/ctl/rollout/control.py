"""Validates and describes rollout commands: pause, resume, promote and abort.

A command is signed only if it would change something. It applies to the newest revision that this
machine verified; the hub's rollout state is used only for prompts and messages.
A wave starts once enough devices of earlier waves confirm that the revision is healthy. A resume
skips the failed devices. If too few remain to confirm, the resume also starts the next wave, as a
promote does. If an operator had paused before the failure, an explicit promote is required instead,
because the operator may not have seen the failure.
"""

from collections.abc import Mapping
from typing import Literal

from edge.documents import Control, Deployment
from edge.rollout import strategies
from edge.status.rollout_status import (
    count_updated,
    describe_delays,
    is_paused_by_operator,
    lacks_rule_reports,
    replicas_awaiting_readings,
)
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.rollout.outcome import failed_on_all_devices, failed_replicas
from edge.trust import evidence
from edge.trust.evidence import Seen
from edge.util.text_utils import join_truncated

RolloutAction = Literal["pause", "resume", "promote", "abort"]
ROLLOUT_WATCH_HINT = "`edgectl rollout watch {name}` shows its progress"
FINISHED_PHASES: Mapping[str, tuple[str, str]] = {
    "done": ("its rollout is done", "to roll it back, run `edgectl rollout undo {name}`"),
    "failed": ("its rollout failed and was rolled back", "fix the manifest and deploy again"),
    "aborted": ("its rollout was aborted", "fix the manifest and deploy again"),
    "going-back": ("it is already rolling back", ROLLOUT_WATCH_HINT),
}
"""Final rollout phase → (why pause, resume, promote and abort are rejected, what to do instead)."""


def rollout_action_rejection(
    rollout: RolloutView,
    action: RolloutAction,
    newest: int,
    *,
    is_kept: bool = False,
    is_unproved: bool = False,
) -> str:
    """Return why a pause, resume, promote or abort would have no effect; "" if it has one.

    ``newest`` is the latest signed revision. ``is_kept`` is the result of `keeps_old_replicas`, and
    ``is_unproved`` that of `too_few_healthy_devices`.
    """
    problem, advice = _problem(rollout, action, newest)
    if not problem and action == "resume" and is_unproved and is_paused_by_operator(rollout):
        problem, advice = _failed_while_paused(rollout)
    is_switch_back = action == "abort" and rollout.phase == "done" and is_kept
    if not problem or (is_switch_back and rollout.version == newest):
        return ""
    subject = f"cannot {action} revision {newest} of {rollout.name}"
    return f"{subject}: {problem}; {advice.format(name=rollout.name)}"


def keeps_old_replicas(rollout: RolloutView, newest: Deployment, now: float) -> bool:
    """Return whether a blue-green rollout has switched over but still runs the old replicas.

    This relies on the switchover time that the hub reports. If that is wrong, an abort restarts the
    old replicas.
    """
    settings = newest.rollout
    if settings is None or rollout.phase != "done":
        return False
    has_two_sets = strategies.get_strategy(settings.strategy).has_two_sets
    return has_two_sets and now < (rollout.since or 0.0) + settings.keep_for


def too_few_healthy_devices(rollout: RolloutView, newest: Deployment) -> bool:
    """Return whether a paused rollout has too few healthy devices left to start its next wave.

    Offline devices count as usable only if no replica has failed.
    """
    is_last = rollout.wave >= rollout.waves
    if newest.rollout is None or rollout.phase != "paused" or is_last:
        return False
    failed = {each.node for each in failed_replicas(rollout)}
    if not failed and is_paused_by_operator(rollout):
        return False
    usable = (e.node for e in rollout.units if e.proved or e.online or not failed)
    hosts = (e for e in rollout.units if e.node not in failed and (e.proved or e.online))
    if failed and lacks_rule_reports(newest, rollout.wave, hosts):
        return True
    remaining = [Seen(node=node, proved=True) for node in sorted({*usable} - failed)]
    return not evidence.is_enough(newest.name, newest.rollout, rollout.wave, remaining)


def describe_planned_action(  # noqa: PLR0911 - one for each case
    rollout: RolloutView, action: RolloutAction, *, is_unproved: bool = False
) -> str:
    """Describe what a pause, resume, promote or abort will do, for the confirmation prompt."""
    subject = f"{rollout.name}: revision {rollout.version}"
    match action:
        case "pause":
            return f"{subject} will reach no more devices until it is resumed"
        case "resume":
            reason = _why_no_proofs(rollout)
            forced = f"{_next(rollout)} without waiting for health checks: {reason}"
            same = f"with wave {rollout.wave} of {rollout.waves}"
            return f"{subject} will continue {forced if is_unproved else same}"
        case "promote" if rollout.stranded:
            devices = join_truncated(rollout.stranded)
            return f"{subject} will reach {devices} without waiting for health checks"
        case "promote" if _only_ends_wait(rollout):
            return f"{subject} will {_format_end_of_wait(rollout)}"
        case "promote" if rollout.phase == "promotable":
            old = f"revision {rollout.fallback} is kept for a while, then removed"
            return f"{subject} will go live; {old}"
        case "promote":
            return f"{subject} will continue {_next(rollout)} without waiting for health checks"
        case "abort":
            back = f"will roll back to revision {rollout.fallback}"
            return f"{subject} will be aborted: {_format_updated(rollout)} {back}"


def describe_action_result(
    rollout: RolloutView, action: RolloutAction, *, is_unproved: bool = False
) -> str:
    """Describe the effect of a pause, resume, promote or abort that the hub has accepted."""
    subject = f"{rollout.name}: revision {rollout.version}"
    match action:
        case "pause":
            return f"{subject} paused; continue with `edgectl rollout resume {rollout.name}`"
        case "resume" if not is_unproved:
            return f"{subject} resumed"
        case "promote" if rollout.stranded:
            return f"{subject} released to the blocked devices {join_truncated(rollout.stranded)}"
        case "promote" if _only_ends_wait(rollout):
            return f"{subject} will now {_format_end_of_wait(rollout)}"
        case "resume" | "promote":
            return f"{subject} continues {_next(rollout)}"
        case "abort":
            watch = f"follow it with `edgectl rollout watch {rollout.name}`"
            return f"{subject} rolls back to revision {rollout.fallback}; {watch}"


def last_wave_to_force_start(
    rollout: RolloutView,
    action: RolloutAction,
    before: Control | None,
    *,
    is_unproved: bool = False,
) -> int:
    """Return the index (from 0) of the last wave that a new rollout command forces to start.

    A forced wave does not wait for the health checks of earlier waves.

    - A promote forces the next wave. If some devices are blocked, it forces only the current one.
    - A resume forces the next wave if too few devices are healthy to start it (``is_unproved``).
    - Any other command repeats the index of the previous command, ``before``, which it replaces.

    Waves before the index also stop waiting for the metric readings that ``fail_on`` needs. To end
    that wait in the last wave, a promote returns the last index plus one.
    """
    carried = before.wave if before is not None and before.target == rollout.version else 0
    if action == "resume" and is_unproved:
        return max(carried, _next_wave(rollout) - 1)
    if action != "promote":
        return carried
    if _only_ends_wait(rollout):
        return rollout.waves
    stays_in_wave = bool(rollout.stranded and rollout.wave)
    return max(carried, (rollout.wave if stays_in_wave else _next_wave(rollout)) - 1)


def _only_ends_wait(rollout: RolloutView) -> bool:
    """Return whether a rollout is in its last wave, and waits for readings for ``fail_on`` rules.

    A promote then starts no wave, and only ends that wait.
    """
    return rollout.wave >= rollout.waves and bool(replicas_awaiting_readings(rollout))


def _format_end_of_wait(rollout: RolloutView) -> str:
    is_switch = strategies.get_strategy(rollout.strategy).has_two_sets
    return f"{'go live' if is_switch else 'finish'} without waiting for readings"


def _is_rescue(rollout: RolloutView, action: RolloutAction) -> bool:
    """Return whether a promote or abort would unblock a rollout, and so is allowed in any phase.

    A promote frees devices that wait for earlier waves to report healthy, or ends the last wave's
    wait for ``fail_on`` readings. During or after a rollback, an abort frees the waiting devices.
    """
    if action == "promote" and _only_ends_wait(rollout):
        return True
    is_back = rollout.phase in {"going-back", "failed"}
    return bool(rollout.stranded) and action == ("abort" if is_back else "promote")


def _problem(rollout: RolloutView, action: RolloutAction, newest: int) -> tuple[str, str]:
    """Return (problem, advice) if a rollout command cannot apply now, else ("", "")."""
    if rollout.version < newest:
        return "the hub has not started the rollout yet", "try again in a moment"
    if rollout.version > newest:
        problem = f"the hub reports revision {rollout.version} but does not provide its signed copy"
        return problem, "run `edgectl doctor`"
    if rollout.phase == "idle":
        return "no rollout is in progress", "rollouts need [rollout] and an earlier revision"
    if not rollout.fallback:
        problem = "the revision has no rollback target, so it was deployed everywhere at once"
        return problem, "deploy another revision instead"
    if rollout.phase in FINISHED_PHASES and not _is_rescue(rollout, action):
        problem, advice = FINISHED_PHASES[rollout.phase]
        if rollout.phase == "done" and rollout.switches:
            sites = join_truncated(each.site for each in rollout.switches)
            problem = f"only the layout switch of site {sites} is left"
        return problem, advice
    return _wrong_phase(rollout, action)


def _wrong_phase(rollout: RolloutView, action: RolloutAction) -> tuple[str, str]:
    """Return (problem, advice) if a command is invalid in the rollout's phase, else ("", "")."""
    if _is_rescue(rollout, action):
        return "", ""
    if action in {"resume", "promote"} and failed_on_all_devices(rollout):
        advice = "run `edgectl rollout abort {name}`, or deploy a fixed revision"
        return "it failed everywhere", advice
    if action == "pause" and rollout.phase == "paused":
        return "it is paused", "`edgectl rollout resume {name}` continues it"
    if action == "resume" and rollout.phase != "paused":
        return "it is not paused", ROLLOUT_WATCH_HINT
    if action == "promote" and rollout.phase != "promotable":
        return _too_early_to_promote(rollout)
    return "", ""


def _too_early_to_promote(rollout: RolloutView) -> tuple[str, str]:
    """Return (problem, advice) if `rollout promote` has nothing to do yet, else ("", "")."""
    if rollout.phase == "waiting":
        cause = describe_delays(each.waits_for for each in rollout.units)
        return f"it is waiting for {cause}", "`edgectl deploy --now` ends the wait"
    if strategies.get_strategy(rollout.strategy).has_two_sets:
        if rollout.phase == "paused":
            return "it is paused", "`edgectl rollout resume {name}` continues it"
        return "the new replicas are not healthy yet", ROLLOUT_WATCH_HINT
    is_last = rollout.wave >= rollout.waves
    return ("its last wave has already started", ROLLOUT_WATCH_HINT) if is_last else ("", "")


def _failed_while_paused(rollout: RolloutView) -> tuple[str, str]:
    """Return the error for resuming a rollout that failed while it was paused."""
    problem = f"{_why_no_proofs(rollout)} while paused, and too few devices can confirm its health"
    promote = "`edgectl rollout promote {name}` continues anyway"
    return problem, promote + ", `edgectl rollout abort {name}` rolls it back"


def _why_no_proofs(rollout: RolloutView) -> str:
    """Return why no device can confirm that the new revision passed its health checks."""
    nodes = sorted({each.node for each in failed_replicas(rollout)})
    if not nodes:
        return f"no device of wave {rollout.wave} can confirm that the revision is healthy"
    return f"it failed on {join_truncated(nodes)}"


def _next_wave(rollout: RolloutView) -> int:
    """Return the next wave that has devices, counted from 1."""
    ahead = (each.wave for each in rollout.units if each.wave > rollout.wave)
    return min(ahead, default=rollout.wave + 1)


def _next(rollout: RolloutView) -> str:
    if rollout.phase == "promotable":
        return "to the switchover"
    return f"to wave {_next_wave(rollout)} of {rollout.waves}"


def _format_updated(rollout: RolloutView) -> str:
    """Format how many replicas run the new revision or are about to, as "2 of 3 replicas"."""
    return f"{count_updated(rollout)} of {len(rollout.units)} replicas"
