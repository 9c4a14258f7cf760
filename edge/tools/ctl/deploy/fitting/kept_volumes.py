"""Keeps an existing volume where a new revision would mount a read-only folder instead.

Tutti 0.2.0 turned a folder that it could not send into a volume, which the user filled by hand.
Mounting the local folder there would hide that data.
"""

from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from edge.model import Volume, Workload
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.compose.service import syntax


def keep_volumes(
    workloads: Sequence[Workload],
    before: Collection[Workload],
    is_empty: Callable[[str], bool] | None = None,
) -> tuple[tuple[Workload, ...], tuple[str, ...]]:
    """Return the workloads with the volumes of the previous revision kept, and warnings."""
    # A volume that nothing could write to has no data.
    writable = {v.source for each in before for v in each.volumes if not v.read_only}
    mounted = {(v.source, v.target) for each in before for v in each.volumes}
    old_secrets = {path for each in before for path in each.secrets.values()}
    kept = []
    warnings = []
    for original in workloads:
        workload = original
        for target, mount in original.mounts.items():
            names = [e for e in volume_names(mount.source) if (e, target) in mounted]
            if mount.folder is None or not names or names[0] not in writable:
                continue
            if is_empty and is_empty(names[0]):
                continue
            inside = {path for path in workload.secrets.values() if path.startswith(f"{target}/")}
            unsent = inside - old_secrets  # they would hide files of the volume
            workload = with_volume(workload, Volume(source=names[0], target=target), unsent)
            paths = join_truncated(sorted(unsent))
            secrets = f" Its secret files are not sent either: {paths}." if unsent else ""
            warnings.append(
                f"{workload.name}: {mount.source} is not sent, because {target} stays on the"
                f" existing volume {names[0]}.{secrets} Update the volume with `edgectl cp`; to"
                " mount the local folder instead, rename that folder"
            )
        kept.append(workload)
    return tuple(kept), tuple(warnings)


def volume_names(folder: str) -> tuple[str, str]:
    """Return the usual name of the volume that stands in for a Compose folder, and its fallback."""
    name = syntax.to_manifest_name(folder) or "folder"
    return name, syntax.to_manifest_name(f"{name}-folder")


def with_volume(workload: Workload, volume: Volume, unsent: Collection[str]) -> Workload:
    """Replace a mounted folder with a volume, and drop the secret files ``unsent``."""
    return replace(
        workload,
        volumes=(*workload.volumes, volume),
        mounts={path: each for path, each in workload.mounts.items() if path != volume.target},
        secrets={name: path for name, path in workload.secrets.items() if path not in unsent},
        permissions={path: e for path, e in workload.permissions.items() if path not in unsent},
    )
