"""Reads the API's status of a rollout, for both `edgectl`'s commands and `edge.health`."""

from collections.abc import Iterable, Sequence
from itertools import islice

from edge.api.deployments import RolloutRow, SwitchRow, UnitRow
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, schemas
from edge.model import control_labels, switches
from edge.model.conditions import BUSY_HOLD, COPIES_HOLD, UNVERIFIED_HARDWARE, WINDOW_HOLD
from edge.names import workload_of
from edge.placement import slot_kinds
from edge.runs import dependencies
from edge.trust import evidence, rule_evidence
from edge.util.text_utils import join_truncated, names_by_reason

MAX_SITES_IN_DETAIL = 5
"""With more sites, plans and progress are summarised by site."""
ROLLED_BACK_PHASES = frozenset({"failed", "aborted"})
ROLLBACK_PHASES = ROLLED_BACK_PHASES | {"going-back"}
"""The phases during and after a rollback."""
REPAIR_ADVICE = "reconnect or repair the device, or switch it off and run `edgectl node revoke`"
SWITCH_REMEDIES = {
    switches.OFFLINE: f"{REPAIR_ADVICE}; `edgectl deploy --now` switches without it",
    switches.NEEDED: REPAIR_ADVICE,
    switches.HELD: "end the hold with `edgectl rollout hold --off`",
    switches.OUTDATED: "upgrade the device with `edgectl upgrade`, and let its trial end",
    switches.UNSCHEDULABLE: "`edgectl plan FILE` shows why; correct that, and deploy again",
    switches.BLOCKED: f"{REPAIR_ADVICE}; `edgectl rollout undo` takes the edit back",
}
"""The codes with which a site's layout switch waits for an operator, and what to do."""


def is_paused_by_operator(rollout: RolloutRow) -> bool:
    command = rollout.control
    if command is None or rollout.phase != "paused":
        return False
    return command.action == "pause" and command.target == rollout.version


def count_updated(rollout: RolloutRow) -> int:
    """Return how many replicas have the new revision or are about to, unless they went back."""
    new = rollout.version
    return sum(e.version == new or (e.wanted == new and not e.bad) for e in rollout.units)


def diagnose_blocked_devices(rollout: RolloutRow) -> tuple[str, str]:
    """Return why the ``stranded`` devices cannot proceed, and the command that unblocks them."""
    is_rollback = rollout.phase in ROLLBACK_PHASES
    verb, action = ("roll back", "abort") if is_rollback else ("update", "promote")
    cause = "the devices that tested the revision were revoked, or their reports are unusable"
    problem = f"{join_truncated(rollout.stranded)} cannot {verb} without health reports: {cause}"
    return problem, f"edgectl rollout {action} {rollout.name}"


def describe_recovery(names: Sequence[str]) -> str:
    """Return what ends a wait for offline or sick devices, to follow the word "until"."""
    event = "recovers or is revoked" if len(names) == 1 else "recover or are revoked"
    return f"{join_truncated(names)} {event}"


def describe_upgrade(names: Sequence[str]) -> str:
    """Return what ends a wait for devices that cannot switch yet, to follow the word "until"."""
    event = "has finished its" if len(names) == 1 else "have finished their"
    return f"{join_truncated(names)} {event} upgrade from {schemas.OLDEST_RELEASE}"


def switch_remedy(code: str, rows: Iterable[SwitchRow]) -> str | None:
    """Return the remedy for one of a deployment's waits (``rows``); None if it ends by itself.

    ``--now`` applies to all sites, so it is not offered unless it would free all of them.
    """
    if code == switches.OFFLINE and any(each.code == switches.NEEDED for each in rows):
        return REPAIR_ADVICE
    return SWITCH_REMEDIES.get(code)


def describe_switches(rows: Iterable[SwitchRow]) -> list[str]:
    """Return what sites wait for in a layout switch, and the remedies. Equal waits share a line."""
    waits = [each for each in rows if each.code != switches.TURN]
    by_reason = names_by_reason((each.site, each.reason) for each in waits)
    lines = (f"site {join_truncated(sites)} {reason}" for reason, sites in by_reason.items())
    codes = sorted({each.code for each in waits if not each.is_closed})
    remedies = (switch_remedy(code, waits) for code in codes)
    return [*islice(lines, MAX_SITES_IN_DETAIL), *dict.fromkeys(filter(None, remedies))]


def stuck_rollback_advice(rollout: RolloutRow) -> str:
    """Return the remedy if a rollback has stopped partway through a site's replicas, or "".

    The copies of a leader's data stay on the failed revision if one does not work without it.
    """
    if not rollout.nodes_not_rolled_back:
        return ""
    local = [each for each in rollout.units if each.online and "@" in each.slot]
    returned = {(workload_of(e.slot), e.site) for e in local if e.version < rollout.version}
    kept = {(workload_of(e.slot), e.site) for e in local if e.version == rollout.version}
    names = join_truncated(sorted({name for name, _ in returned & kept}))
    cause = f"revision {rollout.fallback} may be unable to use the data of {names}"
    remedy = f"deploy a fix that leaves {names} as it is in revision {rollout.version}"
    return names and f"{cause}, so {remedy}"


def describe_closures(units: Iterable[UnitRow]) -> str:
    """Return text such as ``site a (closed until …)`` for these replicas; "" if none is closed."""
    closed = sorted({(e.closed_until, e.site) for e in units if e.closed_until})
    groups = names_by_reason((site, until) for until, site in closed).items()
    texts = (f"site {join_truncated(sites)} (closed until {until})" for until, sites in groups)
    return join_truncated(texts, separator="; ")


def describe_closed_wait(row: RolloutRow) -> str:
    """Return the reason of a rollout that goes on when a closed site opens, or ""."""
    sites = describe_closures(row.awaited_closed_units)
    return f"waiting for {sites}" if sites else ""


def format_health(healthy: int, unverified: int, total: int) -> str:
    """Format a rollout's progress, such as ``2/3 replicas healthy, 1 not verified``.

    ``unverified`` counts the updated replicas that could not be tested, for example outside their
    operating hours. They are not included in ``healthy``.
    """
    if unverified and not healthy:
        return f"{unverified}/{total} replicas not verified"
    text = f"{healthy}/{total} replicas healthy"
    return f"{text}, {unverified} not verified" if unverified else text


def retry_command(name: str, version: int) -> str:
    """Return the command that deploys a revision's content again, without its manifest."""
    return f"edgectl rollout undo {name} --to {version}"


def replicas_awaiting_readings(rollout: RolloutRow) -> list[UnitRow]:
    """Return the online replicas whose bake time waits for readings of a rule in ``fail_on``."""
    if rollout.phase in ROLLBACK_PHASES:
        return []
    return [each for each in rollout.units if each.awaited_rules and each.online]


def lacks_rule_reports(newest: Deployment, wave: int, units: Iterable[UnitRow]) -> bool:
    """Return whether too few of these replicas run a ``fail_on`` workload for ``wave`` to start.

    Each workload with a rule in ``fail_on`` must first pass on enough devices of an earlier wave.
    This check assumes that all of ``units`` will pass, so waiting for them would not help.
    """
    passes = [rule_evidence.WorkloadPass(workload_of(e.slot), e.node, e.wave - 1) for e in units]
    return bool(rule_evidence.untested_workloads(rule_evidence.needed(newest, wave), passes))


def has_empty_wave(newest: Deployment, status: RolloutRow | None) -> bool:
    """Return whether the current wave has too few devices or workloads left to pass."""
    if not (newest.rollout and status) or status.phase not in {"rolling", "paused"}:
        return False
    started = [each for each in status.units if each.wave <= status.wave]
    hosts = [evidence.Seen(node=each.node, proved=True) for each in started]
    is_last = status.wave >= status.waves
    is_stalled = status.phase == "paused" and not (is_last or is_paused_by_operator(status))
    if is_stalled and newest.rollout.waves_by == "site":
        untested = {workload_of(e.slot) for e in status.units} - {
            workload_of(e.slot) for e in started
        }
        if untested and all(each.proved for each in started):
            return True
    if not is_last and lacks_rule_reports(newest, status.wave, started):
        return True
    return not (is_last or evidence.is_enough(newest.name, newest.rollout, status.wave, hosts))


def needs_other_waves(newest: Deployment, status: RolloutRow | None) -> bool:
    """Return whether a rollout is stuck unless it is deployed again with different waves.

    It is stuck if its current wave is empty. It is also stuck if every replica that it waits for
    has failed, is offline or cannot be tested. With waves by site, one such replica at each awaited
    site is enough. The last wave, and a rollout that an operator has paused, are not stuck in this
    second way.
    """
    if has_empty_wave(newest, status):
        return True
    if not (newest.rollout and status):
        return False
    if status.wave >= status.waves or is_paused_by_operator(status):
        return False
    pending = [each for each in status.units if each.wave <= status.wave and not each.proved]
    untestable = {"clock", UNVERIFIED_HARDWARE}
    faulty = [
        e for e in pending if e.bad or e.missing_need or e.unverified in untestable or not e.online
    ]
    if newest.rollout.waves_by != "site":
        return bool(pending) and len(faulty) == len(pending)
    return bool(pending) and {each.site for each in pending} == {each.site for each in faulty}


def due_jobs(revision: Deployment) -> list[str]:
    """Return the active run-once jobs for which no run of an earlier revision counts."""
    jobs = (revision.workloads_by_name[e] for e in dependencies.run_once_jobs(revision.workloads))
    return [
        job.name
        for job in filter(slot_kinds.is_active, jobs)
        if control_labels.first_counted_run(job, revision.version) == revision.version
    ]


def failed_run_once_jobs(newest: Deployment, rows: Iterable[ReplicaRow]) -> list[ReplicaRow]:
    """Return the replicas of run-once jobs that failed in a revision."""
    known = newest.workloads_by_name
    jobs = {name for name in known if dependencies.is_run_once_job(name, known)}
    failed = (newest.name, newest.version, "failed")
    return [e for e in rows if (e.deployment, e.revision, e.state) == failed and e.workload in jobs]


def describe_delays(causes: Iterable[str]) -> str:
    """Return what a rollout waits for, given the ``waits_for`` of its replicas."""
    codes = set(causes)
    if COPIES_HOLD in codes:
        return "the other copies of a leader's data"
    if BUSY_HOLD not in codes:
        return "its update window"
    return "update windows and busy applications" if WINDOW_HOLD in codes else "a busy application"
