"""Sends devices the secrets and registry logins that they lack."""

from edge.ctl.fleet import approval
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.ctl.secrets import eligibility, login_recipients, registry_logins, targets
from edge.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.text_utils import join_truncated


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
    parts += [distributor.seal_for_deployment(each) for each in selected]
    registries = login_recipients.registry_login_prefixes(selected)
    registry_logins.fetch_logins(fleet, registries)
    for registry in registries:
        parts.append(registry_logins.share_registry_login(distributor, registry, selected))
    for part in parts:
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
        problems += (f"{title} was never set" for title in targets.describe_missing(unset))
        problems += (f"{key}: {why[name]}" for key, why in part.denied.items() if name in why)
    if problems:
        raise CommandExit(ExitCode.FAILURE, join_truncated(problems, separator="; "))


def submit_secrets(fleet: Fleet, result: SecretChanges) -> int:
    """Submit encrypted secrets to the hub and print notices; return how many were submitted."""
    if result.documents:
        fleet.submit(*result.documents)
    for note in approval.summarise_approvals(result.notes, result.approval_notes):
        fleet.ui.print_message(note)
    for title, command in targets.describe_missing(result.missing).items():
        fleet.ui.print_message(f"secret {title} was never set; run `{command}`")
    return len(result.documents)


def unverified_deployments(fleet: Fleet) -> list[str]:
    """Return the deployments that run, but whose revisions this machine rejected."""
    rejected = (stream.partition("/") for stream in fleet.store.used_versions)
    names = {name for kind, _, name in rejected if kind == "deployment"}
    return sorted(e for e in names - fleet.ledger.deployments.keys() if fleet.snapshot.replicas(e))
