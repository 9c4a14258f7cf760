"""Summarises which revisions are running: at one site, and by number of sites in the fleet."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.status.running_revisions import RunningRevision, find_running
from edge.util.text_utils import join_truncated
from hub.dashboard.model.snapshot import DashboardSnapshot


class SiteRevision(Struct, frozen=True, kw_only=True):
    """A revision of a deployment that runs at one site."""

    deployment: str
    number: int
    tags: str
    """The workloads that run it, each with its tags."""
    note: str


class FleetRevision(Struct, frozen=True, kw_only=True):
    """The number of sites whose oldest running revision of a deployment is ``oldest``."""

    oldest: SiteRevision
    newest: int
    """The highest revision at those sites, which differs until all workloads have been updated."""
    sites: int


def list_site_revisions(snapshot: DashboardSnapshot, site: str) -> list[SiteRevision]:
    """Return the revisions that run at a site, by deployment and oldest first."""
    rows = (each.row for each in snapshot.replicas.values() if each.row.site == site)
    return list(_group_by_revision(snapshot, rows))


def count_fleet_revisions(snapshot: DashboardSnapshot) -> dict[str, list[FleetRevision]]:
    """Return each deployment's running revisions, most common first."""
    counts = Counter[tuple[str, int, int]]()
    examples = {}
    for rows, *others in _group_alike_sites(snapshot):
        if revisions := list(_group_by_revision(snapshot, rows)):
            oldest = revisions[0]
            key = (oldest.deployment, oldest.number, revisions[-1].number)
            counts[key] += 1 + len(others)
            examples[key] = oldest
    lines = defaultdict(list)
    for key, sites in counts.most_common():
        name, _, newest = key
        lines[name].append(FleetRevision(oldest=examples[key], newest=newest, sites=sites))
    return dict(lines)


def _group_alike_sites(snapshot: DashboardSnapshot) -> Iterable[list[list[ReplicaRow]]]:
    """Group the sites at which a deployment runs the same revisions, to describe each group once.

    A group has one list of replica rows for each of its sites. A site that `rollout hold` has kept
    on a revision is always a group of its own.
    """
    history = snapshot.rollouts.fleet.cache.history
    kept = (e for name in history.by_deployment for e in history.deployments(name).values())
    held = {site for each in kept for site in each.held_sites}
    by_site = defaultdict(list)
    for replica in snapshot.replicas.values():
        by_site[replica.row.deployment, replica.row.site].append(replica.row)
    groups = defaultdict(list)
    for (name, site), rows in by_site.items():
        running = frozenset((row.workload, row.running_revision) for row in rows)
        groups[name, running, site if site in held else ""].append(rows)
    return groups.values()


def _group_by_revision(
    snapshot: DashboardSnapshot, rows: Iterable[ReplicaRow]
) -> Iterator[SiteRevision]:
    """Yield a summary of each revision that the replicas in ``rows``, all of one site, run.

    It has the workloads with their image tags, and the note that the operator gave the revision.
    """
    history = snapshot.rollouts.fleet.cache.history
    distinct = {(row.deployment, row.workload, row.running_revision): row for row in rows}
    groups = defaultdict[tuple[str, int], dict[str, RunningRevision]](dict)
    for row in distinct.values():
        if running := find_running(row, history.deployments(row.deployment)):
            groups[row.deployment, running.number][row.workload] = running
    for (name, number), workloads in sorted(groups.items()):
        tags = (f"{workload} {each.tags}".rstrip() for workload, each in sorted(workloads.items()))
        note = max(each.note for each in workloads.values()) if snapshot.shows_values else ""
        text = join_truncated(tags, separator="; ")
        yield SiteRevision(deployment=name, number=number, tags=text, note=note)
