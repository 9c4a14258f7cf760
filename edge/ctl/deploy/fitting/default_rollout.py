"""The default rollout as a `ChangedDefault`.

It adds only a rollback target to a revision, so an unchanged file has no old default to restore.
"""

from collections.abc import Iterator

from edge.ctl.deploy.loading.request import DeployRequest
from edge.ctl.deploy.revisions.undo import summarise_commands
from edge.documents import Deployment
from edge.placement import slot_kinds


def restore(request: DeployRequest, _deployed: Deployment) -> DeployRequest:
    return request


def describe(deployed: Deployment) -> Iterator[str]:
    """Yield a line for a deployment whose several replicas were last updated all at once.

    A first revision, or one from a command such as `scale`, looks the same in every release. It
    gets no line, or `doctor` would warn of each new deployment.
    """
    is_spread = any(e.every or slot_kinds.max_replicas(e) > 1 for e in deployed.workloads)
    is_update = deployed.version > 1 and not (deployed.temporary or summarise_commands(deployed))
    if is_spread and is_update and deployed.effective_rollout is None:
        yield "an update goes to one device first, and to the others once it works there"
