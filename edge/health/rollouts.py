"""Rollouts that have failed, or do not continue without an operator."""

from collections.abc import Iterator

from edge.api.deployments import RolloutRow
from edge.health.problems import Kind, Problem, Subject, deployment_subject
from edge.health.rows import FleetRows
from edge.model import conditions, switches
from edge.names import workload_of
from edge.status import rollout_status
from edge.util.text_utils import join_truncated

NORMAL_PHASES = frozenset({"idle", "waiting", "rolling", "done"})


def check_progress(rows: FleetRows) -> Iterator[Problem]:
    for row in rows.rollouts:
        subject = deployment_subject(row.name)
        title = f"revision {row.version} of {row.name}"
        advice = f"edgectl rollout status {row.name}"
        failed = join_truncated(sorted({each.node for each in row.units if each.bad}))
        if row.stranded:
            cause, command = rollout_status.diagnose_blocked_devices(row)
            summary = f"{title} is blocked: {cause}"
            yield Problem(Kind.ROLLOUT_BLOCKED, subject, "error", summary, command)
        elif _awaits_missing_needs(row):
            summary = f"{title} is blocked: {row.reason}"
            yield Problem(Kind.ROLLOUT_BLOCKED, subject, "error", summary, advice)
        elif row.phase not in NORMAL_PHASES:
            kind, state = _classify(row, failed)
            summary = f"{title} {state}: {row.reason}" if row.reason else f"{title} {state}"
            if row.phase == "failed":
                advice += ", for the cause and any restore point; a new revision clears this"
            advice = rollout_status.stuck_rollback_advice(row) or advice
            newest = rows.ledger.deployments.get(row.name)
            if (
                kind is Kind.ROLLOUT_STALLED
                and newest
                and rollout_status.has_empty_wave(newest, row)
            ):
                advice = f"edgectl deploy FILE, or edgectl rollout promote {row.name}"
                yield Problem(Kind.ROLLOUT_BLOCKED, subject, "error", summary, advice)
            else:
                yield Problem(kind, subject, "warning", summary, advice)
        if row.phase == "done" and failed:
            summary = f"{title} is not running on {failed}, where it failed"
            if mixed := join_truncated(_mixed_sites(row)):
                summary += f"; workloads run different revisions at {mixed}"
            advice += (
                f" shows why; retry with {rollout_status.retry_command(row.name, row.version)}"
            )
            yield Problem(Kind.ROLLOUT_INCOMPLETE, subject, "error", summary, advice)


def check_switches(rows: FleetRows) -> Iterator[Problem]:
    """Yield what each site waits for in a layout switch, unless that is only its turn."""
    for rollout in rows.rollouts:
        name = rollout.name
        for row in (each for each in rollout.switches if each.code != switches.TURN):
            subject = Subject(f"{name} at {row.site}", site=row.site, deployment=name)
            summary = f"layout switch of {name}: site {row.site} {row.reason}"
            remedy = rollout_status.switch_remedy(row.code, rollout.switches)
            if remedy is None:
                advice = f"edgectl rollout status {name}"
                yield Problem(Kind.SWITCH_PENDING, subject, "notice", summary, advice)
            elif row.is_closed:  # see `closed_sites`; the closed site may be another one
                kind = Kind.SWITCH_BLOCKED if row.code == switches.BLOCKED else Kind.SWITCH_WAITING
                yield Problem(kind, subject, "uncertain", summary, f"edgectl rollout status {name}")
            elif row.code == switches.BLOCKED:
                yield Problem(Kind.SWITCH_BLOCKED, subject, "error", summary, remedy)
            else:
                yield Problem(Kind.SWITCH_WAITING, subject, "warning", summary, remedy)


def check_verification(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each replica that failed at its first run after a rollout updated it.

    This concerns replicas that the rollout could not test, for example because they were outside
    their operating hours.
    """
    for row in rows.current_replicas:
        if row.wanted and conditions.unverified_code(row) == "failed":
            yield Problem(
                Kind.VERIFICATION_FAILED,
                deployment_subject(row.deployment),
                "error",
                f"revision {row.revision} of {row.slot} failed when it first ran on {row.node}",
                f"edgectl logs {row.slot}, then deploy a fix or run `edgectl rollout undo`",
                replicas=(row,),
            )


def _awaits_missing_needs(row: RolloutRow) -> bool:
    """Return whether a wave waits only for absent dependencies. Such a wait has no deadline."""
    if row.phase != "rolling" or row.wave >= row.waves or not row.reason:
        return False
    pending = [e for e in row.units if e.wave <= row.wave and not (e.proved or e.bad)]
    return bool(pending) and all(each.missing_need for each in pending)


def _mixed_sites(row: RolloutRow) -> list[str]:
    """Return the sites where a workload has failed in the revision, and another one runs it."""
    failed = {each.site: workload_of(each.slot) for each in row.units if each.bad}
    updated = (e for e in row.units if e.site in failed and e.version == row.version and not e.bad)
    return sorted({e.site for e in updated if workload_of(e.slot) != failed[e.site]})


def _classify(row: RolloutRow, failed_nodes: str) -> tuple[Kind, str]:  # noqa: PLR0911 - a table
    """Return the kind of problem of a rollout that does not advance, and its state in words."""
    remaining = join_truncated(row.nodes_not_rolled_back)
    if row.phase == "paused" and not rollout_status.is_paused_by_operator(row):
        return Kind.ROLLOUT_STALLED, "is paused"
    if row.phase == "paused" and failed_nodes:
        return Kind.ROLLOUT_INCOMPLETE, f"has failed on {failed_nodes}, and is paused"
    if row.phase == "promotable":
        return Kind.AWAITING_PROMOTION, "is waiting to be promoted"
    if row.phase == "failed":
        state = "failed and was rolled back" if row.fallback else "failed"
        if remaining:
            return Kind.ROLLBACK_INCOMPLETE, f"{state}, except on {remaining}"
        return Kind.ROLLOUT_FAILED, state
    if remaining:
        return Kind.ROLLBACK_INCOMPLETE, f"was aborted, but is still on {remaining}"
    return (
        Kind.ROLLOUT_STOPPED,
        "is rolling back" if row.phase == "going-back" else f"is {row.phase}",
    )
