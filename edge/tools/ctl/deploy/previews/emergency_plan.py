"""Adjusts a deploy preview for ``--now``."""

from msgspec.structs import replace

from edge.rollout.shapes import WHOLE, Wave
from edge.tools.ctl.deploy.previews import impact, switch_plan
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy


def adjust_plan(draft: PreparedDeploy, *, is_undo: bool = False) -> PreparedDeploy:
    """Return a prepared revision whose preview shows what happens with ``--now``.

    The preview has no update window, and for an undo a single wave. The revision is unchanged.
    """
    draft = replace(draft, plan=switch_plan.skip_gates(draft.plan))
    if (rollout := draft.deployment.rollout) is None:
        return draft
    waves = (Wave(share=WHOLE),) if is_undo else rollout.waves
    after = replace(draft.deployment, rollout=replace(rollout, waves=waves, window=None))
    freed = impact.add_rollout_impact(draft.plan, replace(draft.impact_input, after=after))
    ignored = "waves, windows" if is_undo else "windows"
    plan = replace(
        draft.plan,
        changes=freed.changes,
        course=freed.course,
        losses=freed.losses,
        overview=replace(draft.plan.overview, waves="") if is_undo else draft.plan.overview,
        call_notes=(*draft.plan.call_notes, f"--now ignores {ignored} and busy replicas"),
    )
    return replace(draft, plan=plan)
