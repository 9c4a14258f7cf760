"""Finds the revision that a replica really runs, with its image tags and its ``--note`` text."""

from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import HeldProgram, Image, ReplicaStatus, Workload, conditions
from edge.model.workloads import PROGRAM_FIELDS
from edge.status.revision_diff import format_image_id

NOT_STARTED_STATES = frozenset({"waiting", "pulling"})
KeptRevisions = Mapping[int, Deployment]
"""The revisions of one deployment that the hub keeps, by number."""


class RunningRevision(Struct, frozen=True, kw_only=True):
    """The revision that a replica runs; its tags and note are empty if the hub has pruned it."""

    number: int
    tags: str = ""
    note: str = ""


def container_revision(status: ReplicaStatus) -> int:
    """Return the revision of the container that does a replica's work, or 0 if there is none.

    This can differ from ``status.version``. That shows the new revision from the start of an
    update, while the old container may still run, as during a long download.
    """
    if status.old_running:
        old = conditions.find(status, conditions.OLD_CONTAINER)
        return int(old.code) if old and old.code.isascii() and old.code.isdigit() else 0
    return 0 if status.state in NOT_STARTED_STATES else status.version


def find_running(row: ReplicaRow, kept: KeptRevisions) -> RunningRevision | None:
    """Return the number, image tags and note of the revision that a replica runs, or None.

    ``kept`` has the revisions that the hub still stores. At a site under `edgectl rollout hold`,
    the result describes the earlier revision on which the site is kept.
    """
    if not row.running_revision:
        return None
    revision = kept.get(row.running_revision)
    workload = revision.workloads_by_name.get(row.workload) if revision else None
    if revision is None or workload is None:
        return RunningRevision(number=row.running_revision)
    tags = ", ".join(_list_tags(_find_hold(workload, row.site) or workload))
    number = running_number(row, kept)
    return RunningRevision(number=number, tags=tags, note=find_note(kept, number))


def running_number(row: ReplicaRow, kept: KeptRevisions) -> int:
    """Return only the number of `find_running`, or 0; cheap enough for a whole fleet."""
    revision = kept.get(row.running_revision)
    workload = revision.workloads_by_name.get(row.workload) if revision else None
    held = _find_hold(workload, row.site) if workload else None
    return held.sites[row.site] if held else row.running_revision


def _find_hold(workload: Workload, site: str) -> HeldProgram | None:
    return next((each for each in workload.held if site in each.sites), None)


def find_note(kept: KeptRevisions, number: int) -> str:
    """Return the ``--note`` text that describes revision ``number``, or "".

    A revision without a note inherits that of an earlier one with the same images and container
    settings.
    """
    noted = find_noted_revision(kept, number)
    return noted.note if noted else ""


def find_noted_revision(kept: KeptRevisions, number: int) -> Deployment | None:
    """Return the revision whose ``--note`` text describes revision ``number``, or None.

    It is the newest one up to ``number`` that has a note, and the same images and container
    settings. Commands such as `scale` and `undo` create revisions that run the same software as an
    earlier one, but do not copy its note.
    """
    if number not in kept:
        return None
    earlier = (kept[each] for each in sorted(kept, reverse=True) if each <= number)
    noted = (each for each in earlier if each.note)
    return next((each for each in noted if _programs(each) == _programs(kept[number])), None)


def _programs(revision: Deployment) -> dict[str, list[object]]:
    return {e.name: [getattr(e, name) for name in PROGRAM_FIELDS] for e in revision.workloads}


def _list_tags(program: Workload | HeldProgram) -> Iterator[str]:
    yield _format_tag(program.image)
    for path, mount in sorted(program.image_mounts.items()):
        yield f"{path} {_format_tag(mount.image)}"


def _format_tag(image: Image) -> str:
    """Return an image's tag, with its ID if the tag may be the same for two versions."""
    if image.tag in {"", "latest"}:
        return format_image_id(image)
    return f"{image.tag} ({format_image_id(image)})" if image.on_hub else image.tag
