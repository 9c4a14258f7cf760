"""Sends devices the secrets and registry logins that they lack."""

from collections.abc import Iterable

from edge.documents import Secret
from edge.registry.access import login_secret_name
from edge.tools.ctl.fleet import approval
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.rollout.old_revisions import fetch_held
from edge.tools.ctl.secrets import (
    eligibility,
    login_recipients,
    recipients,
    registry_logins,
    sealed,
    sharing,
    targets,
)
from edge.tools.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.tools.ctl.secrets.inventory import StoredValue
from edge.util.text_utils import join_truncated


def sync_secrets(
    distributor: SecretDistributor, deployment: str = ""
) -> tuple[list[SecretChanges], list[str]]:
    """Sync one deployment or all; return the submitted changes and the skipped deployments."""
    fleet = distributor.holders.fleet
    deployments = fleet.snapshot.deployments()
    if deployment and deployment not in deployments:
        raise not_found(f"there is no deployment {deployment!r}; see `edgectl get deployments`")
    unverified = [] if deployment else unverified_deployments(fleet)
    for name in unverified:
        fleet.ui.print_message(f"warning: skipped {name}: cannot verify it; deploy it again")
    selected = (deployments[deployment],) if deployment else fleet.permitted_deployments()
    parts = [] if deployment else [distributor.approve_pending_devices()]
    selected = (*selected, *(held for each in selected for held in fetch_held(fleet, each)))
    parts += [distributor.seal_for_deployment(each) for each in selected]
    registries = login_recipients.registry_login_prefixes(selected)
    registry_logins.fetch_logins(fleet, registries)
    for registry in registries:
        parts.append(registry_logins.share_registry_login(distributor, registry, selected))
    submitted: set[str] = set()
    for part in parts:  # two revisions of a deployment may need the same copy
        part.documents = [each for each in part.documents if each.stream not in submitted]
        submitted.update(each.stream for each in part.documents if isinstance(each, Secret))
        submit_secrets(fleet, part)
    return parts, unverified


def sync_for_device(fleet: Fleet, name: str) -> None:
    """Sync all deployments without approving any device; raise if this one may lack a secret."""
    fleet.snapshot.secrets()
    fleet.snapshot.deployments()
    holders = eligibility.load_eligibility(fleet, fleet.snapshot.status(), lambda _: False)
    parts, unverified = sync_secrets(SecretDistributor(holders=holders))
    problems = [f"cannot verify deployment {each}" for each in unverified]
    for part in parts:
        unset = [each for each in part.missing if name in part.sealed[each]]
        never_set = _never_set(fleet, unset)
        problems += (f"{title} was never set" for title in targets.describe_missing(never_set))
        problems += (f"{each} needs a countersignature" for each in unset if each not in never_set)
        problems += (f"{key}: {why[name]}" for key, why in part.denied.items() if name in why)
    if problems:
        raise CommandExit(ExitCode.FAILURE, join_truncated(problems, separator="; "))


def submit_secrets(fleet: Fleet, result: SecretChanges) -> int:
    """Submit encrypted secrets to the hub and print notices; return how many were submitted."""
    if result.documents:
        fleet.submit(*result.documents)
    for note in approval.summarise_approvals(result.notes, result.approval_notes):
        fleet.ui.print_message(note)
    for title, command in targets.describe_missing(_never_set(fleet, result.missing)).items():
        fleet.ui.print_message(f"secret {title} was never set; run `{command}`")
    return len(result.documents)


def _never_set(fleet: Fleet, missing: list[str]) -> list[str]:
    """Return those of the ``missing`` secrets that nobody has ever set.

    A secret also counts as missing if its signer was removed or has expired. That one needs a
    countersignature instead, and is left out.
    """
    if not missing:
        return []
    lapsed = (each.document for each in fleet.snapshot.rejected.values() if each.is_lapsed)
    names = {each.name for each in lapsed if isinstance(each, Secret) and not each.is_removed}
    return [name for name in missing if name not in names]


def require_readable(fleet: Fleet, values: Iterable[StoredValue]) -> None:
    """Raise if a deployment uses a secret whose newest value this machine cannot verify."""
    verified = fleet.ledger.secrets
    lost = [e for e in values if sealed.newest_secret_version(verified.get(e.name, {})) < e.version]
    if not lost:
        return
    names = (*fleet.ledger.deployments, *unverified_deployments(fleet))
    revisions = list(filter(None, map(fleet.snapshot.newest_revision, names)))
    devices = fleet.snapshot.devices().values()
    used = {name for each in revisions for name in recipients.usable_values(each, devices)}
    logins = set(map(login_secret_name, login_recipients.registry_login_prefixes(revisions)))
    # A login that only devices have may be a logout, which nothing could replace.
    if needed := [e for e in lost if e.name in used or (e.name in logins and e.lapsed_operators)]:
        problem = f"cannot send {sharing.format_titles(needed)} to new devices"
        remedies = "; ".join(sorted({sharing.format_remedy(fleet, each) for each in needed}))
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {remedies}")


def unverified_deployments(fleet: Fleet) -> list[str]:
    """Return the deployments that run, but whose revisions this machine rejected."""
    rejected = (stream.partition("/") for stream in fleet.store.used_versions)
    names = {name for kind, _, name in rejected if kind == "deployment"}
    return sorted(e for e in names - fleet.ledger.deployments.keys() if fleet.snapshot.replicas(e))
