"""Selects the content of a site's offline bundle, and says what will not work without the hub."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from edge.api.bundles import ExportedDevice, ImportedReport, SiteExport, WorkloadRevision
from edge.blobs import PACKS_FEATURE
from edge.documents import Assignment, Operator, Report, kinds
from edge.names import NodeName
from edge.trust import Accepted, Refused, Verdict, authority
from edge.util.text_utils import join_truncated
from hub.api.switch_rows import list_waits
from hub.broker import messages, site_messages
from hub.fleet import document_cache
from hub.fleet.devices import DeviceStatus
from hub.fleet.document_cache import CachedDocument
from hub.intake.decision import SchedulingDecision
from hub.placement import moves, offline_sites
from hub.rollouts import health_reports
from hub.rollouts.manager import RolloutState
from hub.store.state import HubState

Batch = Sequence[CachedDocument]


def permission_problem(
    operator: Operator, members: Sequence[DeviceStatus], now: float, decided: SchedulingDecision
) -> str:
    """Return why an operator may not export a bundle, or "" if they may.

    A bundle advances the rollout of everything that the site runs, and contains its images. So an
    operator with a scope must own all of that.
    """
    scope = operator.scope
    exported = {each.device for each in members}
    if operator.expires_at <= now:
        return "your operator key has expired"
    if authority.is_fleet_wide_scope(scope):
        return ""
    outside: list[str] = [
        e.name for e in members if not authority.scope_covers_device(scope, e.site, e.labels)
    ]
    assigned = (each for each in decided.plan.assignments if each.device in exported)
    names = offline_sites.deployment_names(assigned) & decided.deployments.keys()
    outside += sorted(name for name in names if decided.deployments[name].scope != scope.name)
    if not outside:
        return ""
    return f"scope {scope.name} does not cover {join_truncated(outside)}; ask a fleet-wide operator"


def switch_problem(site: str, members: Sequence[DeviceStatus], decided: SchedulingDecision) -> str:
    """Return why a layout switch keeps a site from getting a bundle, or ""."""
    switches = decided.switches
    statuses = {each.name: each for each in members}
    for name in sorted(name for name, at in (*switches.waits, *switches.listed) if at == site):
        if any(waiting == site for waiting, _, _ in list_waits(switches, statuses, name)):
            remedy = "connect the site's devices to the hub until it has switched"
            if (name, site) in switches.waits or (name, site) in switches.begun:
                remedy += f", or take the edit back with `edgectl rollout undo {name}`"
            return f"{name} needs a layout switch there, which a bundle cannot carry; {remedy}"
    return ""


def site_export(
    state: HubState, members: Sequence[DeviceStatus], excluded: Mapping[NodeName, str]
) -> SiteExport:
    """Return a bundle's content, once the assignments of ``members`` are signed ahead."""
    numbers: dict[bytes, int] = {}
    exported = tuple(
        ExportedDevice(
            name=each.name,
            device=each.device,
            architecture=each.facts.architecture if each.facts else "",
            batches=tuple(
                tuple(numbers.setdefault(document.envelope, len(numbers)) for document in batch)
                for batch in _batches(state, each)
            ),
        )
        for each in members
    )
    warnings = [f"{name} is left out: {why}" for name, why in excluded.items()]
    warnings += _device_warnings(members)
    warnings += _unplaced_warnings(state, members)
    for rollout in state.rollout_states.values():
        warnings += _rollout_warnings(state, rollout, {each.name for each in members})
    return SiteExport(
        devices=exported,
        documents=tuple(numbers),
        workloads=tuple(sorted({e for each in members for e in _needed_workloads(state, each)})),
        warnings=tuple(warnings),
    )


def import_result(verdict: Verdict) -> ImportedReport:
    """Return the response to an imported report."""
    if isinstance(verdict, Refused):
        is_old = (verdict.kind, verdict.reason) == ("report", "rolled-back")
        return ImportedReport(result="outdated" if is_old else "refused", problem=verdict.problem)
    report = verdict.document
    assert isinstance(report, Report)  # noqa: S101 - other kinds are refused
    failed = {(each.slot, each.version) for each in report.failures}
    lines = [
        f"{each.slot}: revision {each.version}, {'healthy' if each.healthy else each.state}"
        for each in report.replicas
        if (each.slot, each.version) not in failed
    ]
    lines += (f"{e.slot}: revision {e.version} failed: {e.reason}" for e in report.failures)
    is_new = isinstance(verdict, Accepted)
    return ImportedReport(
        result="accepted" if is_new else "known", node=report.node, summary=tuple(lines)
    )


def _batches(state: HubState, status: DeviceStatus) -> Iterator[Batch]:
    """Yield what a device's retained topics would hold, without their size limits.

    Health reports get a batch of their own, because a device does not store the enrolment records
    in a batch that has reports.
    """
    cache = state.cache
    assignment = state.assignments[status.device]
    held = {each.stream: each for each in status.held}
    since = (held["trust"].version,) if "trust" in held else (0,)
    yield from _split(each for each in cache.trust if each.counter > since)
    own = status.filter_readable(_cached(state, kinds.streams_for("device", status.device)))
    yield from _split((*_cached(state, ["revocation"]), *own))
    names = offline_sites.deployment_names([assignment])
    names |= {each.deployment for each in status.replicas}
    names |= {each.split("/")[1] for each in held if each.startswith(("deployment/", "secret/"))}
    plan = state.ledger.plans.get(status.site)
    streams = [*kinds.streams_for("fleet"), f"record/{status.site}"]
    streams += site_messages.plan_document_names(state.ledger, plan) if plan else ()
    streams += kinds.with_site_stops((f"deployment/{e}" for e in sorted(names)), status.site)
    needed = messages.prepend_rollback_revisions(cache, _cached(state, dict.fromkeys(streams)))
    secrets = messages.current_secrets(cache, status.device)
    usable = messages.usable_documents(status, (*needed, *secrets))
    yield from _split(messages.missing_documents(usable, held))
    yield from _split(_cached(state, [f"plan/{status.site}"]))
    sources = state.rollout_health_sources
    proofs = health_reports.health_reports_for_device(sources, status, assignment).documents
    yield (*messages.missing_documents(proofs, held), *_cached(state, [assignment.stream]))


def _cached(state: HubState, streams: Iterable[str]) -> Iterator[CachedDocument]:
    return filter(None, map(state.cache.get, streams))


def _split(documents: Iterable[CachedDocument]) -> Iterator[Batch]:
    remaining = tuple(documents)
    while remaining:
        batch = document_cache.documents_within_size_limit(iter(remaining))
        yield batch
        remaining = remaining[len(batch) :]


def _needed_workloads(state: HubState, status: DeviceStatus) -> Iterator[WorkloadRevision]:
    """Yield the assigned and rollback revisions whose images a device may lack.

    A revision in the last report counts as present only if no bundle can have replaced it since.
    """
    healthy = {(each.slot, each.version) for each in status.replicas if each.healthy}
    for place in state.assignments[status.device].replicas:
        name = place.deployment
        newest = state.ledger.deployments.get(name)
        is_newest = newest is not None and newest.version == place.version
        present = {
            e
            for e in (place.version, place.version - 1)
            if is_newest and (place.slot, e) in healthy
        }
        if place.version in present:
            continue
        signed = state.cache.history.deployment(name, place.version)
        for revision in (place.version, signed.fallback if signed else 0):
            is_stored = state.cache.history.deployment(name, revision) is not None
            if is_stored and revision not in present:
                yield WorkloadRevision(
                    deployment=name,
                    revision=revision,
                    workload=place.workload,
                    is_rollback_target=revision != place.version,
                )


def _device_warnings(members: Sequence[DeviceStatus]) -> Iterator[str]:
    if online := [each.name for each in members if each.is_reporting]:
        effect = "a device that reaches the hub is updated by the hub, and refuses this bundle"
        yield f"the hub still sees {join_truncated(online)} online; {effect}"
    if unable := [each.name for each in members if PACKS_FEATURE not in each.features]:
        yield f"{join_truncated(unable)} cannot read the bundle's images: zstd is not installed"


def _unplaced_warnings(state: HubState, members: Sequence[DeviceStatus]) -> Iterator[str]:
    """Yield a warning for each replica that may run at the site, but has no device."""
    for each in (*state.placement.unplaced, *state.placement.waiting):
        spec = moves.find_replica_spec(state.placed, each.slot)
        eligible = (e.name for e in members if spec and moves.workload_matches_device(spec, e))
        if reasons := [
            f"{name}: {each.reasons[name]}" for name in eligible if name in each.reasons
        ]:
            yield f"{each.slot} is not in the bundle: {join_truncated(reasons, separator='; ')}"


def _rollout_warnings(
    state: HubState, rollout: RolloutState, nodes: set[NodeName]
) -> Iterator[str]:
    scope = rollout.scope
    name = scope.deployment
    local = [unit for unit in scope.units if unit.node in nodes]
    pending = [unit for unit in local if unit.running != scope.version and not unit.bad]
    if local and rollout.is_rollback:
        yield f"{name}: revision {scope.version} was rolled back; the bundle has {scope.fallback}"
    if not pending or rollout.is_rollback:
        return
    if rollout.is_held:
        yield f"{name}: the rollout is paused, so the bundle does not advance it"
        return
    if len(local) < len(scope.units):
        yield f"{name}: max_unavailable does not count this site together with the others"
    if rollout.spec.previous and not rollout.step.memory.verdict:
        placed = (e for node in nodes for e in _assignment(state, node).replicas)
        new = {unit.slot for unit in scope.units}
        if kept := sorted(e.slot for e in placed if e.deployment == name and e.slot not in new):
            advice = "export again after importing the reports"
            yield f"{name}: {join_truncated(kept)} stays until the rollout is done; {advice}"
    for wave in sorted({unit.wave for unit in pending}):
        proofs = state.evidence[name].waves.get(wave, ())
        passing = {each.node for each in proofs} | {each.node for each in local}
        if not rollout.can_open_wave(wave, passing):
            waiting = join_truncated(sorted({e.node for e in pending if e.wave == wave}))
            why = f"too few devices of wave {wave} have passed or are at this site"
            advice = f"wait, deploy again or run `edgectl rollout promote {name}`; then export"
            yield f"{name}: {waiting} will not update: {why}; {advice}"


def _assignment(state: HubState, node: NodeName) -> Assignment:
    return state.assignments[state.ledger.names[node]]
