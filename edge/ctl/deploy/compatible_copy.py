"""Embeds a copy for Tutti 0.2.0 in a new revision (`edge.documents.compatible`)."""

from collections.abc import Callable

from msgspec.structs import replace

from edge import documents, envelope
from edge.ctl.deploy.fitting import downgrade
from edge.documents import Deployment, compatible, schemas
from edge.errors import ConfigError, WireError

OLD_DEVICE = f"a device that is downgraded to Tutti {downgrade.OLD_RELEASE}"


def add_copy(revision: Deployment, sign: Callable[[Deployment], bytes]) -> tuple[Deployment, str]:
    """Return the revision with its signed copy, or without one and the reason as a warning."""
    revision = compatible.without_copy(revision)
    if schemas.required_schema(revision)[0] < downgrade.COMPOSE_SCHEMA:
        return revision, ""
    try:
        workloads, _ = downgrade.downgrade_workloads(revision.workloads, downgrade.COPY_STEPS)
    except ConfigError:
        return revision, _warning(revision, "it mounts a large or binary file")
    copy = compatible.copy_with_workloads(revision, workloads)
    number, field = schemas.required_schema(copy)
    if number >= downgrade.COMPOSE_SCHEMA:
        return revision, _warning(revision, f"it uses `{field}`")
    try:
        complete = replace(revision, compatible=sign(copy).decode())
    except WireError as error:
        return revision, _warning(revision, str(error))
    # Signing may lengthen numbers (1 becomes 1.0), so leave some room.
    if len(documents.encode(complete)) > envelope.PAYLOAD_MAX * 0.98:
        return revision, _warning(revision, "its files are too large to be sent twice")
    note = f"note: {OLD_DEVICE} cannot run the releases of {revision.name}"
    return complete, note if revision.grant else ""


def _warning(revision: Deployment, reason: str) -> str:
    return f"warning: {OLD_DEVICE} cannot run {revision.name}: {reason}"
