"""Decides how a deploy replaces a revision that this machine cannot verify.

A thief may have signed that revision, so the new one copies nothing from it, and does not vouch for
it as its parent. It is only compared with the manifest, and named by number as the rollback target.
Devices that never accepted it still reject it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge import documents
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, ImageOrigin
from edge.model import Workload, control_labels
from edge.model.control_labels import SCHEDULED_SINCE_LABEL
from edge.rollout import replacement
from edge.status import revision_diff
from edge.tools.ctl.build import origins
from edge.trust import grants
from edge.util.text_utils import join_truncated


def is_already_running(before: Deployment, after: Deployment, rows: Iterable[ReplicaRow]) -> bool:
    """Return whether a revision only signs again what every replica runs, so needs no waves."""
    revisions = {row.revision for row in rows if row.deployment == before.name}
    return (
        revisions == {before.version} == {after.fallback}
        and before.together == after.together
        and not _changed_workloads(before, after)
    )


def scope_problem(before: Deployment, scope: str) -> str:
    """Return why the user must choose a scope, or "" if the default ``scope`` changes nothing."""
    if before.scope == scope:
        return ""
    owner = f"scope {before.scope!r}" if before.scope else "the whole fleet"
    keep, change = (f"--scope {each}" if each else "--fleet-wide" for each in (before.scope, scope))
    problem = f"revision {before.version} cannot be verified, and belongs to {owner}"
    return f"{problem}; pass {keep} to keep that, or {change} to change it"


def released_images_problem(
    running: Deployment, workloads: Sequence[Workload], written: Mapping[str, ImageOrigin]
) -> str:
    """Return why the user must choose the images, or "" if the deploy undoes no release."""
    images = grants.target_images(workloads)
    unchanged = {  # the user may have removed `deploy_keys` together with the key
        name: origin
        for name, origin in running.origins.items()
        if name in images and documents.identity(images[name]) == origin.digest
    }
    released = origins.images_to_keep(running, workloads, {**unchanged, **written})
    undone = ", ".join(
        f"{name} runs the released image {image.pinned}{image.tag and f' (tag {image.tag})'}"
        for name, image in released.items()
        if image.digest != images[name].digest
    )
    return undone and (
        f"revision {running.version} cannot be verified, and {undone}; if you trust that image, "
        "write it into the manifest; to deploy the manifest's image instead, pass --as-written"
    )


def replacement_warnings(before: Deployment, after: Deployment) -> Iterator[str]:
    """Yield what replacing an unverified revision changes, and what runs if that fails."""
    if changed := _changed_workloads(before, after):
        parts = (e for e in revision_diff.diff_revisions(before, after) if e.name in changed)
        fields = (f"{e.name} ({join_truncated(f.path for f in e.fields) or e.kind})" for e in parts)
        yield f"this differs from unverified revision {before.version} in {join_truncated(fields)}"
    if after.fallback:
        yield (
            f"a failure rolls back to revision {after.fallback}, which was not verified; if a thief"
            " may have signed it, deploy without [rollout] to replace it everywhere at once"
        )
    if before.set and not after.set:
        yield f"{after.name} leaves set {before.set!r} until you run `edgectl apply` on its folder"


def _changed_workloads(before: Deployment, after: Deployment) -> set[str]:
    old, new = (
        {e.name: control_labels.without_labels(e, SCHEDULED_SINCE_LABEL) for e in each.workloads}
        for each in (before, after)
    )
    return (old.keys() ^ new.keys()) | {
        name
        for name in old.keys() & new.keys()
        if replace(old[name], image=new[name].image) != new[name]
        or not replacement.can_keep_container(old[name], new[name])
    }
