"""The headline of a deployment's page: what has become of its newest revision."""

from collections import Counter
from collections.abc import Sequence

from edge.api.deployments import RolloutRow
from edge.documents import Deployment
from edge.names import site_and_number
from edge.placement.volumes import all_named_volumes
from edge.status.rollout_status import (
    MAX_SITES_IN_DETAIL,
    ROLLBACK_PHASES,
    describe_delays,
    describe_switches,
)
from edge.util.text_utils import join_truncated, pluralise
from hub.dashboard.model.deployments import DeploymentSummary, RunningState
from hub.dashboard.model.replicas import ReplicaSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts import revision_list, verdict, waves
from hub.dashboard.parts.headline import Headline
from hub.dashboard.parts.times import TimeFormatter

ROLLOUT_HEADLINES = {
    "rolling": "{new} is in wave {wave} of {waves}.",
    "waiting": "{new} is waiting for {cause}.{opens}",
    "paused": "{new} is paused. {has} updated, {left} not yet.",
    "promotable": "{new} is running next to revision {old}. Promote or abort it.",
    "going-back": "{new} failed. Rolling back to revision {old}.",
    "failed": "{new} was rolled back to revision {old}.",
    "aborted": "{new} was aborted. All replicas run revision {old}.",
}
RUNNING_HEADLINES: dict[RunningState, str] = {
    "stopped": "{name} is stopped.",
    "failing": "{new} is failing{where}.",
    "downloading": "{new} is downloading{where}.",
    "updating": "{new} is not running yet{where}.",
    "done": "{new} is deployed.",
}
"""The headlines of a deployment that has no rollout under way."""


def build_headline(  # noqa: PLR0913 - the page has already computed them
    snapshot: DashboardSnapshot,
    row: RolloutRow,
    summary: DeploymentSummary,
    replicas: Sequence[ReplicaSummary],
    clock: TimeFormatter,
    *,
    is_staged: bool,
) -> Headline:
    """Describe a deployment. ``is_staged`` is whether its page shows the waves of a rollout."""
    is_settled = not is_staged or row.phase in {"done", "idle"}
    title = _settled_title(row, summary) if is_settled else _title(row, replicas, clock)
    tab = summary.state
    if summary.badge == "ok" and verdict.needs_attention(snapshot, deployment=row.name):
        title = verdict.qualify_headline(title)
        tab = verdict.ATTENTION_TAB
    text = _text(row, replicas, is_staged=is_staged) + _running_text(row, replicas)
    if summary.running_state == "stopped":
        text = "No replica is meant to run."
    text += _data_note(row, snapshot.rollouts.fleet.ledger.deployments[row.name])
    return Headline(title=title, text=text, tab=tab)


def _settled_title(row: RolloutRow, summary: DeploymentSummary) -> str:
    new = f"Revision {row.version} of {row.name}"
    if sites := join_truncated(each.site for each in row.switches):
        return f"{new} is not running yet at site {sites}."
    where = f" on {join_truncated(summary.nodes)}" if summary.nodes else ""
    return RUNNING_HEADLINES[summary.running_state].format(new=new, name=row.name, where=where)


def _title(row: RolloutRow, replicas: Sequence[ReplicaSummary], clock: TimeFormatter) -> str:
    new = f"Revision {row.version} of {row.name}"
    if remaining := join_truncated(row.nodes_not_rolled_back):
        return f"{new} is not rolled back on {remaining}."
    if row.phase == "paused" and (failed := failed_nodes(row)):
        return f"{new} failed on {failed}, and is paused."
    if row.phase == "going-back" and revision_list.is_aborted(row, row.version):
        return f"{new} was aborted. Rolling back to revision {row.fallback}."
    updated = sum(each.row.running_revision == row.version for each in replicas)
    opens = f" The next window opens at {clock.minute_time(row.deadline)}." if row.deadline else ""
    return ROLLOUT_HEADLINES[row.phase].format(
        new=new,
        old=row.fallback,
        wave=row.wave,
        waves=row.waves,
        has=pluralise(updated, "replica"),
        left=len(replicas) - updated,
        cause=describe_delays(each.waits_for for each in row.units),
        opens=opens,
    )


def failed_nodes(row: RolloutRow) -> str:
    return join_truncated(sorted({each.node for each in row.units if each.bad}))


def _running_text(row: RolloutRow, replicas: Sequence[ReplicaSummary]) -> str:
    """Count the replicas of each revision that runs, unless all run the newest."""
    counts = Counter(e.revision for e in replicas if e.revision and e.badge != "down")
    parts = [
        f"{replicas_verb(count, 'runs', 'run')} revision {number}"
        for number, count in sorted(counts.items(), reverse=True)
    ]
    text = f" {join_truncated(parts)}." if counts.keys() - {row.version} else ""
    if pulling := sum(each.row.state == "pulling" for each in replicas):
        text += f" {replicas_verb(pulling, 'is', 'are')} downloading."
    return text


def _text(row: RolloutRow, replicas: Sequence[ReplicaSummary], *, is_staged: bool) -> str:
    if waits := describe_switches(row.switches):
        return f"Layout switch: {'; '.join(waits)}."
    if not is_staged:
        unverified = sum(each.is_unverified for each in replicas)
        healthy = sum(each.badge == "ok" for each in replicas) - unverified
        text = f"{healthy} of {pluralise(len(replicas), 'replica')} healthy"
        if unverified:
            text += f", {unverified} not verified"
        if closed := sum(each.badge == "closed" for each in replicas):
            text += f", {closed} at closed sites"
        located = [(e.row.site or site_and_number(e.row.slot)[0], e.badge) for e in replicas]
        sites = {site for site, _ in located if site}
        if len(sites) <= MAX_SITES_IN_DETAIL:
            return f"{text}."
        complete = sites - {site for site, badge in located if badge != "ok"}
        return f"{len(complete)} of {len(sites)} sites and {text}."
    if row.reason and row.phase not in {"rolling", "done"}:
        return f"{row.reason}."
    is_promised = row.phase == "rolling" and row.strategy  # a default rollout may keep data
    rollback = f" A failure rolls back to revision {row.fallback} automatically."
    return waves.progress_summary(row) + (rollback if is_promised else "")


def _data_note(row: RolloutRow, newest: Deployment) -> str:
    if row.phase not in ROLLBACK_PHASES or not all_named_volumes(newest.workloads):
        return ""
    return (
        f" A rollback or undo does not restore data that revision {row.version} changed;"
        f" to go back, see “edgectl rollout status {row.name}”."
    )


def replicas_verb(count: int, one: str, many: str) -> str:
    """Return a count of replicas followed by the singular or plural verb."""
    return f"{pluralise(count, 'replica')} {one if count == 1 else many}"
