"""Plans a deploy: builds the next revision and predicts its effects.

The same steps serve a manifest and a rollback to an old revision. Secrets are encrypted for their
devices (a dry run only predicts that), placement is predicted with the hub's own function, and
rollout waves are resolved against the current fleet. Only the encrypted secrets are signed here.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from edge import documents, placement, rollout_status, trust
from edge.ctl.deploy.loading import images
from edge.ctl.deploy.planning import port_conflicts, retries, unverified, wave_resolution
from edge.ctl.deploy.planning.port_conflicts import BlueGreenConflict, SitePortConflict
from edge.ctl.deploy.planning.wave_resolution import RolloutDevice
from edge.ctl.deploy.previews import data_warnings, impact, network_policy, replication_plan
from edge.ctl.deploy.previews.impact import ImpactInput
from edge.ctl.deploy.previews.plan import (
    DeployPlan,
    add_missing_labels,
    is_revision_unchanged,
    make_deploy_plan,
)
from edge.ctl.failover import initial_voters
from edge.ctl.failover.prediction import FailoverInput
from edge.ctl.fleet import device_rows, rejections
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, FleetStatus
from edge.ctl.rollout import old_revisions
from edge.ctl.secrets import approval_prompt, distribution, eligibility, handover, registry_logins
from edge.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.ctl.secrets.eligibility import ApprovalPrompt
from edge.documents import Control, Deployment, ImageOrigin, Scope, Voters
from edge.envelope import PAYLOAD_MAX
from edge.errors import ConfigError, EdgeError, TrustError
from edge.manifest.drafts import LocalFolder
from edge.manifest.swarm import SwarmPlacement
from edge.model import Workload
from edge.names import NodeName
from edge.placement import NodeView, Placement, replica_counts
from edge.rollout import strategies
from edge.services import egress
from edge.trust import authority, grants, host_access, release_rules

if TYPE_CHECKING:
    from edge.ctl.build.upload import ImageUploader

RolloutResolver = Callable[[Deployment, Sequence[RolloutDevice], int], Deployment]
"""A function that adds rollout waves and a rollback target to a revision.

Its arguments are the revision, the devices that will run it and the revision to roll back to.
"""


class DeployRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What the user wants to deploy: workloads with resolved images, and options."""

    name: str
    workloads: tuple[Workload, ...]
    apply_rollout: RolloutResolver
    together: bool = False
    """Whether all workloads are co-located on one device."""
    set: str = ""
    """The `set` name of the folder that owns the deployment; "" keeps the current owner."""
    given: Mapping[str, bytes] = {}
    """Secret name → value, for the secrets that a Compose file supplies."""
    declared_volumes: images.VolumePathsByName = {}
    """Image ID → `VOLUME` paths, for the images that were looked up."""
    uploader: "ImageUploader | None" = None
    """Provides the manifest's images that the hub must store."""
    optional_secrets: frozenset[str] = frozenset()
    """Auto-detected secrets that may fall back to plain text if they cannot be encrypted."""
    local_folders: Mapping[str, LocalFolder] = {}
    """Volume name → the local folder that it is meant to start with."""
    project_folder: str = ""
    """The folder of the manifest, to which the sources of mounts are relative."""
    is_temporary: bool = False
    """Whether the revision comes from `deploy --watch`."""
    is_compose: bool = False
    """Whether the request comes from a Compose file, which assumes a single machine."""
    swarm: Mapping[str, SwarmPlacement] = {}
    """Workload name → its placement settings that come from a Swarm stack file."""
    reading: str = ""
    """The release whose behaviour a Compose file chooses; "" keeps that of the deployment."""
    reading_differences: tuple[str, ...] = ()
    """What Tutti 0.2.0 does differently with the Compose file."""
    default_failover: frozenset[str] = frozenset()
    """Workloads whose manifest does not set `failover`."""
    origins: Mapping[str, ImageOrigin] = {}
    """Workload name → the manifest's image, for the workloads with deploy keys."""
    image_lookup: images.ManifestImages | None = None
    """The lookup that resolved the manifest's images, which can also read released ones."""
    is_as_written: bool = False
    """Whether the manifest's images replace released ones."""
    is_forced: bool = False
    """Whether to sign a new revision even if the newest one is identical."""
    can_retry: bool = False
    """Whether to sign a new revision if an identical one failed for some replicas.

    It is off for `edgectl apply`, which would sign a revision each time that a timer runs it.
    """
    port_conflict_error: Callable[[BlueGreenConflict], EdgeError] = lambda c: EdgeError(c.problem)
    """Builds the error for a host port conflict between blue and green replicas."""


class PreparedDeploy(msgspec.Struct, frozen=True, kw_only=True):
    """A planned deploy, ready to be reviewed and signed."""

    deployment: Deployment
    before: Deployment | None
    """The revision that is replaced. It may be unverified, so use it only for comparisons."""
    rolled_back_to: Deployment | None = None
    """The revision that the replicas run instead of `before`."""
    plan: DeployPlan
    secret_changes: SecretChanges
    impact_input: ImpactInput
    voters: tuple[Voters, ...] = ()
    """The first quorum member lists of sites that get an at-most-once (``strict``) replica."""
    is_compose: bool = False
    changed_secrets: tuple[str, ...] = ()
    """The ``deployment/name`` of each secret whose value the Compose file changes."""
    has_failed: bool = False
    """Whether the revision is unchanged although it failed for some replicas."""
    uploader: "ImageUploader | None" = None
    """Provides the manifest's images that the hub must store."""

    @property
    def running(self) -> Deployment | None:
        """Return the revision whose workloads and volumes the deploy replaces."""
        return self.rolled_back_to or self.before


def fetch_fleet_state(fleet: Fleet, name: str, workloads: Iterable[Workload]) -> FleetStatus:
    """Fetch what a deploy preview needs: trusted keys, deployments, status and any secrets."""
    return fetch_deploy_state(fleet, {name: workloads})


def fetch_deploy_state(fleet: Fleet, wanted: Mapping[str, Iterable[Workload]]) -> FleetStatus:
    """Fetch the fleet state that is needed to preview deploys of the named deployments."""
    fleet.snapshot.trusted_keys()
    for name, workloads in wanted.items():
        if any(each.secrets or each.replicate or each.failover == "strict" for each in workloads):
            fleet.snapshot.secrets(f"{name}/")
            fleet.snapshot.documents("voters/")
    fleet.snapshot.deployments()
    for name in wanted:
        newest = _newest_revision(fleet, name)
        if newest is not None and wave_resolution.awaits_promotion(newest, None):
            fleet.snapshot.documents(f"control/{name}")
    return fleet.snapshot.status()


def prepare_deploy(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus, *, is_dry: bool, is_yes: bool = False
) -> PreparedDeploy:
    """Return the next revision, unsigned, with a preview of its effects.

    A dry run never prompts or decrypts.
    """
    if not is_dry:
        fleet.require_full_operator()
    deployment = _next_revision(fleet, request)
    before = fleet.ledger.deployments.get(request.name)
    if not before or (before.workloads, before.scope) != (deployment.workloads, deployment.scope):
        _check_scope(fleet, deployment)  # before any prompt or decryption
    ask = approval_prompt.make_approval_prompt(rows.nodes, is_yes=is_yes)
    sealed = _seal_secrets(fleet, request, deployment, (rows, ask), is_dry=is_dry)
    return _plan(fleet, request, deployment, rows, sealed)


def _newest_revision(fleet: Fleet, name: str) -> Deployment | None:
    """Return the revision that a deploy replaces, which may be unverified."""
    return fleet.snapshot.newest_revision(name)


def _newest_rollout_command(fleet: Fleet, name: str) -> Control | None:
    """Return the command that devices follow, even if its signer's key has lapsed since."""
    command = rejections.unverified_document(
        f"control/{name}", fleet.snapshot.rejected, fleet.ledger
    )
    return command if isinstance(command, Control) else fleet.ledger.controls.get(name)


def fetch_unverified_revision(fleet: Fleet, name: str, number: int) -> Deployment | None:
    """Return an old revision for comparisons only, or None if the hub has no authentic one."""
    rows = [row for row in fleet.hub.revisions(name) if row.version == number]
    signed = old_revisions.fetch_signed_revisions(fleet, name, rows)
    return next((each for each, _ in signed if isinstance(each, Deployment)), None)


def _next_revision(fleet: Fleet, request: DeployRequest) -> Deployment:
    """Return the next revision of the deployment, unsigned."""
    stream = f"deployment/{request.name}"
    head = fleet.ledger.head(stream)
    before = fleet.ledger.deployments.get(request.name)
    releasable = {each.name for each in request.workloads if each.deploy_keys}
    deployment = Deployment(
        fleet=fleet.context.fleet,
        name=request.name,
        version=fleet.store.next_document_version(stream),
        issued_at=fleet.now(),
        workloads=request.workloads,
        parent=head.digest if head else "",
        scope=handover.target_scope_name(fleet, request.name),
        together=request.together,
        origins={name: each for name, each in request.origins.items() if name in releasable},
        temporary=request.is_temporary,
        set=request.set or (before.set if before else ""),
    )
    if (size := len(documents.encode(deployment))) > PAYLOAD_MAX:
        problem = f"cannot sign {request.name}: it has {size} bytes with its files"
        raise ConfigError(
            f"{problem} (limit: {PAYLOAD_MAX}); move large config files into the image"
        )
    return deployment


def _seal_secrets(
    fleet: Fleet,
    request: DeployRequest,
    deployment: Deployment,
    known: tuple[FleetStatus, ApprovalPrompt],
    *,
    is_dry: bool,
) -> SecretChanges:
    """Return the device approvals and encrypted secrets that a deployment needs.

    A dry run only predicts them.
    """
    logins = () if is_dry else registry_logins.logins_for_deployment(fleet, deployment)
    if is_handover := handover.is_handover(fleet, deployment):
        fleet.snapshot.secrets(f"{deployment.name}/")  # they may exist even if it uses none
    elif logins:
        fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
    elif not any(workload.secrets for workload in deployment.workloads):
        return SecretChanges()

    holders = eligibility.load_eligibility(fleet, *known)
    distributor = SecretDistributor(holders=holders, given=request.given)
    if is_handover:
        changes = handover.reseal_secrets(distributor, deployment, is_dry=is_dry)
    elif is_dry:
        return distributor.preview_secret_recipients(deployment)
    else:
        changes = distributor.seal_for_deployment(deployment)
    for login in logins:
        changes.extend(registry_logins.share_registry_login(distributor, login, [deployment]))
    return changes


def _plan(
    fleet: Fleet,
    request: DeployRequest,
    deployment: Deployment,
    rows: FleetStatus,
    sealed: SecretChanges,
) -> PreparedDeploy:
    """Build the deploy preview by running the hub's scheduler, as if all secrets were delivered."""
    ledger, before = fleet.ledger, _newest_revision(fleet, deployment.name)
    others = [each for each in ledger.deployments.values() if each.name != deployment.name]
    views = _device_views(fleet, rows, sealed)
    older = old_revisions.fetch_running_fallback(fleet, before, rows.replicas)
    running = _running_revision(before, older, rows)
    placed = _predict_placement(deployment, [*others, running] if running else others, views, rows)
    where = device_rows.devices_by_replica(rows.replicas, deployment.name)
    devices = wave_resolution.rollout_devices(views, placed.places, where)
    deployment, has_failed = _revision_to_deploy(fleet, request, deployment, rows, devices)
    is_new = deployment is not before
    inputs = FailoverInput(
        deployment=deployment,
        nodes=views,
        places=placed.places,
        others=device_rows.current_replica_assignments(rows.replicas, others),
        colocated=frozenset(e.name for e in (*others, deployment) if e.together),
        ids={NodeName(row.name): row.id for row in rows.nodes},
    )
    failover = initial_voters.plan_failover(fleet, inputs, rows.voters)
    impact_input = ImpactInput(
        before=before,
        after=deployment,
        nodes={view.name: view for view in views},
        others=inputs.others,
        older_workloads=device_rows.running_workloads(rows.replicas, older if is_new else ()),
        unavailable=device_rows.unavailable_devices(rows.nodes),
        free_disk=device_rows.free_disk_space(rows.nodes),
        missing_secrets=frozenset(sealed.missing),
        image_volumes=_image_volumes(fleet, request, deployment),
        old_image_volumes=_image_volumes(fleet, request, running),
    )
    plan = make_deploy_plan(before, deployment, placed, where, impact_input.older_workloads)
    plan = impact.add_rollout_impact(plan, impact_input)
    plan = network_policy.add_policy_changes(plan, ledger.deployments, deployment)
    data_input = replace(impact_input, before=running)
    plan = data_warnings.add_data_warnings(plan, data_input, request.default_failover)
    secrets = (*(f"secret {name} was never set" for name in sealed.missing), *sealed.notes)
    plan = replace(plan, voters=failover.voters, prospects=failover.predictions, secrets=secrets)
    approved = replication_plan.approved_devices(ledger, deployment) | sealed.newly_approved
    plan = replication_plan.add_replication(plan, data_input, approved)
    plan = add_missing_labels(plan, deployment, views)
    return PreparedDeploy(
        deployment=deployment,
        before=before,
        rolled_back_to=None if running is before else running,
        plan=_with_site_conflicts(fleet, plan, inputs, is_new=is_new),
        secret_changes=sealed,
        impact_input=impact_input,
        voters=failover.documents,
        is_compose=request.is_compose,
        has_failed=has_failed,
        uploader=request.uploader,
    )


def _device_views(fleet: Fleet, rows: FleetStatus, sealed: SecretChanges) -> tuple[NodeView, ...]:
    known = device_rows.scheduler_views(rows.nodes, fleet.ledger)
    labelled = device_rows.with_extra_labels(known, rows.labels)
    return distribution.devices_after_changes(labelled, sealed)


def _running_revision(
    newest: Deployment | None, older: Sequence[Deployment], rows: FleetStatus
) -> Deployment | None:
    """Return the newest revision, or its rollback target if no replica is assigned the newest."""
    if newest is None or not older:
        return newest
    assigned = {row.wanted for row in rows.replicas if row.deployment == newest.name}
    return newest if newest.version in assigned else older[0]


def _predict_placement(
    deployment: Deployment,
    deployed: Sequence[Deployment],
    views: Sequence[NodeView],
    rows: FleetStatus,
) -> Placement:
    current = device_rows.current_replica_assignments(rows.replicas, deployed)
    return placement.assign([_with_current_counts(deployment, rows)], views, current)


def _with_current_counts(deployment: Deployment, rows: FleetStatus) -> Deployment:
    """Return the deployment with the replica counts that autoscaling has chosen."""
    counts = replica_counts.count_replicas(row.slot for row in rows.replicas if row.wanted)
    return replica_counts.with_replica_counts(deployment, counts)


def _revision_to_deploy(
    fleet: Fleet,
    request: DeployRequest,
    deployment: Deployment,
    rows: FleetStatus,
    devices: Sequence[RolloutDevice],
) -> tuple[Deployment, bool]:
    """Return the revision to deploy, and whether it is the current one and has failed."""
    before = _newest_revision(fleet, deployment.name)
    control = _newest_rollout_command(fleet, deployment.name)
    rollout = fleet.hub.get_rollout_status(before.name)[0] if before and before.fallback else None
    fallback = wave_resolution.rollback_target(before, rows.replicas, control, rollout)
    deployment = request.apply_rollout(deployment, devices, fallback)
    if before and before.version == deployment.fallback == 1:
        first = fleet.hub.get_rollout_status(before.name)[0]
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
        if has_other_waves and rollout_status.has_empty_wave(before, rollout):
            failure = "partial"
        if not failure or (failure == "partial" and not request.can_retry):
            return before, bool(failure)
    _check_scope(fleet, deployment)
    _check_conflicts(fleet, request, before, deployment)
    return deployment, False


def _image_volumes(
    fleet: Fleet, request: DeployRequest, deployment: Deployment | None
) -> images.VolumePathsByName:
    workloads = deployment.workloads if deployment else ()
    return images.volumes_by_workload(fleet, workloads, request.declared_volumes)


def _with_site_conflicts(
    fleet: Fleet, plan: DeployPlan, inputs: FailoverInput, *, is_new: bool
) -> DeployPlan:
    """Add a note for each site-wide port that another workload also publishes.

    Raises `TrustError` if a restricted operator would take a port from another team's deployment.
    """
    site_of = {view.name: view.site for view in inputs.nodes}
    nodes = {slot: held.node for slot, held in inputs.others.items()}
    nodes.update(inputs.places)
    sites = {str(slot): site_of[node] for slot, node in nodes.items() if node in site_of}
    known = fleet.ledger.deployments.values()
    contested = tuple(port_conflicts.find_site_conflicts(known, inputs.deployment, sites))
    if is_new:
        check_site_ports(inputs.deployment, handover.scope_limits(fleet), contested)
    notes = (*plan.call_notes, *(each.problem for each in contested))
    return replace(plan, call_notes=notes)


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


def _check_scope(fleet: Fleet, deployment: Deployment) -> None:
    """Raise if a deployment's name, placement or privileges exceed the operator's permissions."""
    scope, owner = fleet.local_operator.scope, fleet.ledger.owner(deployment.stream)
    if not authority.may_sign_for_scope(scope, owner, deployment.scope):
        raise _refusal(deployment, handover.ownership_problem(owner or "", scope.name))
    scope = handover.scope_limits(fleet)
    for workload in deployment.workloads:
        if not authority.scope_covers_workload(scope, workload):
            problem = f"workload {workload.name!r} exceeds permission scope {scope.name!r}"
            raise _refusal(deployment, f"{problem}; limit it with {_scope_selectors(scope)}")
    if (refused := trust.overreach(deployment, [scope])) is not None:
        target = f" for scope {scope.name!r}" if fleet.requested_scope else ""
        problem = f"cannot sign {deployment.stream}{target}: {refused.problem}"
        raise TrustError(refused.reason, problem)
    check_network_permissions(deployment, scope)


def _scope_selectors(scope: Scope) -> str:
    """Return the manifest settings that keep a workload within an operator's permission scope."""
    labels = tuple(f"{key}={value}" for key, value in sorted(scope.labels.items()))
    fields = {"sites": scope.sites, "require": labels}
    return " and ".join(
        f"{key} = {msgspec.json.encode(value).decode()}" for key, value in fields.items() if value
    )


def _check_conflicts(
    fleet: Fleet, request: DeployRequest, before: Deployment | None, deployment: Deployment
) -> None:
    """Raise for a service address conflict, or a blue-green host port conflict."""
    network_policy.check_address_conflicts(fleet.ledger.deployments, deployment)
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
            old = fetch_unverified_revision(fleet, deployment.name, deployment.fallback)
            if old is None:
                raise
    conflict = port_conflicts.find_blue_green_conflict(old, deployment) if old else None
    if conflict is not None:
        raise request.port_conflict_error(conflict)


def check_network_permissions(deployment: Deployment, scope: Scope) -> None:
    """Raise `TrustError` if a deployment's network use exceeds the operator's permissions.

    This covers health check addresses, MQTT topics and site-wide ports. Devices enforce these
    limits when they connect or open a port. They still accept the deployment, so that deployments
    signed earlier keep loading.
    """
    has_host_access = host_access.has_host_access(scope)
    for problem in egress.denied_destinations(deployment, has_host_access=has_host_access):
        raise _refusal(deployment, problem)
    for workload in deployment.workloads:
        if workload.publish == "site" and scope.labels:
            problem = (
                f'workload.{workload.name}.publish is "site", which opens ports on devices outside '
                "the permission scope; remove it to publish only where the workload runs"
            )
            raise _refusal(deployment, problem)


def check_site_ports(
    deployment: Deployment, scope: Scope, clashes: Iterable[SitePortConflict]
) -> None:
    """Raise `TrustError` if a restricted operator publishes a site-wide port that is taken.

    Only ports of deployments in another permission scope count.
    """
    for clash in clashes:
        if scope.name and clash.other.scope != scope.name:
            raise _refusal(deployment, clash.problem)


def _refusal(deployment: Deployment, problem: str) -> TrustError:
    return TrustError("out-of-scope", f"cannot sign {deployment.stream}: {problem}")
