"""Reports which volumes a deploy fills from local folders, and which it leaves unchanged.

A seed is the copy of a local folder that a new volume starts with.
"""

import shlex
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from edge import folders
from edge.ctl.deploy.downgrade import COMPOSE_SCHEMA
from edge.ctl.deploy.impact import ImpactInput
from edge.ctl.deploy.plan import DeployPlan
from edge.documents import Deployment
from edge.errors import ConfigError
from edge.manifest.drafts import LocalFolder
from edge.model.folders import Folder
from edge.names import NodeName
from edge.placement import volumes
from edge.text_utils import join_truncated

MAX_LISTED_FILES = 100


def add_seed_notes(
    plan: DeployPlan,
    inputs: ImpactInput,
    local: Mapping[str, LocalFolder],
    changed_secrets: Collection[str],
) -> DeployPlan:
    """Return the preview with each seed's files, and a warning if a volume will not have them."""
    after, notes, warnings = inputs.after, [], []
    seeds = volumes.seeds_by_volume(after.workloads)
    for volume, source in sorted(local.items()):
        digests = _seed_digests_by_device(plan, inputs, volume)
        new = [node for node, digest in digests.items() if digest is None]
        if (seed := seeds.get(volume)) is None:
            if refusal := _outgrown_mount_refusal(plan, inputs, volume, source):
                warnings.append(refusal)
            elif new:
                warnings.append(_format_unsent_warning(inputs, volume, source, new))
            if source.problem and (existing := [node for node in digests if node not in new]):
                copy = _format_copy(after, volume, source, existing)
                problem = f"edits to {source.path} are not sent"
                warnings.append(f"{problem}; to overwrite the volume's files, run {copy}")
            continue
        if not seed.entries:  # it only sets the owner
            continue
        subject = (
            f"a new volume {volume} starts with"
            if new
            else f"the initial content of volume {volume} is"
        )
        notes.append(f"{subject} {source.path}: {_list_files(seed)}")
        has_new_secret = any(f"{after.name}/{e.secret}" in changed_secrets for e in seed.entries)
        current = {None} if has_new_secret else {None, folders.digest(seed)}
        if outdated := [node for node, digest in digests.items() if digest not in current]:
            warnings.append(_format_outdated_warning(after, volume, source, outdated))
    return replace(plan, notes=(*plan.notes, *notes), warnings=(*plan.warnings, *warnings))


def check_outgrown_mounts(
    plan: DeployPlan, inputs: ImpactInput, local: Mapping[str, LocalFolder]
) -> None:
    """Raise if an empty volume would replace a folder that the current revision mounts."""
    refusals = (_outgrown_mount_refusal(plan, inputs, *each) for each in sorted(local.items()))
    if message := "\n".join(filter(None, refusals)):
        raise ConfigError(message)


def _outgrown_mount_refusal(
    plan: DeployPlan, inputs: ImpactInput, volume: str, source: LocalFolder
) -> str:
    """Return the error for a new, empty volume in place of a signed read-only folder, or ""."""
    before = {each.name: each.mounts for each in inputs.before.workloads} if inputs.before else {}
    users = {
        workload.name
        for workload in inputs.after.workloads
        for each in workload.volumes
        if each.source == volume
        and (mount := before.get(workload.name, {}).get(each.target)) is not None
        and mount.folder is not None
    }
    placed = {each.node for each in plan.changes if each.workload in users}
    # If a device reports no volumes, filling the volume would not clear this error.
    known = {str(name) for name, view in inputs.nodes.items() if view.volumes is not None}
    digests = _seed_digests_by_device(plan, inputs, volume)
    nodes = [node for node, digest in digests.items() if digest is None and node in placed & known]
    if not (source.problem and nodes):
        return ""
    command = " && ".join(_format_restore(plan.name, volume, source, node) for node in nodes)
    return (
        f"cannot deploy {plan.name}: an empty volume would replace {source.path}, which can no "
        f"longer be sent: {source.problem}. Shrink the folder, or create and fill the volume with "
        f"`{command}` and deploy again"
    )


def _seed_digests_by_device(
    plan: DeployPlan, inputs: ImpactInput, volume: str
) -> dict[str, str | None]:
    """Return, for each device that will mount a volume, its seed's digest; None if it is new."""
    users = {each.name for each in inputs.after.workloads if volume in volumes.named_volumes(each)}
    before = inputs.before.workloads if inputs.before else ()
    earlier = volumes.seeds_by_volume(before).get(volume)
    old_users = {each.name for each in before if volume in volumes.named_volumes(each)}
    old_nodes = {each.before for each in plan.changes if each.workload in old_users}
    digests: dict[str, str | None] = {}
    for node in sorted({e.node for e in plan.changes if e.node and e.workload in users}):
        view = inputs.nodes.get(NodeName(node))
        if view is not None and view.volumes is not None:
            stored = (e for e in view.volumes if (e.deployment, e.volume) == (plan.name, volume))
            digests[node] = next((each.seed for each in stored), None)
        elif node in old_nodes:  # devices report no volumes while any of them runs 0.2.0
            digests[node] = folders.digest(earlier) if earlier else ""
        else:
            digests[node] = None
    return digests


def _list_files(seed: Folder) -> str:
    names = [
        each.path + ("/" if each.is_folder else " (encrypted)" if each.secret else "")
        for each in seed.entries
    ]
    hidden = len(names) - MAX_LISTED_FILES
    return ", ".join(names[:MAX_LISTED_FILES]) + (f" and {hidden} more" if hidden > 0 else "")


def _format_unsent_warning(
    inputs: ImpactInput, volume: str, source: LocalFolder, nodes: list[str]
) -> str:
    """Return the warning for a volume that starts empty, with the command that fills it."""
    name, view = inputs.after.name, inputs.nodes.get(NodeName(nodes[0]))
    problem = (
        f"{source.path} is not sent, so volume {volume} on {join_truncated(nodes)} starts empty"
    )
    problem += f": {source.problem}" if source.problem else ""  # else an earlier warning says why
    if view is not None and 0 < view.schema < COMPOSE_SCHEMA:  # it cannot restore a volume
        copy = _format_copy(inputs.after, volume, source, nodes)
        return f"{problem}. To fill it after the deploy, run {copy}"
    command = _format_restore(name, volume, source, nodes[0])
    return (
        f"{problem}. To fill it, run `{command}`{_other_devices_hint(nodes)} before you deploy, or "
        f"later between `edgectl stop {name}` and `edgectl start {name}`"
    )


def _format_restore(deployment: str, volume: str, source: LocalFolder, node: str) -> str:
    """Return the command that creates and fills a volume that is not in use."""
    target = f"volume/{deployment}/{volume}@{node}:/"
    return shlex.join(("edgectl", "cp", "--archive", "--merge", source.path, target))


def _format_outdated_warning(
    deployment: Deployment, volume: str, source: LocalFolder, nodes: list[str]
) -> str:
    return (
        f"{source.path} differs from the initial content of volume {volume} on "
        f"{join_truncated(nodes)}, and a deploy never changes an existing volume. "
        "To overwrite the volume's files, run "
        f"{_format_copy(deployment, volume, source, nodes)}. If no service writes to the folder, "
        "mount it with `:ro` (`mounts` in a manifest), so that each deploy applies your edits"
    )


def _format_copy(deployment: Deployment, volume: str, source: LocalFolder, nodes: list[str]) -> str:
    """Return the commands that copy a folder into a volume in use, and restart its services."""
    target = f"volume/{deployment.name}/{volume}@{nodes[0]}:/"
    services = (e for e in deployment.workloads if volume in volumes.named_volumes(e) and not e.run)
    commands = [shlex.join(("edgectl", "cp", f"{source.path}/.", target))]
    commands += (f"edgectl restart {deployment.name}/{each.name}" for each in services)
    return f"`{' && '.join(commands)}`{_other_devices_hint(nodes)}"


def _other_devices_hint(nodes: list[str]) -> str:
    return " (repeat for each of the other devices)" if nodes[1:] else ""
