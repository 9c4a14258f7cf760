"""Decides which workloads, and so which secrets and volumes, must stay on encrypted devices."""

from edge.documents import Deployment
from edge.encryption.labels import is_encrypted
from edge.model import Workload
from edge.names import ENCRYPTED_LABEL
from edge.placement import colocation

REQUIREMENT = f'require = {{ "{ENCRYPTED_LABEL}" = "true" }}'


def requires_encryption(deployment: Deployment, workload: Workload) -> bool:
    """Return whether a workload, or one that must run beside it, needs an encrypted device."""
    return any(
        is_encrypted(each.require) or each.every == f"{ENCRYPTED_LABEL}=true"
        for each in colocation.colocated_workloads(deployment, workload)
    )


def shared_secret_problem(deployment: Deployment) -> str:
    """Return which secret of an encrypted workload another one would take to a plain device."""
    protected = [each for each in deployment.workloads if requires_encryption(deployment, each)]
    owners = {secret: each.name for each in protected for secret in each.all_secrets}
    for workload in deployment.workloads:
        shared = sorted(owners.keys() & workload.all_secrets.keys())
        if shared and workload not in protected:
            return (
                f"{owners[shared[0]]} requires encryption, but {workload.name} would take its"
                f" secret {shared[0]} to a plain disk; add `{REQUIREMENT}` to {workload.name},"
                " or give it a secret of its own"
            )
    return ""
