"""Compares a folder of manifests with the fleet, and submits the changes.

Everything is read and planned before anything is signed, and all documents are
submitted together, so one invalid file changes nothing. If the hub rejects a document
because another operator was faster, the run stops there; the next `apply` does the
rest.
"""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge import trust
from edge.documents import Document, Node, Secret, SiteNetwork, Tombstone
from edge.errors import ConfigError
from edge.rollout import windows
from edge.rollout.waves import spread_key
from edge.status import rollout_status
from edge.tools.ctl.apply import (
    address_changes,
    fleet_file,
    site_changes,
    site_plan,
    value_changes,
    voter_changes,
)
from edge.tools.ctl.apply.address_changes import AddressChange
from edge.tools.ctl.apply.folder import ManifestFolder
from edge.tools.ctl.apply.site_plan import SitePlan, WantedSettings
from edge.tools.ctl.apply.voter_changes import VoterChange
from edge.tools.ctl.compose.service import syntax
from edge.tools.ctl.deploy import pipeline, submission
from edge.tools.ctl.deploy.loading import images
from edge.tools.ctl.deploy.loading.request import resolve_request
from edge.tools.ctl.deploy.planning import planner
from edge.tools.ctl.deploy.previews import evictions
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.failover.initial_voters import next_voter_list_document
from edge.tools.ctl.fleet import approval
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.output import tables
from edge.tools.ctl.output.exits import CommandExit
from edge.tools.ctl.rollout import outcome
from edge.tools.ctl.secrets.sealed import OPERATOR_PREFIX
from edge.tools.ctl.waiting.operation import DEFAULT_TIMEOUT
from edge.trust import authority
from edge.util.text_utils import join_truncated, pluralise


class ChangeSet(Struct, frozen=True, kw_only=True):
    """The changes that `edgectl apply` would sign to make the fleet match a folder."""

    drafts: tuple[PreparedDeploy, ...]
    """One prepared, unsigned deploy per manifest, including unchanged manifests."""
    nodes: tuple[Node, ...] = ()
    """The updated settings (`node` documents) of the devices whose labels change."""
    voter_changes: tuple[VoterChange, ...] = ()
    sites: SitePlan = SitePlan()
    addresses: tuple[AddressChange, ...] = ()
    """The unchanged floating addresses that are not in effect."""
    deletions: tuple[Tombstone, ...] = ()
    unfinished: tuple[str, ...] = ()
    """The unchanged deployments of which an online device still runs an older revision."""
    label_warnings: tuple[str, ...] = ()
    """What the label changes in ``nodes`` do to running replicas."""

    @property
    def changed_deploys(self) -> tuple[PreparedDeploy, ...]:
        """Return the prepared deploys that differ from what the fleet already has."""
        drafts = self.drafts
        return tuple(d for d in drafts if d.plan.is_new_version or d.voters or d.changed_secrets)

    @property
    def watched_deploys(self) -> tuple[PreparedDeploy, ...]:
        """Return the changed deploys, followed by the failed and unfinished ones."""
        changed = self.changed_deploys
        others = (each for each in self.drafts if each not in changed)
        return (*changed, *(e for e in others if e.has_failed or e.plan.name in self.unfinished))

    @property
    def secret_deliveries(self) -> tuple[PreparedDeploy, ...]:
        """Return the unchanged deploys that approve a device or send it a secret."""
        changed = self.changed_deploys
        return tuple(
            draft
            for draft in self.drafts
            if draft.secret_changes.newly_approved
            or _device_secrets(draft.secret_changes.documents)
            if draft not in changed
        )

    @property
    def count(self) -> int:
        deploys = (*self.changed_deploys, *self.secret_deliveries)
        sites = [each for each in self.sites.changes if each.documents]
        return sum(map(len, (deploys, self.nodes, self.voter_changes, sites, self.deletions)))


def _device_secrets(documents: Sequence[Document]) -> list[Secret]:
    copies = (each for each in documents if isinstance(each, Secret) and not each.is_removed)
    return [each for each in copies if not each.recipient.startswith(OPERATOR_PREFIX)]


def compute_changes(  # noqa: PLR0913 - four are flags
    fleet: Fleet,
    folder: ManifestFolder,
    *,
    is_pruned: bool = False,
    is_dry: bool = False,
    is_as_written: bool = False,
    leaves_data: bool = False,
) -> ChangeSet:
    """Return the changes that would make the fleet match a folder."""
    fleet_name = fleet.context.fleet
    fleet_file.check_target_fleet(folder.fleet, fleet_name, file=folder.path)
    if is_pruned and not folder.fleet.set:
        problem = "cannot prune: this folder has no set name to mark its deployments"
        advice = f'write set = "shops" into its {fleet_file.FLEET_FILE_NAME}, and apply it once'
        raise ConfigError(f"{problem}: {advice}")
    lookups = [images.ManifestImages(fleet, each) for each in folder.manifests]
    for parsed in folder.manifests:
        planner.load_state(fleet.snapshot, parsed.name, (e.template for e in parsed.workloads))
    rows = replace(fleet.snapshot.status(), labels=folder.fleet.labels, voters=folder.fleet.voters)
    requests = [
        resolve_request(parsed, lookup, rows)
        for parsed, lookup in zip(folder.manifests, lookups, strict=True)
    ]
    rows, nodes = pipeline.label_devices(fleet, rows, requests, is_dry=is_dry)
    new_voters = tuple(voter_changes.plan_voter_changes(fleet, rows.voters, rows.nodes, nodes))
    sites, addresses = _plan_sites(fleet, folder.fleet.sites)
    drafts = []
    for resolved in requests:
        request = replace(
            resolved,
            labels=rows.labels,
            addresses={each.site: each.after.get("address", "") for each in sites.changes},
            set=folder.fleet.set,
            is_as_written=is_as_written,
            is_dry=is_dry,
            leaves_data=leaves_data,
        )
        drafts.append(pipeline.fit_and_prepare(fleet, request))
    pruned = _pruned(fleet, folder) if is_pruned else ()
    replaced = {e.plan.name for e in drafts if e.plan.is_new_version} | {e.name for e in pruned}
    nodes, label_warnings = evictions.check_label_changes(
        fleet, nodes, leaves_data=leaves_data, is_dry=is_dry, replaced=replaced
    )
    return ChangeSet(
        drafts=tuple(drafts),
        nodes=nodes,
        label_warnings=label_warnings,
        voter_changes=new_voters,
        sites=sites,
        addresses=addresses,
        deletions=pruned,
        unfinished=tuple(each.plan.name for each in drafts if is_unfinished(fleet, each, rows)),
    )


def _plan_sites(fleet: Fleet, listed: WantedSettings) -> tuple[SitePlan, tuple[AddressChange, ...]]:
    """Return the changes of the sites, and the unchanged addresses that are not in effect."""
    wanted = dict(listed)
    if defaults := wanted.pop(fleet_file.ALL_SITES, None):
        scope = fleet.local_operator.scope
        for site in sorted(fleet.snapshot.sites() | wanted.keys()):
            if authority.scope_covers_device(scope, site, {}):
                wanted[site] = {**defaults, **wanted.get(site, {})}
    planned = site_changes.plan(fleet, wanted, can_create=True)
    site_changes.require_valid(planned)
    records = value_changes.new_records(planned)
    fleet.snapshot.planned_values = {site: each.texts for site, each in records.items()}
    changed = {each.site for each in planned.documents if isinstance(each, SiteNetwork)}
    unchanged = [site for site in wanted if "address" in wanted[site] and site not in changed]
    return planned, tuple(address_changes.not_in_effect(fleet, unchanged))


def is_unfinished(fleet: Fleet, draft: PreparedDeploy, rows: FleetStatus) -> bool:
    """Return whether an online device is still updating to an unchanged revision."""
    replicas = (row for row in rows.replicas if row.deployment == draft.plan.name)
    is_settled = all(e.is_working and e.revision >= draft.deployment.version for e in replicas)
    if draft.plan.is_new_version or is_settled:
        return False
    rollout, _ = fleet.hub.get_rollout_status(draft.plan.name)
    if (
        rollout is None
        or rollout.phase == "waiting"
        or rollout_status.is_paused_by_operator(rollout)
    ):
        return False
    updating = outcome.updating_replicas(rollout)
    settings = draft.deployment.rollout
    window = settings.window if settings else None
    if not (settings and window) or any(each.version == rollout.version for each in updating):
        return bool(updating)
    # A device that receives its assignment too late waits for the next window, without a reason.
    return any(
        each.reason
        or windows.is_open(
            windows.at_site(window, each.site, fleet.ledger.site_values(each.site)),
            fleet.now(),
            spread_key(settings, each.node, each.site),
        )
        for each in updating
    )


def _pruned(fleet: Fleet, folder: ManifestFolder) -> tuple[Tombstone, ...]:
    """Return deletion records for this folder's deployments whose manifests were removed."""
    in_folder = {each.name for each in folder.manifests}
    known = fleet.snapshot.deployments()
    set_name = folder.fleet.set
    signed = {name for name, each in known.items() if each.set == set_name}
    if signed and signed.isdisjoint(in_folder):
        problem = (
            f"cannot prune every deployment of set {set_name!r} ({join_truncated(sorted(signed))})"
        )
        advice = "if this is the right folder, run `edgectl apply` without --prune first"
        raise ConfigError(f"{problem}: {folder.path} has none of these deployments; {advice}")
    for file in folder.other_yaml:
        if (name := syntax.to_manifest_name(file.partition(".")[0])) in signed - in_folder:
            problem = f"cannot delete {name}: {file} exists but is not a Compose file"
            raise ConfigError(f"{problem}; fix it, or remove it from {folder.path}")
    return tuple(map(fleet.build_deployment_tombstone, sorted(signed - in_folder)))


def ownership_conflict(change: ChangeSet, folder: ManifestFolder) -> str:
    """Return an error if `apply` would change deployments that another folder owns, else ""."""
    conflicts = join_truncated(
        f"{each.before.name} belongs to set {each.before.set!r}"
        for each in change.changed_deploys
        if each.before and each.before.set not in {"", folder.fleet.set}
    )
    return conflicts and f"{conflicts}; to move these deployments to this set, use --adopt"


def fleet_setting_changes(change: ChangeSet) -> list[tuple[str, str, str]]:
    """Return the changes caused by ``fleet.toml`` as (object, setting, value) rows."""
    rows = [(f"node/{e.name}", "label", tables.format_labels(e.labels)) for e in change.nodes]
    for voter_change in change.voter_changes:
        before = ", ".join(voter_change.before) or "none"
        after = ", ".join(voter_change.after)
        rows.append((f"site/{voter_change.site}", "voters", f"{before} → {after}"))
    return [*rows, *site_plan.describe(change.sites)]


def format_changes(change: ChangeSet) -> str:
    """Return the changes as a table for the user."""
    if not (change.count or change.unfinished or change.addresses):
        return f"{pluralise(len(change.drafts), 'manifest')}: nothing to change"
    rows = fleet_setting_changes(change)
    for draft in change.changed_deploys:
        rows.append((draft.plan.name, "update" if draft.before else "create", _details(draft)))
    rows += [(e.plan.name, "secrets", "send to more devices") for e in change.secret_deliveries]
    rows += [(name, "wait", "the last rollout has not finished") for name in change.unfinished]
    if sites := join_truncated(each.network.site for each in change.addresses):
        rows.append((f"site/{sites}", "wait", "the address setting is not in effect"))
    rows += [(each.name, "delete", "no longer in the folder") for each in change.deletions]
    return tables.format_table(("NAME", "CHANGE", "DETAILS"), rows)


def _details(draft: PreparedDeploy) -> str:
    secrets = join_truncated(f"secret {name}" for name in draft.changed_secrets)
    if not draft.plan.is_new_version:
        return secrets or f"revision {draft.plan.version}"
    problems = (*draft.plan.unplaced, *(f"security: {e}" for e in draft.plan.new_weakenings))
    changed = join_truncated(each.name for each in draft.plan.parts)
    return "; ".join(filter(None, (changed, secrets, *problems)))


def submit_changes(fleet: Fleet, change: ChangeSet, timeout: float | None) -> CommandExit | None:
    """Sign all changes and submit them to the hub in one request.

    Labels and values go first, as replicas use them. A document that several manifests need is
    submitted once. If a site's quorum members (voters) change in several steps, the later steps are
    submitted separately. The error of a site's settings is returned, because the rest goes on.
    """
    time_limit = DEFAULT_TIMEOUT if timeout is None else timeout
    for draft in change.drafts:
        submission.upload_images(fleet, draft)
    site_changes.require_unchanged(fleet, change.sites)
    networks = [each for each in change.sites.documents if isinstance(each, SiteNetwork)]
    documents: list[Document] = [*change.nodes]
    documents += (each for each in change.sites.documents if not isinstance(each, SiteNetwork))
    for voter_change in change.voter_changes:
        voter_changes.wait_for_voter_majority(fleet, voter_change.site, time_limit)
        documents.append(next_voter_list_document(fleet, voter_change.site, voter_change.steps[0]))
    for draft in change.drafts:
        documents += [*draft.secret_changes.documents, *draft.voters]
        documents += submission.revision_documents(fleet, draft)
    # Networks go last, so that no rejected document leaves an address changed but unconfirmed.
    _submit_and_report(fleet, (*documents, *change.deletions, *networks))
    for draft in change.drafts:
        submission.report_missing_secrets(fleet, draft)
    error = site_changes.await_changes(fleet, change.sites, timeout, change.addresses)
    addresses = (*address_changes.in_plan(change.sites), *change.addresses)
    if error or addresses:
        report = str(error) if error else address_changes.summarise_sites(fleet, addresses)
        for line in report.splitlines():
            fleet.ui.print_message(line)
    for voter_change in change.voter_changes:
        voter_changes.submit_remaining_steps(fleet, voter_change, time_limit)
    return error


def _submit_and_report(fleet: Fleet, documents: Sequence[Document]) -> None:
    """Submit documents, and print the devices that they approve and the secrets that they send."""
    names = {device: each.member.name for device, each in fleet.ledger.members.items()}
    devices = (each.device for each in documents if isinstance(each, Node))
    scopes_before = {device: trust.approvers(fleet.ledger, device) for device in devices}
    submission.submit_without_duplicates(fleet, documents)
    approvals = [
        f"approved {names[device]} ({device})"
        for device, scopes in scopes_before.items()
        if trust.approvers(fleet.ledger, device) - scopes
    ]
    for line in approval.summarise_approvals(approvals, approvals):
        fleet.ui.print_message(line)
    recipients: dict[str, set[str]] = {}
    for secret in _device_secrets(documents):
        recipients.setdefault(secret.name, set()).add(names[secret.recipient])
    for name, nodes in recipients.items():
        fleet.ui.print_message(f"sent secret {name} to {', '.join(sorted(nodes))}")
