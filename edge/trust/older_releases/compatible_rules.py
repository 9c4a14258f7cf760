"""Verification rules for the copies of deployments that are signed for older devices.

`edge.documents.older_releases.compatible` defines the copies.
"""

from msgspec.structs import replace

from edge import documents, envelope
from edge.documents import Deployment
from edge.documents.older_releases import compatible
from edge.errors import WireError
from edge.trust import host_access, operator_rules
from edge.trust.rule_input import VerificationInput
from edge.trust.verdict import Refused


def check_copy(context: VerificationInput) -> Refused | None:
    """Reject a copy that arrives on its own, and a revision whose embedded copy is invalid.

    A copy is less strict than its revision, so a hub must not be able to substitute it. A stored
    copy is allowed: 0.2.0 accepted it, and its containers have to keep running after an upgrade.
    """
    document = context.document
    if context.was_accepted or not isinstance(document, Deployment):
        return None
    if compatible.is_copy(document):
        problem = f"it is the copy of {document.name} revision {document.version} for Tutti 0.2.0"
        advice = f"if the hub has lost the full revision, deploy {document.name} again"
        return Refused(reason="wrong-kind", problem=f"{problem}; {advice}")
    return _check_embedded_copy(context, document) if document.compatible else None


def replaces_stored_copy(context: VerificationInput) -> bool:
    """Return whether a device has only the copy of this revision, which it got under 0.2.0."""
    head = context.ledger.head(context.document.stream)
    if not context.ledger.me or head is None or head.counter != context.document.counter:
        return False
    return bool(head.digest) and head.digest == compatible.copy_digest(context.document)


def _check_embedded_copy(context: VerificationInput, revision: Deployment) -> Refused | None:
    """Verify the copy like any deployment, because 0.2.0 checks no scope when it loads a file."""
    try:
        payload_type, body, signers = envelope.opened(compatible.embedded_copy(revision))
        copy = documents.parse(payload_type, body) if signers else None
    except WireError:
        copy = None
    if not isinstance(copy, Deployment) or not _is_copy_of(copy, revision):
        problem = f"`compatible` is not a signed copy of revision {revision.version}"
        return Refused(reason="malformed", problem=problem)
    return operator_rules.verify_deployment(replace(context, document=copy, signers=signers))


def _is_copy_of(copy: Deployment, revision: Deployment) -> bool:
    """Return whether only the workloads differ, and the copy mounts no further host paths.

    Each device checks the host paths of the revision against its own private folders.
    """
    expected = compatible.copy_with_workloads(revision, copy.workloads)
    return copy == expected and _host_paths(copy) <= _host_paths(revision)


def _host_paths(deployment: Deployment) -> set[str]:
    sources = (each.source for workload in deployment.workloads for each in workload.volumes)
    return set(filter(host_access.is_host_path, sources))
