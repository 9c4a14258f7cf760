"""Refuses network access beyond an operator's scope before anything is signed.

Devices enforce the same limits when they connect or open a port. They still accept the
document, so deployments that were signed earlier keep loading.
"""

from collections.abc import Iterable

from edge.ctl.deploy.clashes import SiteClash
from edge.documents import Deployment, Scope
from edge.errors import TrustError
from edge.services import egress
from edge.trust import host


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
