"""Formats a short deploy preview, with only the changes, the new notes and the warnings.

The only warning that is left out is the known risk of a network split between two devices.
"""

from collections import Counter
from collections.abc import Iterable

from msgspec.structs import replace

from edge.status.revision_diff import SectionDiff
from edge.tools.ctl.deploy.previews import by_site, network_policy, plan_text, switch_plan
from edge.tools.ctl.deploy.previews.plan import DeployPlan
from edge.tools.ctl.failover import prediction
from edge.util.text_utils import join_truncated, names_by_reason, pluralise


def format_changes(plan: DeployPlan, *, lists_replicas: bool = False) -> str:
    """Return a plan's short preview; ``lists_replicas`` also lists the unchanged replicas."""
    brief = _without_known_notes(plan)
    if not lists_replicas:
        changes = (each for each in plan.changes if each.kind != "unchanged" or each.wave)
        brief = replace(brief, changes=tuple(changes))
    text = plan_text.format_plan(brief)
    return (
        text
        if brief == plan
        else f"{text}\n  (`edgectl plan -o wide` also shows what stays the same)"
    )


def format_update(plan: DeployPlan) -> str:
    """Return the preview of an update for a confirmation, without what stays the same."""
    counts = Counter(each.kind for each in plan.changes)
    totals = ", ".join(f"{pluralise(counts[kind], 'replica')} {kind}" for kind in sorted(counts))
    brief = replace(
        _without_known_notes(plan),
        changes=tuple(e for e in plan.changes if e.kind not in {"changed", "unchanged"}),
        course=("; ".join((totals or "no replicas", *plan.course[:1])),),
        pulls=by_site.total_download(plan.site_downloads) or plan.pulls,
        site_downloads=(),
    )
    return plan_text.format_plan(brief, is_compact=True)


def format_notes(plan: DeployPlan) -> list[str]:
    """Return the lines of a deploy that asks nothing. They have no values, as CI stores them."""
    plan = replace(plan, unplaced=plan.unplaced_summary)
    plan = by_site.summarise(_without_known_notes(plan))
    changes = summarise_changes(plan.parts)
    return [
        *([f"{plan.name}: {changes}"] if changes and plan.is_new_version else ()),
        *switch_plan.describe_switches(plan.switches),
        *(f"warning: {each}" for each in plan.unplaced),
        *(plan_text.format_failover(plan) if plan.is_new_version else ()),
        *network_policy.format_connections(plan.calls, plan.name),
        *(f"note: {each}" for each in plan.call_notes),
        *(f"warning: {each}" for each in (*plan.warnings, *plan.weakenings)),
    ]


def summarise_changes(parts: Iterable[SectionDiff]) -> str:
    sections = names_by_reason((each.name, _describe_change(each)) for each in parts)
    return "; ".join(f"{change} {join_truncated(names)}" for change, names in sections.items())


def _describe_change(section: SectionDiff) -> str:
    if section.kind != "changed":
        return "adds" if section.kind == "added" else "removes"
    keys = dict.fromkeys(each.path.partition(".")[0] for each in section.fields)
    return f"changes {join_truncated(keys)} of" if keys else "changes"


def _without_known_notes(plan: DeployPlan) -> DeployPlan:
    known = plan.known_notes
    old = [each for each in plan.prospects if each.text in known and not each.is_split_warning]
    warnings = (each for each in plan.warnings if each not in known)
    return replace(
        plan,
        notes=tuple(each for each in plan.notes if each not in known),
        calls=tuple(each for each in plan.calls if each.kind != "unchanged"),
        call_notes=tuple(each for each in plan.call_notes if each not in known),
        prospects=tuple(each for each in plan.prospects if each.text not in known),
        weakenings=_merge_known_weakenings(plan),
        warnings=(*warnings, *by_site.truncate_lines(sorted(prediction.merge_warnings(old)))),
    )


def _merge_known_weakenings(plan: DeployPlan) -> tuple[str, ...]:
    """Return a plan's security warnings, shortened for the brief preview.

    Warnings that already applied to the running revision are merged into one line for each
    workload. New ones are left as they are.
    """
    old = (each.partition(": ") for each in plan.weakenings if each in plan.known_notes)
    by_workload = names_by_reason((text, names) for names, _, text in old)
    merged = (f"{names} (as before): {'; '.join(texts)}" for names, texts in by_workload.items())
    return (*merged, *(each for each in plan.weakenings if each not in plan.known_notes))
