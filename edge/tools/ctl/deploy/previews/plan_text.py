"""Formats a deploy plan and its diff as text and as JSON."""

from collections.abc import Iterable, Iterator
from typing import Any

from edge.names import replica_of
from edge.status.revision_diff import FieldDiff, SectionDiff
from edge.tools.ctl.deploy.previews import by_site, network_policy, switch_plan
from edge.tools.ctl.deploy.previews.plan import DeployPlan, ReplicaChange, SiteDownload
from edge.tools.ctl.failover import prediction
from edge.util import units
from edge.util.text_utils import pluralise
lazy from edge.tools.ctl.output.tables import pick_fields

CHANGE_SYMBOLS = {"new": "+", "moved": ">", "changed": "~", "unchanged": "=", "removed": "-"}
DIFF_SECTION_SYMBOLS = {"added": "+", "removed": "-", "changed": "~"}
REPLICA_CHANGE_JSON_FIELDS = ("slot", "workload", "kind", "node", "before", "wave", "order", "pull")
NETWORK_POLICY_JSON_FIELDS = ("caller", "service", "ports", "kind")
SITE_DOWNLOAD_JSON_FIELDS = ("site", "devices", "bytes", "is_upper_bound")
SWITCH_JSON_FIELDS = ("site", "stops", "starts", "is_joint", "offline", "outdated")
PLAN_JSON_FIELDS = (
    *("name", "version", "is_new_version", "unplaced", "hopeless", "weakenings", "notes"),
    *("warnings", "secrets", "prospects", "voters", "course", "losses", "pulls", "shortages"),
)


def format_plan(plan: DeployPlan, *, is_compact: bool = False) -> str:
    """Format the deploy preview as text: its changes, problems, notes and warnings."""
    plan = by_site.summarise(plan)
    diff = _compact_parts(plan.parts) if is_compact or plan.overview.lines else _parts(plan.parts)
    lines = [_title(plan), *diff, *map(_change, plan.changes)]
    lines += [f"  {each}" for each in plan.overview.lines]
    lines += [f"  value: {each}" for each in plan.values]
    lines += [f"  ! {each}" for each in (*plan.unplaced, *plan.brief_secrets)]
    lines += [f"  rollout: {each}" for each in plan.course]
    lines += [f"  {each}" for each in switch_plan.describe_switches(plan.switches)]
    lines += [f"  downtime: {each}" for each in plan.losses]
    lines += [f"  download: {each}" for each in plan.pulls]
    lines += [f"  download: {_site_download(each)}" for each in plan.site_downloads]
    lines += [f"  warning: {each}" for each in plan.shortages]
    lines += [f"  {each}" for each in network_policy.format_connections(plan.calls, plan.name)]
    lines += [f"  warning: {each}" for each in plan.weakenings]
    lines += [f"  note: {each}" for each in (*plan.notes, *plan.call_notes)]
    lines += [f"  warning: {each}" for each in plan.warnings]
    lines += [f"  {each}" for each in format_failover(plan)]
    return "\n".join(lines)


def plan_to_json(plan: DeployPlan) -> dict[str, Any]:
    changes = [pick_fields(each, REPLICA_CHANGE_JSON_FIELDS) for each in plan.changes]
    result = pick_fields(plan, PLAN_JSON_FIELDS)
    result["notes"] = (*plan.notes, *plan.call_notes, *(f"value: {e}" for e in plan.values))
    result["prospects"] = tuple("; ".join(each.lines) for each in plan.prospects)
    result["calls"] = [pick_fields(each, NETWORK_POLICY_JSON_FIELDS) for each in plan.calls]
    sites = [pick_fields(each, SITE_DOWNLOAD_JSON_FIELDS) for each in plan.site_downloads]
    return {
        **result,
        "site_downloads": sites,
        "switches": [pick_fields(each, SWITCH_JSON_FIELDS) for each in plan.switches],
        "changes": changes,
        "parts": diff_to_json(plan)["parts"],
    }


def format_diff(plan: DeployPlan) -> str:
    """Format the fields in which the manifest differs from the current revision."""
    return "\n".join((_title(plan), *_parts(plan.parts)))


def diff_to_json(plan: DeployPlan) -> dict[str, Any]:
    parts = [pick_fields(each, ("name", "kind", "fields")) for each in plan.parts]
    return {**pick_fields(plan, ("name", "version", "is_new_version")), "parts": parts}


def _title(plan: DeployPlan) -> str:
    version = "new revision" if plan.is_new_version else "unchanged, revision"
    return f"{plan.name}: {version} {plan.version}"


def _parts(parts: Iterable[SectionDiff]) -> Iterator[str]:
    for part in parts:
        yield f"  {DIFF_SECTION_SYMBOLS[part.kind]} {part.name}"
        yield from (f"      {_field(each)}" for each in part.fields)


def _compact_parts(parts: Iterable[SectionDiff]) -> Iterator[str]:
    """Yield the diff with a single change on its section's line, and only the first few values."""
    for part in parts:
        title = f"  {DIFF_SECTION_SYMBOLS[part.kind]} {part.name}"
        values = [_field(each) for each in part.fields if each.path.startswith("values.")]
        fields = [_field(each) for each in part.fields if not each.path.startswith("values.")]
        fields += by_site.truncate_lines(values)
        if len(fields) == 1:
            yield f"{title}: {fields[0].removeprefix('~ ')}"
        else:
            yield from (title, *(f"      {each}" for each in fields))


def _field(field: FieldDiff) -> str:
    if not field.before:
        return f"+ {field.path}: {field.after}"
    if not field.after:
        return f"- {field.path}: {field.before}"
    return f"~ {field.path}: {field.before} → {field.after}"


def _change(change: ReplicaChange) -> str:
    symbol = CHANGE_SYMBOLS[change.kind]
    where = _location(change.before, change.node)
    line = f"  {symbol} {change.kind:9} {replica_of(change.slot):20} {where}"
    how = ", ".join(_details(change))
    return f"{line}  {how}" if how else line


def _details(change: ReplicaChange) -> Iterator[str]:
    """Yield the wave, update order and download size of a change, where known."""
    if change.wave:
        yield f"wave {change.wave}"
    if change.order:
        yield change.order
    if change.pull:
        yield f"downloads at most {units.format_mib(change.pull)}"


def _site_download(download: SiteDownload) -> str:
    size = "an unknown amount"
    if download.bytes is not None:
        bound = "at most" if download.is_upper_bound else "about"
        size = f"{bound} {units.format_size(download.bytes)}"
    return (
        f"site {download.site}: {size} for {pluralise(download.devices, 'device')}, over its uplink"
    )


def _location(before: str, node: str) -> str:
    if before and node and before != node:
        return f"{before} → {node}"
    return f"on {node or before}"


def format_failover(plan: DeployPlan) -> list[str]:
    """Return the deploy preview's lines about failover and new quorum members (voters)."""
    return [
        *(f"voters: {each}" for each in plan.voters),
        *prediction.merge_texts(plan.prospects),
        *(f"warning: {each}" for each in prediction.merge_warnings(plan.prospects)),
    ]
