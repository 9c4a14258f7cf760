"""A deploy, drafted: from what is to run to what would be signed, and what that means.

The same for a manifest and for an old version that is to run again: secrets are
foreseen or sealed, places are predicted by the function the hub uses, and the limits
of the rollout are resolved by the fleet at hand. Nothing is signed here but what is
sealed.

Refuses network access beyond an operator's scope before anything is signed.

Devices enforce the same limits when they connect or open a port. They still accept the
document, so deployments that were signed earlier keep loading.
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
"""Takes a version, the devices it comes to and the version to go back to; returns it
under the limits of its rollout."""


class Content(msgspec.Struct, frozen=True, kw_only=True):
    """What is to run."""

    name: str
    workloads: tuple[Workload, ...]
    stage: Stage
    together: bool = False
    """Whether all of it is on one device."""
    set: str = ""
    """The folder it comes from; "" leaves it where it is."""
    given: Mapping[str, bytes] = {}
    """Values of secrets that come with it, by short name."""
    declared_volumes: images.VolumePaths = {}
    """Image ID → `VOLUME` paths, for the images that were looked up."""
    optional_secrets: frozenset[str] = frozenset()
    """Names in ``given`` that may be signed in plain text if sealing is impossible."""
    is_compose: bool = False
    """Whether it comes from a Compose file, which was written for one machine."""
    default_failover: frozenset[str] = frozenset()
    """Workloads whose manifest does not set `failover`."""
    is_forced: bool = False
    """Whether it is signed anew although the newest version says the same."""
    refused: Callable[[Clash], EdgeError] = lambda found: EdgeError(found.problem)
    """Returns the error for two sets that cannot run side by side."""


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """A deploy, ready to be looked at and signed."""

    deployment: Deployment
    before: Deployment | None
    plan: Plan
    handout: Handout
    ground: Ground
    voters: tuple[Voters, ...] = ()
    """First voters of sites that ``strict`` work comes to."""
    is_compose: bool = False
    changed_secrets: tuple[str, ...] = ()
    """Full names of the secrets that its Compose file gives a new value."""


def learn(opened: Fleet, name: str, workloads: Iterable[Workload]) -> Rows:
    """Fetch what planning needs: trust, deployments, figures, and devices if sealed."""
    return learn_all(opened, {name: workloads})


def learn_all(opened: Fleet, wanted: Mapping[str, Iterable[Workload]]) -> Rows:
    """Fetch the same for several deployments, by name."""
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
    """Return the next version and what it means; a dry run asks and opens nothing."""
    deployment = _next_version(opened, content)
    before = opened.ledger.deployments.get(content.name)
    if before is None or before.workloads != deployment.workloads:
        _refuse_overreach(opened, deployment)  # before anything is asked or opened
    ask = newcomers.asker(rows.nodes, is_yes=is_yes)
    made = _handout(opened, content, deployment, (rows, ask), is_dry=is_dry)
    return _planned(opened, content, deployment, rows, made)


def _next_version(opened: Fleet, content: Content) -> Deployment:
    """Return the next version of the deployment, as it would be signed."""
    stream = f"deployment/{content.name}"
    head = opened.ledger.head(stream)
    before = opened.ledger.deployments.get(content.name)
    made = Deployment(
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
    if (size := len(documents.encode(made))) > PAYLOAD_MAX:
        problem = f"cannot sign {content.name}: it has {size} bytes with its files"
        raise ConfigError(f"{problem}, at most {PAYLOAD_MAX}; put some into an image")
    return made


def _handout(
    opened: Fleet,
    content: Content,
    deployment: Deployment,
    known: tuple[Rows, Ask],
    *,
    is_dry: bool,
) -> Handout:
    """Return what its secrets need; a dry run asks nothing and opens nothing."""
    logins = () if is_dry else registry_logins.of(opened, deployment)
    if logins:
        opened.fetch(*DEVICES)
    elif not any(workload.secrets for workload in deployment.workloads):
        return Handout()

    maker = Maker(holders=holders.sort_devices(opened, *known), given=content.given)
    if is_dry:
        return maker.foreseen(deployment)
    made = maker.handout(deployment)
    for each in logins:
        made.add(registry_logins.share(maker, each, [deployment]))
    return made


def _planned(
    opened: Fleet, content: Content, deployment: Deployment, rows: Rows, made: Handout
) -> Draft:
    """Place the deployment as the hub will, once it has what is handed out."""
    ledger = opened.ledger
    before = ledger.deployments.get(deployment.name)
    others = [each for each in ledger.deployments.values() if each is not before]
    known = device_rows.relabelled(device_rows.nodes(rows.nodes, ledger), rows.labels)
    views = handout.after(known, made)
    current = device_rows.current(
        rows.replicas, [*others, *([before] if before else [])]
    )
    sized = sizes.fixed(deployment, sizes.of(e.slot for e in rows.replicas if e.wanted))
    placed = placement.assign([sized], views, current)
    where = device_rows.places(rows.replicas, deployment.name)
    fleet = rollout_limits.candidates(views, placed.places, where)
    word = ledger.controls.get(deployment.name)
    back = rollout_limits.fallback(before, rows.replicas, word)
    deployment = content.stage(deployment, fleet, back)
    is_new = content.is_forced or _says_more(opened, before, deployment)
    if before and not is_new:
        deployment = before
    else:
        _refuse_overreach(opened, deployment)
        _refuse_clash(opened, content, before, deployment)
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
        missing=frozenset(made.missing),
        image_volumes=_image_volumes(opened, content, deployment),
        old_image_volumes=_image_volumes(opened, content, before),
    )
    plan = plans.make(before, deployment, placed, where, ground.runs)
    found = calls.told(impact.told(plan, ground), ledger.deployments, deployment)
    found = data_warnings.added_to(found, ground, content.default_failover)
    found = replace(found, voters=foreseen.voters, prospects=foreseen.prospects)
    found = replace(found, secrets=_secret_notes(made))
    return Draft(
        deployment=deployment,
        before=before,
        plan=_with_site_clashes(opened, found, outlook, is_new=is_new),
        handout=made,
        ground=ground,
        voters=foreseen.documents,
        is_compose=content.is_compose,
    )


def _secret_notes(made: Handout) -> tuple[str, ...]:
    return (*(f"secret {name} was never set" for name in made.missing), *made.notes)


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


def _says_more(opened: Fleet, before: Deployment | None, made: Deployment) -> bool:
    """Return whether a version has to be signed, and not the one before will do."""
    if before is None or not plans.is_same(before, made):
        return True
    taken_back = old_versions.was_taken_back(opened, before)
    return taken_back or _is_orphaned(opened, before)


def _is_orphaned(opened: Fleet, newest: Deployment) -> bool:
    """Return whether who signed it was removed: newcomers do not believe it."""
    signers = opened.ledger.signed.get(newest.stream, frozenset())
    return not authority.may_sign_today(opened.ledger, signers)


def _refuse_overreach(opened: Fleet, made: Deployment) -> None:
    """Raise where this operator may not sign the name, the places or what it asks."""
    scope, owner = opened.me.scope, opened.ledger.owner(made.stream)
    if not authority.covers_name(scope, owner, made.scope):
        problem = f"cannot sign {made.stream}: it belongs to another scope"
        raise TrustError("out-of-scope", f"{problem}; choose another name")
    for workload in made.workloads:
        if not authority.covers_workload(scope, workload):
            problem = f"cannot sign {made.stream}: workload {workload.name!r} reaches"
            advice = f"beyond your scope; limit it with {_limits(scope)}"
            raise TrustError("out-of-scope", f"{problem} {advice}")
    refused = trust.overreach(made, [opened.me.scope])
    if refused is not None:
        problem = f"cannot sign {made.stream}: {refused.problem}"
        raise TrustError(refused.reason, problem)
    check_network(made, scope)


def _limits(scope: Scope) -> str:
    """Return what a manifest says to stay within a scope."""
    labels = tuple(f"{key}={value}" for key, value in sorted(scope.labels.items()))
    fields = {"sites": scope.sites, "require": labels}
    return " and ".join(
        f"{key} = {msgspec.json.encode(value).decode()}"
        for key, value in fields.items()
        if value
    )


def _refuse_clash(
    opened: Fleet, content: Content, before: Deployment | None, made: Deployment
) -> None:
    """Raise where it wants another service's address, or a host port of its old set.

    Blue-green versions run beside that one.
    """
    calls.refuse_clash(opened.ledger.deployments, made)
    if before is None or made.rollout is None or not made.fallback:
        return
    if not strategies.of(made.rollout.strategy).has_two_sets:
        return
    old = before
    if made.fallback != before.version:
        kept = opened.hub.revisions(made.name)
        old = old_versions.version(opened, before, made.fallback, kept)
    found = clashes.clash(old, made)
    if found is not None:
        raise content.refused(found)


def check_network(deployment: Deployment, scope: Scope) -> None:
    """Raise `TrustError` for a probe, topic or site-wide port that devices deny."""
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
