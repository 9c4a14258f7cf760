"""Builds the next revision, and decides whether it has to be signed."""

from collections.abc import Sequence

from msgspec.structs import replace

from edge import documents
from edge.documents import Control, Deployment
from edge.envelope import PAYLOAD_MAX
from edge.errors import ConfigError, ManifestError, RequestError, TrustError
from edge.manifest.values import size_advice
from edge.model import Workload
from edge.rollout import strategies
from edge.rollout.replacement import can_keep_container
from edge.status import rollout_status
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import permissions, site_exceptions
from edge.tools.ctl.deploy.revisions import (
    port_conflicts,
    retries,
    rule_canaries,
    unverified,
    wave_resolution,
)
from edge.tools.ctl.deploy.revisions.equivalence import is_revision_unchanged
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.fleet import rejections
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus, Snapshot
from edge.tools.ctl.rollout import old_revisions
from edge.tools.ctl.secrets import scope_change
from edge.trust import authority, grants, release_rules
from edge.util.text_utils import join_truncated


def build_revision(fleet: Fleet, request: DeployRequest) -> Deployment:
    """Return the next revision of the deployment, unsigned."""
    stream = f"deployment/{request.name}"
    head = fleet.ledger.head(stream)
    before = fleet.snapshot.deployments().get(request.name)
    releasable = {e.name for e in grants.release_targets(request.workloads) if e.deploy_keys}
    deployment = Deployment(
        fleet=fleet.context.fleet,
        name=request.name,
        version=fleet.store.next_document_version(stream),
        issued_at=fleet.now(),
        workloads=request.workloads,
        parent=head.digest if head else "",
        scope=scope_change.target_scope_name(fleet, request.name),
        together=request.together,
        origins={name: each for name, each in request.origins.items() if name in releasable},
        temporary=request.is_temporary,
        note=request.note,
        set=request.set or (before.set if before else ""),
    )
    _check_size(deployment)  # before any prompt
    return deployment


def _check_size(deployment: Deployment) -> None:
    if (size := len(documents.encode(deployment))) > PAYLOAD_MAX:
        problem = f"cannot sign {deployment.name}: it has {size} bytes with its files"
        advice = size_advice(deployment.workloads) or "move large config files into the image"
        raise ConfigError(f"{problem} (limit: {PAYLOAD_MAX}); {advice}")


def needs_rollout_status(before: Deployment, request: DeployRequest) -> bool:
    """Return whether `revision_to_deploy` is certain to fetch the status of the last rollout."""
    return bool(before.fallback or (before.version == 1 and request.rollout))


def revision_to_deploy(
    fleet: Fleet,
    request: DeployRequest,
    deployment: Deployment,
    rows: FleetStatus,
    devices: Sequence[RolloutDevice],
) -> tuple[Deployment, bool]:
    """Return the revision to deploy, and whether it is the current one and has failed."""
    before = fleet.snapshot.newest_revision(deployment.name)
    control = _newest_rollout_command(fleet.snapshot, before) if before else None
    is_needed = before and needs_rollout_status(before, request)
    status = fleet.hub.get_rollout_status(deployment.name)[0] if is_needed else None
    rollout = status if before and before.fallback else None
    fallback = wave_resolution.rollback_target(before, control, rollout)
    deployment = _with_waves(fleet, request, deployment, devices, fallback)
    if deployment.has_default_rollout and _skips_default_rollout(fleet, request, deployment):
        deployment = replace(deployment, fallback=0)
    if before and before.version == deployment.fallback == 1 and deployment.rollout:
        first = status or fleet.hub.get_rollout_status(before.name)[0]
        if first and first.units and all(each.bad for each in first.units):
            deployment = replace(deployment, fallback=0)  # nothing works to roll back to
    if before and fleet.snapshot.unverified_deployment(before.name):
        if unverified.is_already_running(before, deployment, rows.replicas):
            deployment = replace(deployment, fallback=0)
    elif before and not request.is_forced and not _needs_new_revision(fleet, before, deployment):
        failure = retries.failure_extent(before, rollout, rows.replicas)
        if request.can_retry and not failure and retries.is_backing_off(before, rows.replicas):
            failure = "partial"
        has_other_waves = request.can_retry and before.rollout != deployment.rollout
        if has_other_waves and rollout_status.needs_other_waves(before, rollout):
            failure = "partial"
        waits_for_deploy = failure == "partial" or before.has_default_rollout
        if not failure or (waits_for_deploy and not request.can_retry):
            return before, bool(failure)
    permissions.check_scope(fleet, deployment)
    _check_size(deployment)  # the waves have added names
    _check_conflicts(fleet, request, before, deployment, devices)
    return deployment, False


def _skips_default_rollout(fleet: Fleet, request: DeployRequest, new: Deployment) -> bool:
    """Return whether a revision is urgent, has nothing to test, or has no verified predecessor."""
    before = fleet.snapshot.deployment(new.name)
    if before is None or fleet.snapshot.unverified_deployment(new.name):
        return True
    if request.is_temporary or request.skips_waves:
        return True
    old = before.workloads_by_name
    is_same = all(e.name in old and _runs_the_same(old[e.name], e) for e in new.workloads)
    return is_same and new.fallback == before.version


def _runs_the_same(old: Workload, new: Workload) -> bool:
    return can_keep_container(old, new) and (old.health, old.files) == (new.health, new.files)


def _with_waves(
    fleet: Fleet,
    request: DeployRequest,
    deployment: Deployment,
    devices: Sequence[RolloutDevice],
    fallback: int,
) -> Deployment:
    """Return a revision with its rollout waves resolved to devices.

    Held and stopped sites cannot test a revision, so they are kept out of the early waves.
    ``fallback`` is the number of the rollback target.
    """
    watched = rule_canaries.watched_workloads(deployment, request.rollout)
    devices = [e._replace(watched_count=len(e.workloads & watched)) for e in devices]

    def resolve(candidates: Sequence[RolloutDevice]) -> Deployment:
        resolved = request.apply_rollout(deployment, candidates, fallback)
        resolved = wave_resolution.with_current_sites(resolved, candidates)
        return _with_hosts(fleet, resolved, candidates)

    with_all = resolve(devices)
    stops = site_exceptions.current_stops(fleet, request, deployment)
    canaries = site_exceptions.choose_canaries(deployment, stops, devices)
    if with_all.rollout is None or len(canaries) in {0, len(devices)}:
        return with_all  # without any canary, a rollout command skips to the last wave
    before = fleet.snapshot.deployment(deployment.name)
    may_repeat = request.is_forced or request.can_retry
    if before and not (may_repeat or _needs_new_revision(fleet, before, with_all)):
        return with_all  # a stop alone must not make `apply` sign a revision, or fail
    try:
        resolved = wave_resolution.with_first_canary(resolve(canaries), canaries)
        return _with_hosts(fleet, resolved, canaries)
    except ManifestError as error:
        names = join_truncated(sorted({each.site for each in devices if each not in canaries}))
        problem = f"cannot begin this wave at a held or stopped site ({names}): name another site"
        raise ManifestError(problem, path=error.path, file=error.file, line=error.line) from error


def _with_hosts(fleet: Fleet, new: Deployment, devices: Sequence[RolloutDevice]) -> Deployment:
    """Return a revision whose waves record how many of their devices run each workload.

    The counts decide on how many devices the ``fail_on`` alert rules must pass, so they are added
    only if there are such rules. If the rollback target cannot be verified, every workload counts
    as changed.
    """
    if new.rollout is None or not new.rollout.fail_on:
        return new
    target = fleet.snapshot.newest_revision(new.name)
    if target and new.fallback not in {0, target.version}:
        try:
            rows = fleet.hub.revisions(new.name)
            target = old_revisions.fetch_revision(fleet, target, new.fallback, rows)
        except RequestError, TrustError:
            target = None
    return rule_canaries.with_hosts(new, target, devices)


def _needs_new_revision(fleet: Fleet, before: Deployment, deployment: Deployment) -> bool:
    """Return whether a new revision must be signed, instead of keeping the last one."""
    if not is_revision_unchanged(before, deployment):
        return True
    if grants.is_release(before):
        used = before.version - grants.grant_of(before).revision
        is_lapsed = release_rules.lapsed_authority(fleet.ledger, before, fleet.now())
        return bool(is_lapsed) or used > grants.RELEASES_PER_GRANT_MAX // 2
    # New devices would reject a revision whose signer was removed.
    signers = fleet.ledger.signed.get(before.stream, frozenset())
    return not authority.are_current_operators(fleet.ledger, signers)


def _check_conflicts(
    fleet: Fleet,
    request: DeployRequest,
    before: Deployment | None,
    deployment: Deployment,
    devices: Sequence[RolloutDevice],
) -> None:
    """Raise for a service address conflict, or a blue-green host port conflict."""
    port_conflicts.check_address_conflicts(fleet.snapshot.deployments(), deployment)
    if before is None or deployment.rollout is None or not deployment.fallback:
        return
    if not strategies.get_strategy(deployment.rollout.strategy).has_two_sets:
        return
    old: Deployment | None = before
    if deployment.fallback != before.version:
        try:
            revisions = fleet.hub.revisions(deployment.name)
            old = old_revisions.fetch_revision(fleet, before, deployment.fallback, revisions)
        except TrustError:
            old = old_revisions.fetch_unverified_revision(
                fleet, deployment.name, deployment.fallback
            )
            if old is None:
                raise
    conflict = port_conflicts.find_blue_green_conflict(old, deployment, devices) if old else None
    if conflict is not None:
        raise request.port_conflict_error(conflict)


def _newest_rollout_command(snapshot: Snapshot, revision: Deployment) -> Control | None:
    """Return the command that may have promoted a revision, even if its signer's key has lapsed."""
    if not wave_resolution.awaits_promotion(revision, None):
        return None
    stream = f"control/{revision.name}"
    ledger = snapshot.documents(stream)
    command = rejections.unverified_document(stream, snapshot.rejected, ledger)
    return command if isinstance(command, Control) else ledger.controls.get(revision.name)
