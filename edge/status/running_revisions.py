"""Decides which revision a replica really runs, and names it by its image tags and its note."""

from collections.abc import Callable, Iterator

from msgspec import Struct

from edge import conditions
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import HeldProgram, Image, ReplicaStatus, Workload
from edge.status.revision_diff import format_image_id

NOT_STARTED_STATES = frozenset({"waiting", "pulling"})
RevisionLookup = Callable[[str, int], Deployment | None]
"""Returns a deployment's revision by its number, or None if the hub no longer has it."""


class RunningRevision(Struct, frozen=True, kw_only=True):
    """What a replica runs. The texts are empty if the hub no longer has the revision."""

    number: int
    tags: str = ""
    note: str = ""


def container_revision(status: ReplicaStatus) -> int:
    """Return the revision of the container that does a replica's work, or 0 if there is none.

    A device reports the new revision from the start of an update, such as a long download.
    """
    if status.old_running:
        old = conditions.find(status, conditions.OLD_CONTAINER)
        return int(old.code) if old and old.code.isascii() and old.code.isdigit() else 0
    return 0 if status.state in NOT_STARTED_STATES else status.version


def find_running(row: ReplicaRow, find_revision: RevisionLookup) -> RunningRevision | None:
    """Return what a replica runs. At a held site, that is the revision of the held program."""
    if not row.running_revision:
        return None
    revision = find_revision(row.deployment, row.running_revision)
    workload = revision.workloads_by_name.get(row.workload) if revision else None
    if revision is None or workload is None:
        return RunningRevision(number=row.running_revision)
    held = next((each for each in workload.held if row.site in each.sites), None)
    tags = ", ".join(_list_tags(held or workload))
    if held is None:
        return RunningRevision(number=revision.version, tags=tags, note=revision.note)
    number = held.sites[row.site]
    origin = find_revision(row.deployment, number)
    return RunningRevision(number=number, tags=tags, note=origin.note if origin else "")


def _list_tags(program: Workload | HeldProgram) -> Iterator[str]:
    yield _format_tag(program.image)
    for path, mount in sorted(program.image_mounts.items()):
        yield f"{path} {_format_tag(mount.image)}"


def _format_tag(image: Image) -> str:
    """Return an image's tag, with its ID if the tag may be the same for two versions."""
    if image.tag in {"", "latest"}:
        return format_image_id(image)
    return f"{image.tag} ({format_image_id(image)})" if image.on_hub else image.tag
