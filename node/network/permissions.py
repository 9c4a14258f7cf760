"""Egress policy and registry logins that the daemon uses on a workload's behalf.

Both depend on the permission scope of the operators who signed the deployment.
"""

from msgspec.structs import replace

from edge.documents import Deployment
from edge.registry.access import RegistryAccess
from edge.services import egress
from edge.services.egress import EgressPolicy
from edge.trust import authority, grants, host_access
from node.containers.replica import Replica
from node.desired.agent import Agent
from node.network import policy_view


def egress_policy(agent: Agent, replica: Replica) -> EgressPolicy:
    """Return which destinations the daemon may connect to for a replica."""
    published: dict[int, egress.Endpoint] = {}
    for container in agent.observed.containers:
        if container.deployment == replica.deployment and container.is_running:
            published |= egress.published_ports(container.ports, container.address)
    revision = agent.revisions.get((replica.deployment, _active_revision(agent, replica)))
    caller = (replica.deployment, replica.workload.name)
    deployments = policy_view.build_view(agent).for_caller(*caller)
    return EgressPolicy(
        has_host_access=revision is not None and _has_host_access(agent, revision),
        is_host_network=replica.workload.network == "host",
        services=egress.allowed_service_endpoints(deployments, *caller),
        published=published,
    )


def is_image_unprivileged(agent: Agent, image: str) -> bool:
    """Return True unless a deployment with access to the host uses this image."""
    return not any(_has_host_access(agent, each) for each in _revisions_using(agent, image))


def registry_login_for_image(agent: Agent, image: str) -> RegistryAccess | None:
    """Return the registry credentials to pull an image with, or None.

    Which credentials apply depends on the permissions of the operators who deployed the image.
    """
    scopes = {each.scope for each in _revisions_using(agent, image)}
    return agent.device.registry_credentials(image, scopes)


def _revisions_using(agent: Agent, image: str) -> list[Deployment]:
    return [
        revision
        for revision in agent.revisions.values()
        if any(each.reference == image for w in revision.workloads for each in w.all_images)
    ]


def _active_revision(agent: Agent, replica: Replica) -> int:
    """Return the deployment revision whose permissions apply to a replica's connections.

    A health check or subscription keeps running across a rollout if the new revision does not
    change it, so it can outlive the revision that started it.
    """
    destinations = egress.workload_destinations(replica.workload)
    for current in agent.replicas():
        if current.slot == replica.slot:
            # An edit of `collect` restarts no health check, and the collector follows it itself.
            workload = replace(current.workload, collect=replica.workload.collect)
            is_same = egress.workload_destinations(workload) == destinations
            return current.version if is_same else replica.version
    return replica.version


def _has_host_access(agent: Agent, revision: Deployment) -> bool:
    ledger = agent.ledger
    signers = frozenset[str]()
    if revision is ledger.site_revisions.get(revision.name):
        signers = ledger.signed.get(revision.stream, signers)
    elif revision.scope:  # the ledger has the signers of the newest revision only
        signers = agent.device.store.deployment_signing_keys(revision.name, revision.version)
        signers = grants.authorising_keys(revision, signers)
    is_allowed = host_access.has_host_access
    return authority.signers_still_authorised(ledger, revision.scope, signers, is_allowed)
