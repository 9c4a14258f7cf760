"""Finds the devices that lack a secret, by the rules with which `edgectl` chooses recipients."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge import placement, trust
from edge.documents import Deployment
from edge.names import NodeName, deployment_of
from edge.secrets import secret_values
from edge.status.recipient_choice import RecipientCandidates, choose_recipients
from hub.fleet import devices
from hub.store.state import FleetView, SecretRecipients


def choose_all_recipients(view: FleetView) -> SecretRecipients:
    """Return the devices that should hold each value. This runs the scheduler, so it is slow."""
    deployments = [
        each
        for each in view.ledger.deployments.values()
        if any(workload.all_secrets for workload in each.workloads)
    ]
    nodes = tuple(
        devices.to_scheduler_node(
            each, view.sealed.get(each.device, frozenset()), view.former_slots.get(name, ())
        )
        for name, each in sorted(view.statuses.items())
        if deployments and not each.is_revoked
    )
    current = placement.held(deployments, view.placement.places)
    candidates = RecipientCandidates(nodes=nodes, current=current)
    return {
        (each.name, each.version): tuple(_needed_values(view, each, candidates))
        for each in deployments
    }


def _needed_values(
    view: FleetView, deployment: Deployment, candidates: RecipientCandidates
) -> Iterator[tuple[str, NodeName]]:
    """Yield (value, device). An unapproved device counts only if no other can replace it."""
    approved = tuple(e for e in candidates.nodes if _is_approved(view, e.name, deployment))
    secrets = secret_values.workloads_by_secret(deployment.name, deployment.workloads)
    for secret, per in secrets:
        name = secret.partition("/")[2]
        chosen = set(choose_recipients(deployment, name, replace(candidates, nodes=approved)))
        if len(approved) < len(candidates.nodes):
            ideal = set(choose_recipients(deployment, name, candidates))
            if len(ideal) > len(chosen):
                chosen |= ideal.difference(each.name for each in approved)
        for node in sorted(chosen):
            yield secret_values.value_on_device(secret, per, view.statuses[node].site, node), node


def find_undelivered(view: FleetView, recipients: SecretRecipients) -> dict[str, list[str]]:
    """Map each value to the recipients that lack its newest version, even if it was never set."""
    ledger = view.ledger
    undelivered: dict[str, list[str]] = {}
    for deployment in ledger.deployments.values():
        needed = recipients.get((deployment.name, deployment.version), ())
        values = {value for value, _ in needed}
        newest = {e: max(ledger.secrets.get(e, {}).values(), default=1) for e in values}
        for value, node in needed:
            status = view.statuses.get(node)
            if status is None or status.is_revoked:
                continue
            if ledger.secrets.get(value, {}).get(status.device, 0) < newest[value]:
                undelivered.setdefault(value, []).append(node)
    return undelivered


def find_unapproved(
    view: FleetView, undelivered: Mapping[str, Sequence[str]]
) -> dict[str, frozenset[str]]:
    """Map each deployment that has undelivered secrets to the devices that may not hold them."""
    deployments = (view.ledger.deployments[name] for name in set(map(deployment_of, undelivered)))
    return {
        each.name: frozenset(node for node in view.statuses if not _is_approved(view, node, each))
        for each in deployments
    }


def _is_approved(view: FleetView, node: NodeName, deployment: Deployment) -> bool:
    return bool({"", deployment.scope} & trust.approvers(view.ledger, view.statuses[node].device))
