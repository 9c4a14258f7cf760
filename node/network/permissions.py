"""What the daemon may do on a workload's behalf, by the scope of its signers."""

from edge.documents import Deployment
from edge.registry.access import Access
from edge.services import egress
from edge.services.egress import EgressPolicy
from edge.trust import authority, host
from node.containers.replica import Replica
from node.desired.agent import Agent


def egress_policy(agent: Agent, replica: Replica) -> EgressPolicy:
    """Return what the daemon may connect to for a replica, as of now."""
    published: dict[int, egress.Endpoint] = {}
    for container in agent.here.containers:
        if container.deployment == replica.deployment and container.is_running:
            published |= egress.published_ports(container.ports, container.address)
    revision = agent.revisions.get((replica.deployment, _version(agent, replica)))
    return EgressPolicy(
        has_host_access=revision is not None and _has_host_access(agent, revision),
        is_host_network=replica.workload.network == "host",
        services=egress.callable_services(
            agent.ledger.deployments, replica.deployment, replica.workload.name
        ),
        published=published,
    )


def is_image_confined(agent: Agent, image: str) -> bool:
    """Return whether no deployment with host access uses an image."""
    return not any(_has_host_access(agent, each) for each in _users(agent, image))


def registry_access(agent: Agent, image: str) -> Access | None:
    """Return the login for an image, considering whose deployments use it."""
    scopes = {each.scope for each in _users(agent, image)}
    return agent.device.registry_access(image, scopes)


def _users(agent: Agent, image: str) -> list[Deployment]:
    return [
        revision
        for revision in agent.revisions.values()
        if any(
            each.reference == image
            for workload in revision.workloads
            for each in workload.images
        )
    ]


def _version(agent: Agent, replica: Replica) -> int:
    """Return the revision that asks for a replica's connections now.

    A probe or subscription outlives the revision that started it if the next one
    leaves it unchanged.
    """
    wanted = egress.destinations(replica.workload)
    for current in agent.replicas():
        if current.slot == replica.slot:
            is_same = egress.destinations(current.workload) == wanted
            return current.version if is_same else replica.version
    return replica.version


def _has_host_access(agent: Agent, revision: Deployment) -> bool:
    ledger, signers = agent.ledger, frozenset[str]()
    if revision is ledger.deployments.get(revision.name):
        signers = ledger.signed.get(revision.stream, signers)
    elif revision.scope:  # the ledger has the signers of the newest revision only
        signers = agent.device.store.signers(revision.name, revision.version)
    return authority.signers_cover(ledger, revision.scope, signers, host.covers)
