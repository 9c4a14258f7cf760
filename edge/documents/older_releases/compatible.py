"""The compatible copy of a deployment: the same revision, in a form that Tutti 0.2.0 can read.

Only revisions that `edgectl` 0.3.0 signed contain one. A device stores it where 0.2.0 looks for
deployments, so that the device can be downgraded (docs/adr/0021-compatible-copy.md).
"""

from msgspec.structs import replace

from edge import envelope
from edge.documents.base import Document
from edge.documents.operator_signed import Deployment
from edge.errors import WireError
from edge.model import Workload

COPY_MARKER = "sha256:" + "c" * 64
"""The ``parent`` of every copy. No document has this digest, and 0.2.0 devices ignore the field."""
RUNS_COPY_REASON = "runs the revision as Tutti 0.2.0 would; upgrade the device"
"""The end of a replica's ``reason`` while its device runs the copy."""


def is_copy(document: Document) -> bool:
    """Return whether a document is the compatible copy of a revision."""
    return isinstance(document, Deployment) and document.parent == COPY_MARKER


def embedded_copy(document: Document) -> bytes:
    """Return the signed copy that a document contains, or b""."""
    return document.compatible.encode() if isinstance(document, Deployment) else b""


def copy_digest(document: Document) -> str:
    """Return the digest of the copy that a document contains, or ""."""
    data = embedded_copy(document)
    try:
        return envelope.decode(data).digest if data else ""
    except WireError:
        return ""


def without_copy(revision: Deployment) -> Deployment:
    """Return a revision without its embedded copy, for output."""
    return replace(revision, compatible="")


def copy_with_workloads(revision: Deployment, workloads: tuple[Workload, ...]) -> Deployment:
    """Return a revision's unsigned copy, without the fields that 0.2.0 cannot read."""
    return replace(
        revision,
        workloads=workloads,
        parent=COPY_MARKER,
        compatible="",
        temporary=False,
        grant="",
        origins={},
        note="",
    )
