"""Plans a deploy: builds the next revision and predicts its effects.

The same steps serve a manifest and a rollback to an old revision: secrets are sealed
(or only predicted, in a dry run), placement is predicted with the hub's own function,
and rollout waves are resolved against the current fleet. Only sealed secrets are signed
here.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from edge import documents, placement, trust
from edge.ctl.deploy import (
    calls,
    clashes,
    data_warnings,
    images,
    impact,
    rollout_limits,
)
from edge.ctl.deploy import plan as plans
from edge.ctl.deploy.clashes import Clash, SiteClash
from edge.ctl.deploy.impact import Ground
from edge.ctl.deploy.plan import Plan
from edge.ctl.deploy.rollout_limits import Candidate
from edge.ctl.failover import ballot
from edge.ctl.failover.prospects import Outlook
from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import DEVICES, Fleet
from edge.ctl.rollout import old_versions
from edge.ctl.secrets import handout, holders, newcomers, registry_logins
from edge.ctl.secrets.handout import Handout, Maker
from edge.ctl.secrets.holders import Ask, Rows
from edge.documents import Deployment, Scope, Voters
from edge.envelope import PAYLOAD_MAX
from edge.errors import ConfigError, EdgeError, TrustError
from edge.model import Workload
from edge.names import NodeName
from edge.placement import sizes
from edge.rollout import strategies
from edge.services import egress
from edge.trust import authority, host

Stage = Callable[[Deployment, Sequence[Candidate], int], Deployment]
"""Takes a revision, its target devices and the revision to roll back to; returns the
revision with its rollout settings resolved."""


class Content(msgspec.Struct, frozen=True, kw_only=True):
    """What the user wants to deploy: workloads with resolved images, and options."""

    name: str
    workloads: tuple[Workload, ...]
    stage: Stage
    together: bool = False
    """Whether all workloads are co-located on one device."""
    set: str = ""
    """The set name of the folder that it comes from; "" keeps the current one."""
    given: Mapping[str, bytes] = {}
    """Secret values from a Compose file, by short name."""
    declared_volumes: images.VolumePaths = {}
    """Image ID → `VOLUME` paths, for the images that were looked up."""
    optional_secrets: frozenset[str] = frozenset()
    """Names in ``given`` that may be signed in plain text if sealing is impossible."""
    is_compose: bool = False
    """Whether it comes from a Compose file, which was written for one machine."""
    default_failover: frozenset[str] = frozenset()
    """Workloads whose manifest does not set `failover`."""
    is_forced: bool = False
    """Whether to sign a new revision even if the newest one is identical."""
    refused: Callable[[Clash], EdgeError] = lambda clash: EdgeError(clash.problem)
    """Builds the error for a host port conflict between blue and green replicas."""


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """A planned deploy, ready to be reviewed and signed."""

    deployment: Deployment
    before: Deployment | None
    plan: Plan
    handout: Handout
    ground: Ground
    voters: tuple[Voters, ...] = ()
    """The initial voters of sites that get their first ``strict`` replica."""
    is_compose: bool = False
    changed_secrets: tuple[str, ...] = ()
    """Full names of the secrets that its Compose file gives a new value."""


def learn(opened: Fleet, name: str, workloads: Iterable[Workload]) -> Rows:
    """Fetch what planning needs: trust, deployments, status, and secrets if used."""
    return learn_all(opened, {name: workloads})


def learn_all(opened: Fleet, wanted: Mapping[str, Iterable[Workload]]) -> Rows:
    """Fetch what planning needs for several deployments, given by name."""
    opened.sync_trust()
    for name, workloads in wanted.items():
        if any(each.secrets or each.failover == "strict" for each in workloads):
            handout.learn(opened, secrets=f"{name}/")
            opened.fetch("voters/")
    opened.fetch("deployment/")
    for name in wanted:
        newest = opened.ledger.deployments.get(name)
        if newest is not None and rollout_limits.is_unpromoted(newest, None):
            opened.fetch(f"control/{name}")
    opened.warn()
    return Rows(nodes=opened.hub.nodes(), replicas=opened.hub.replicas())


def draft(
    opened: Fleet, content: Content, rows: Rows, *, is_dry: bool, is_yes: bool = False
) -> Draft:
    """Return the next revision and its plan; a dry run never prompts or decrypts."""
    deployment = _next_revision(opened, content)
    before = opened.ledger.deployments.get(content.name)
    if before is None or before.workloads != deployment.workloads:
        _check_scope(opened, deployment)  # before any prompt or decryption
    ask = newcomers.asker(rows.nodes, is_yes=is_yes)
    sealed = _seal_secrets(opened, content, deployment, (rows, ask), is_dry=is_dry)
    return _plan(opened, content, deployment, rows, sealed)


def _next_revision(opened: Fleet, content: Content) -> Deployment:
    """Return the next revision of the deployment, unsigned."""
    stream = f"deployment/{content.name}"
    head = opened.ledger.head(stream)
    before = opened.ledger.deployments.get(content.name)
    deployment = Deployment(
        fleet=opened.context.fleet,
        name=content.name,
        version=opened.memory.next_version(stream),
        issued_at=opened.now(),
        workloads=content.workloads,
        parent=head.digest if head else "",
        scope=opened.scope_of(content.name),
        together=content.together,
        set=content.set or (before.set if before else ""),
    )
    if (size := len(documents.encode(deployment))) > PAYLOAD_MAX:
        problem = f"cannot sign {content.name}: it has {size} bytes with its files"
        raise ConfigError(f"{problem}, at most {PAYLOAD_MAX}; put some into an image")
    return deployment


def _seal_secrets(
    opened: Fleet,
    content: Content,
    deployment: Deployment,
    known: tuple[Rows, Ask],
    *,
    is_dry: bool,
) -> Handout:
    """Return the documents that its secrets need; a dry run only predicts them."""
    logins = () if is_dry else registry_logins.of(opened, deployment)
    if logins:
        opened.fetch(*DEVICES)
    elif not any(workload.secrets for workload in deployment.workloads):
        return Handout()

    maker = Maker(holders=holders.sort_devices(opened, *known), given=content.given)
    if is_dry:
        return maker.foreseen(deployment)
    changes = maker.handout(deployment)
    for login in logins:
        changes.add(registry_logins.share(maker, login, [deployment]))
    return changes


def _plan(
    opened: Fleet, content: Content, deployment: Deployment, rows: Rows, sealed: Handout
) -> Draft:
    """Predict the hub's placement, assuming that the secrets are submitted."""
    ledger = opened.ledger
    before = ledger.deployments.get(deployment.name)
    others = [each for each in ledger.deployments.values() if each is not before]
    known = device_rows.relabelled(device_rows.nodes(rows.nodes, ledger), rows.labels)
    views = handout.after(known, sealed)
    current = device_rows.current(
        rows.replicas, [*others, *([before] if before else [])]
    )
    sized = sizes.fixed(deployment, sizes.of(e.slot for e in rows.replicas if e.wanted))
    placed = placement.assign([sized], views, current)
    where = device_rows.places(rows.replicas, deployment.name)
    fleet = rollout_limits.candidates(views, placed.places, where)
    control = ledger.controls.get(deployment.name)
    fallback = rollout_limits.fallback(before, rows.replicas, control)
    deployment = content.stage(deployment, fleet, fallback)
    is_new = content.is_forced or _needs_new_revision(opened, before, deployment)
    if before and not is_new:
        deployment = before
    else:
        _check_scope(opened, deployment)
        _check_conflicts(opened, content, before, deployment)
    outlook = Outlook(
        deployment=deployment,
        nodes=views,
        places=placed.places,
        others=device_rows.current(rows.replicas, others),
        joined=frozenset(e.name for e in (*others, deployment) if e.together),
        ids={NodeName(row.name): row.id for row in rows.nodes},
    )
    foreseen = ballot.foresee(opened, outlook, rows.voters)
    older = old_versions.running(opened, before, rows.replicas) if is_new else ()
    ground = Ground(
        before=before,
        after=deployment,
        nodes={view.name: view for view in views},
        others=outlook.others,
        runs=device_rows.running(rows.replicas, older),
        disks=device_rows.disks(rows.nodes),
        missing=frozenset(sealed.missing),
        image_volumes=_image_volumes(opened, content, deployment),
        old_image_volumes=_image_volumes(opened, content, before),
    )
    plan = plans.make(before, deployment, placed, where, ground.runs)
    full_plan = calls.told(impact.told(plan, ground), ledger.deployments, deployment)
    full_plan = data_warnings.added_to(full_plan, ground, content.default_failover)
    full_plan = replace(full_plan, voters=foreseen.voters, prospects=foreseen.prospects)
    full_plan = replace(full_plan, secrets=_secret_notes(sealed))
    return Draft(
        deployment=deployment,
        before=before,
        plan=_with_site_clashes(opened, full_plan, outlook, is_new=is_new),
        handout=sealed,
        ground=ground,
        voters=foreseen.documents,
        is_compose=content.is_compose,
    )


def _secret_notes(changes: Handout) -> tuple[str, ...]:
    return (
        *(f"secret {name} was never set" for name in changes.missing),
        *changes.notes,
    )


def _image_volumes(
    opened: Fleet, content: Content, deployment: Deployment | None
) -> images.VolumePaths:
    workloads = deployment.workloads if deployment else ()
    return images.volumes_by_workload(opened, workloads, content.declared_volumes)


def _with_site_clashes(
    opened: Fleet, plan: Plan, outlook: Outlook, *, is_new: bool
) -> Plan:
    """Add a note for each contested site-wide port; raise if it is another scope's."""
    site_of = {view.name: view.site for view in outlook.nodes}
    nodes = {slot: held.node for slot, held in outlook.others.items()}
    nodes.update(outlook.places)
    sites = {
        str(slot): site_of[node] for slot, node in nodes.items() if node in site_of
    }
    known = opened.ledger.deployments.values()
    contested = tuple(clashes.site_clashes(known, outlook.deployment, sites))
    if is_new:
        check_site_ports(outlook.deployment, opened.me.scope, contested)
    notes = (*plan.call_notes, *(each.problem for each in contested))
    return replace(plan, call_notes=notes)


def _needs_new_revision(
    opened: Fleet, before: Deployment | None, deployment: Deployment
) -> bool:
    """Return whether a new revision must be signed, instead of keeping the last one."""
    if before is None or not plans.is_same(before, deployment):
        return True
    rolled_back = old_versions.was_taken_back(opened, before)
    return rolled_back or _is_orphaned(opened, before)


def _is_orphaned(opened: Fleet, newest: Deployment) -> bool:
    """Return whether its signer was removed, so that new devices would reject it."""
    signers = opened.ledger.signed.get(newest.stream, frozenset())
    return not authority.may_sign_today(opened.ledger, signers)


def _check_scope(opened: Fleet, deployment: Deployment) -> None:
    """Raise if the name, placement or privileges exceed the operator's scope."""
    scope, owner = opened.me.scope, opened.ledger.owner(deployment.stream)
    if not authority.covers_name(scope, owner, deployment.scope):
        problem = f"cannot sign {deployment.stream}: it belongs to another scope"
        raise TrustError("out-of-scope", f"{problem}; choose another name")
    for workload in deployment.workloads:
        if not authority.covers_workload(scope, workload):
            problem = (
                f"cannot sign {deployment.stream}: workload {workload.name!r} reaches"
            )
            advice = f"beyond your scope; limit it with {_scope_selectors(scope)}"
            raise TrustError("out-of-scope", f"{problem} {advice}")
    refused = trust.overreach(deployment, [opened.me.scope])
    if refused is not None:
        problem = f"cannot sign {deployment.stream}: {refused.problem}"
        raise TrustError(refused.reason, problem)
    check_network(deployment, scope)


def _scope_selectors(scope: Scope) -> str:
    """Return the manifest settings that keep a workload within a scope."""
    labels = tuple(f"{key}={value}" for key, value in sorted(scope.labels.items()))
    fields = {"sites": scope.sites, "require": labels}
    return " and ".join(
        f"{key} = {msgspec.json.encode(value).decode()}"
        for key, value in fields.items()
        if value
    )


def _check_conflicts(
    opened: Fleet, content: Content, before: Deployment | None, deployment: Deployment
) -> None:
    """Raise for a service address conflict, or a blue-green host port conflict."""
    calls.refuse_clash(opened.ledger.deployments, deployment)
    if before is None or deployment.rollout is None or not deployment.fallback:
        return
    if not strategies.of(deployment.rollout.strategy).has_two_sets:
        return
    old = before
    if deployment.fallback != before.version:
        revisions = opened.hub.revisions(deployment.name)
        old = old_versions.version(opened, before, deployment.fallback, revisions)
    conflict = clashes.clash(old, deployment)
    if conflict is not None:
        raise content.refused(conflict)


def check_network(deployment: Deployment, scope: Scope) -> None:
    """Raise `TrustError` for a probe, topic or site-wide port that devices deny.

    Devices enforce these limits when they connect or open a port. They still accept the
    document, so that deployments signed earlier keep loading.
    """
    for problem in egress.problems(deployment, has_host_access=host.covers(scope)):
        raise _refusal(deployment, problem)
    for workload in deployment.workloads:
        if workload.publish == "site" and scope.labels:
            problem = (
                f'workload.{workload.name}.publish is "site", which opens its ports on '
                "devices without your scope's labels; remove it to publish them only "
                "where the workload runs"
            )
            raise _refusal(deployment, problem)


def check_site_ports(
    deployment: Deployment, scope: Scope, clashes: Iterable[SiteClash]
) -> None:
    """Raise `TrustError` if a scoped operator would take another scope's port."""
    for clash in clashes:
        if scope.name and clash.other.scope != scope.name:
            raise _refusal(deployment, clash.problem)


def _refusal(deployment: Deployment, problem: str) -> TrustError:
    return TrustError("out-of-scope", f"cannot sign {deployment.stream}: {problem}")
