"""Summarises the deploy preview for many sites, or narrows it to one site."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from edge.documents import Deployment, Voters
from edge.model import Workload
from edge.names import NodeName, replica_of, site_and_number
from edge.placement import slot_kinds
from edge.placement.assignment import Unplaced
from edge.rollout import waves
from edge.runs import dependencies
from edge.status.rollout_status import MAX_SITES_IN_DETAIL
from edge.tools.ctl.deploy.previews import value_plan
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import (
    DeployPlan,
    ReplicaChange,
    SiteDownload,
    SiteOverview,
)
from edge.tools.ctl.failover.prediction import Prediction
from edge.util import units
from edge.util.text_utils import join_truncated, names_by_reason, pluralise

MAX_SIMILAR_LINES = 3


def add_site_overview(
    plan: DeployPlan, inputs: ImpactInput, unplaced: Sequence[Unplaced], voters: Sequence[Voters]
) -> DeployPlan:
    """Return the preview with the data that `summarise` and `only_site` need."""
    site_of = {str(each.name): str(each.site) for each in inputs.nodes.values()}
    line_sites = {
        text: site_and_number(each.slot)[0] or site_of.get(each.slot.partition("@")[2], "")
        for text, each in zip(plan.unplaced, unplaced, strict=False)
    }
    line_sites.update(zip(plan.voters, (e.site for e in voters), strict=True))
    placed = {site_of.get(each.node, "") for each in plan.changes}
    sites = placed.union(line_sites.values()) - {""}
    affected = sites.union(site_of.get(each.before, "") for each in plan.changes) - {""}
    overview = SiteOverview(line_sites=line_sites)
    if len(affected) > MAX_SITES_IN_DETAIL:
        stack = _describe_workloads(inputs.after, plan.changes)
        changes = "; ".join(_count_changes(plan.changes, site_of)) or "none"
        lines = (
            f"{pluralise(len(sites), 'site')}: {stack}",
            f"replicas: {changes} (`edgectl plan --site NAME` lists them)",
        )
        overview = replace(overview, lines=lines, waves=_describe_waves(inputs.after, sites))
    return replace(plan, overview=overview)


def summarise(plan: DeployPlan) -> DeployPlan:
    """Return a preview whose length does not grow with the sites, if there are many."""
    overview = plan.overview
    if not overview.lines:
        return plan
    new_quorums = f"{pluralise(len(plan.voters), 'site')} get a failover quorum"
    return replace(
        plan,
        changes=(),
        unplaced=truncate_lines(plan.unplaced_summary),
        secrets=plan.brief_secrets,
        approvals=(),
        course=(*plan.course[:1], overview.waves) if overview.waves else plan.course,
        pulls=total_download(plan.site_downloads) or plan.pulls,
        site_downloads=(),
        calls=tuple(each for each in plan.calls if each.kind != "unchanged"),
        voters=(new_quorums,) if plan.voters[1:] else plan.voters,
        prospects=tuple(_merge_predictions(plan.prospects)),
    )


def only_site(plan: DeployPlan, inputs: ImpactInput, site: str) -> DeployPlan:
    """Return the preview without the details of other sites, and with this site's values."""
    devices = {name for name, each in inputs.nodes.items() if each.site == site}
    changes = tuple(e for e in plan.changes if e.node in devices or e.before in devices)
    replicas = [(e.workload, inputs.nodes[NodeName(e.node)]) for e in changes if e.node in devices]

    def own(lines: Iterable[str]) -> tuple[str, ...]:
        return tuple(e for e in lines if plan.overview.line_sites.get(e, "") in {"", site})

    return replace(
        plan,
        overview=SiteOverview(),
        changes=changes,
        values=value_plan.describe_values(inputs.after, replicas),
        unplaced=own(plan.unplaced),
        voters=own(plan.voters),
        pulls=(),
        switches=tuple(each for each in plan.switches if each.site == site),
        site_downloads=tuple(each for each in plan.site_downloads if each.site == site),
        prospects=tuple(each for each in plan.prospects if each.site in {"", site}),
    )


def truncate_lines(lines: Sequence[str]) -> tuple[str, ...]:
    """Return the first lines, and the number of the others."""
    more = len(lines) - MAX_SIMILAR_LINES
    if more <= 1:
        return tuple(lines)
    return (*lines[:MAX_SIMILAR_LINES], f"and {more} more (`edgectl plan -o json` lists all)")


def _describe_workloads(deployment: Deployment, changes: Iterable[ReplicaChange]) -> str:
    """Return the workloads in start order: ``db → web (2) → till (96 devices)``."""
    workloads = deployment.workloads_by_name
    counts = Counter(each.workload for each in changes if each.node)
    depths: dict[str, int] = {}
    for name in sorted(workloads, key=lambda e: dependencies.count_dependencies(workloads, e)):
        needs = dependencies.direct_dependencies(workloads[name])
        depths[name] = 1 + max((depths.get(each.workload, 0) for each in needs), default=0)
    stages = ([e for e in depths if depths[e] == depth] for depth in sorted(set(depths.values())))
    return " → ".join(", ".join(_label(workloads[e], counts[e]) for e in stage) for stage in stages)


def _label(workload: Workload, placed: int) -> str:
    if slot_kinds.is_per_device(workload):
        return f"{workload.name} ({pluralise(placed, 'device')})"
    if not workload.every:
        return f"{workload.name} ({placed} in the fleet)"
    return f"{workload.name} ({workload.replicas})" if workload.replicas > 1 else workload.name


def _count_changes(changes: Sequence[ReplicaChange], site_of: dict[str, str]) -> Iterator[str]:
    for kind in ("removed", "moved", "new", "changed", "unchanged"):
        matching = [each for each in changes if each.kind == kind]
        if not matching:
            continue
        where = ""
        if kind in {"removed", "moved"}:
            where = f" ({join_truncated(replica_of(each.slot) for each in matching)})"
        elif kind != "unchanged":
            where = f" at {_name_or_count(sorted({site_of.get(e.node, '') for e in matching}))}"
        yield f"{len(matching)} {kind}{where}"


def _describe_waves(deployment: Deployment, sites: Iterable[str]) -> str:
    rollout = deployment.rollout
    if rollout is None or rollout.waves_by != "site" or not deployment.fallback:
        return ""
    find = waves.finder(deployment.name, rollout)
    ordered = sorted((find("", site), site) for site in sites)
    members = names_by_reason((site, f"wave {wave + 1}") for wave, site in ordered)
    return "; ".join(f"{wave}: {_name_or_count(names)}" for wave, names in members.items())


def _name_or_count(sites: Sequence[str]) -> str:
    return sites[0] if len(sites) == 1 else pluralise(len(sites), "site")


def total_download(downloads: Sequence[SiteDownload]) -> tuple[str, ...]:
    sizes = [each.bytes for each in downloads if each.bytes is not None]
    parts = []
    if sizes:
        total = f"{units.format_size(sum(sizes))} at {pluralise(len(sizes), 'site')}"
        parts.append(f"{total}, up to {units.format_size(max(sizes))} over each uplink")
    if unknown := len(downloads) - len(sizes):
        parts.append(f"an unknown amount at {pluralise(unknown, 'site')}")
    return ("; ".join(parts),) if parts else ()


def _merge_predictions(predictions: Sequence[Prediction]) -> Iterator[Prediction]:
    """Yield a line for each outcome, with its workloads and sites."""
    groups: dict[tuple[str, str], list[str]] = {}
    for prediction in (each for each in predictions if each.site):
        groups.setdefault((prediction.workload, prediction.risk), []).append(prediction.site)
    texts = []
    for (workload, risk), sites in groups.items():
        normal = f"fails over within its site, at {_name_or_count(sites)}"
        texts.append((workload, f"{risk} at {join_truncated(sites)}" if risk else normal))
    for text, names in names_by_reason(texts).items():
        yield Prediction(f"{', '.join(names)}: {text}")
    yield from (each for each in predictions if not each.site)
