"""The last step of a deploy: upload its images, then sign and submit its documents."""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from edge.api.deployments import Status
from edge.documents import Control, Deployment, Document, Node
from edge.errors import ConfigError
from edge.names import NodeName
from edge.tools.ctl.build import hub_images
from edge.tools.ctl.deploy.planning import site_exceptions
from edge.tools.ctl.deploy.previews import busy_replicas
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import stored_holds, unchanged_waves
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.secrets import approval_prompt, distribution, targets
from edge.trust import grants, release_rules
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.build import upload
lazy from edge.tools.ctl.waiting import (
    deploy,  # imported while the devices are at work
    repository_check,
    site_stops,
    watch,
)


def check_schedulable(draft: PreparedDeploy, *, allow_unplaced: bool) -> None:
    """Raise if no replica of some workload can be scheduled, before anything is signed."""
    if draft.plan.hopeless and not allow_unplaced:
        reasons = (
            join_truncated(draft.plan.unplaced_summary, separator="; ") or "no device is available"
        )
        names = ", ".join(draft.plan.hopeless)
        problem = f"{names} would run nowhere: {reasons}; nothing was signed"
        problem += ", but with `deploy --allow-unplaced` it waits for a device"
        if unapproved := draft.secret_changes.unapproved_devices:
            cause = "devices are not approved to receive its secrets"
            problem = f"{cause} ({approval_prompt.format_approval_advice(unapproved)}); {problem}"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"cannot deploy {draft.plan.name}: {problem}")


def check_can_wait_while_busy(draft: PreparedDeploy) -> None:
    """Raise if an update would restart a replica without asking its ``busy`` probe."""
    sites = {str(name): each.site for name, each in draft.impact_input.nodes.items()}
    changes = draft.plan.changes
    slots = busy_replicas.find_moved_or_renamed(draft.running, draft.deployment, changes, sites)
    if slots:
        problem = f"moving or renaming {join_truncated(slots)} cannot wait for a busy application"
        advice = "first deploy `busy.updates = false` alone, or `deploy --now` while it is idle"
        raise ConfigError(f"cannot deploy {draft.plan.name}: {problem}; {advice}")


def submit_without_duplicates(fleet: Fleet, documents: Iterable[Document]) -> None:
    """Sign and submit documents to the hub, keeping only the first for each device or deployment.

    Duplicates arise because the same document both labels and approves a device. An approval,
    which has the new labels too, replaces a label update that is not a fleet-wide approval.
    """
    by_stream: dict[str, Document] = {}
    for document in documents:
        first = by_stream.setdefault(document.stream, document)
        if isinstance(first, Node) and (first.scope or first.approval_mark is not None):
            by_stream[document.stream] = document
    if by_stream:
        fleet.submit(*(_with_grant(fleet, each) for each in by_stream.values()))


def _with_grant(fleet: Fleet, document: Document) -> Document:
    if not isinstance(document, Deployment):
        return document
    for name in release_rules.images_of_removed_keys(fleet.ledger, document):
        fleet.ui.print_message(
            f"warning: this signs the image that a removed deploy key gave {document.name}/{name}; "
            "if that key was stolen, run `edgectl deploy --as-written`"
        )
    return grants.with_grant(document, fleet.operator_key.signer)


def upload_images(fleet: Fleet, draft: PreparedDeploy) -> None:
    """Upload the images that the hub lacks, and warn of missing ones that cannot be uploaded."""
    workloads = draft.deployment.workloads
    if draft.uploader is not None:
        own = stored_holds.without_holds(workloads)
        draft.uploader.upload(own, draft.before.workloads if draft.before else ())
        workloads = tuple(each for each in workloads if each.held)  # not from this manifest
    if hub_images.stored_platforms(workloads):
        upload.warn_about_missing_images(fleet, workloads)


def as_continuation(fleet: Fleet, draft: PreparedDeploy, newest: Deployment) -> PreparedDeploy:
    """Return ``draft`` marked to continue the unfinished rollout of ``newest`` at its current wave.

    The new revision inherits that rollout's pause and promotions. The caller must give it the same
    rollback target as ``newest``. Otherwise sites that have already passed would be tested again.
    """
    control = fleet.snapshot.documents(f"control/{newest.name}").controls.get(newest.name)
    inherited = control if control and control.target == newest.version else None
    return replace(draft, continues_rollout=True, inherited_control=inherited)


def revision_documents(fleet: Fleet, draft: PreparedDeploy) -> list[Document]:
    """Return the documents that a deploy submits.

    These are any stop orders that must be signed again, the revision if it is new, any rollout
    command that skips waves, and the end of `edgectl stop` and `scale`. That comes last, so that it
    does not apply to another operator's revision that wins a race.
    """
    ending = [draft.ending_order] if draft.ending_order else []
    if not draft.plan.is_new_version:
        return [*ending]
    stops = site_exceptions.stop_documents(fleet, draft.before, draft.deployment)
    repeated = (stop for stop in stops if all(stop.stream != each.stream for each in ending))
    return [*repeated, *_with_skipped_waves(fleet, draft), *ending]


def _with_skipped_waves(fleet: Fleet, draft: PreparedDeploy) -> list[Document]:
    """Return the new revision, followed by a rollout command if it needs one.

    The command skips the first waves if nothing changes in them, or carries over the pause and the
    promotions of an unfinished rollout. The hub stops at the first document that it refuses. So if
    another operator's revision wins a race, the command is not applied to that one.
    """
    new = draft.deployment
    count = _count_skipped_waves(fleet, draft)
    inherited = draft.inherited_control
    if not (count or inherited):
        return [new]
    if count:
        skipped = f"starts at wave {count + 1}; no earlier wave has a change"
        fleet.ui.print_message(f"{new.name}: {skipped}")
    stream = f"control/{new.name}"
    fleet.snapshot.documents(stream, warn=False)
    command = Control(
        fleet=new.fleet,
        name=new.name,
        version=fleet.store.next_document_version(stream),
        target=new.version,
        action=inherited.action if inherited else "resume",
        issued_at=fleet.now(),
        wave=max(count, inherited.wave if inherited else 0),
        scope=new.scope,
    )
    return [new, command]


def _count_skipped_waves(fleet: Fleet, draft: PreparedDeploy) -> int:
    new = draft.deployment
    nodes = draft.impact_input.nodes
    changes = (each for each in draft.plan.changes if each.node in nodes)
    placed = [(each.workload, nodes[NodeName(each.node)].site) for each in changes]
    is_staged = bool(new.fallback and (placed or any(e.held_at for e in draft.stops.values())))
    if new.rollout and is_staged and not site_exceptions.has_canaries(new, draft.stops, placed):
        return len(new.rollout.waves) - 1
    if draft.running is None or new.name not in fleet.ledger.deployments:  # new or unverified
        return 0
    names = {name for each in draft.plan.changes for name in (each.node, each.before)}
    hosts = (each for each in nodes.values() if each.name in names)
    return unchanged_waves.count_unchanged_waves(draft.running, new, hosts)


def sign_and_submit_deploy(fleet: Fleet, draft: PreparedDeploy) -> None:
    """Sign the documents of a prepared deploy, and send them to the hub in one request."""
    upload_images(fleet, draft)
    documents: list[Document] = [*draft.secret_changes.documents, *draft.voters]
    deployment = draft.deployment
    documents += revision_documents(fleet, draft)
    submit_without_duplicates(fleet, documents)
    state = "accepted" if draft.plan.is_new_version else "unchanged"
    fleet.ui.print_message(f"{deployment.name}: revision {deployment.version} {state}")
    report_missing_secrets(fleet, draft)


def report_missing_secrets(fleet: Fleet, draft: PreparedDeploy) -> None:
    for title, command in targets.describe_missing(draft.secret_changes.missing).items():
        fleet.ui.print_message(f"  waiting for secret {title}: run `{command}`")


def wait_for_deploy(
    fleet: Fleet,
    draft: PreparedDeploy,
    timeout: float | None,
    *,
    allow_unplaced: bool,
    explained: Collection[str] = (),
) -> Status:
    """Wait until a submitted deploy has succeeded; raise on any other outcome.

    ``explained`` has the scheduling problems that the command has already printed.
    """
    steps = deploy.deploy_steps(
        fleet.ledger.scaled(draft.deployment),
        allow_unplaced=allow_unplaced,
        is_compose=draft.is_compose,
        is_new=draft.plan.is_new_version,
        before=draft.before,
        explained=explained,
        switched=draft.plan.switched_workloads,
    )
    if (order := draft.ending_order) and not draft.plan.is_new_version:
        # The revision is unchanged, so only the order shows that a report is from after the deploy.
        names = frozenset(draft.deployment.workloads_by_name)
        timeout = watch.wait_for_receipt(fleet.hub, order, names, timeout)
        steps.insert(0, site_stops.OrderEnded(deployment=draft.deployment, stops=draft.stops))
    status = watch.wait_for_revision(fleet, steps, timeout, is_verbose=fleet.is_verbose)
    # A replica that keeps the old value of a changed secret is healthy too.
    denied = {name: draft.secret_changes.denied.get(name, {}) for name in draft.changed_secrets}
    distribution.require_delivered(replace(draft.secret_changes, denied=denied))
    secrets = draft.secret_changes.documents
    is_changed = draft.plan.is_new_version or secrets
    if is_changed and any(each.backup for each in draft.deployment.workloads):
        before = draft.running if draft.plan.is_new_version else draft.deployment
        for line in repository_check.check_repositories(
            fleet, draft.deployment, before, status.replicas, secrets
        ):
            fleet.ui.print_message(line)
    return status
