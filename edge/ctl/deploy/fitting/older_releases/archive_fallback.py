"""Replaces large Compose folders with empty volumes, for machines that cannot transfer them."""

import posixpath

from msgspec.structs import replace

from edge.ctl.deploy.fitting import kept_volumes
from edge.ctl.deploy.loading.request import DeployRequest
from edge.envelope import PAYLOAD_MAX
from edge.manifest.drafts import LocalFolder
from edge.model import Volume, Workload
from edge.placement import volumes
from edge.secrets import secret_files
from edge.util.units import KIB


def without_archives(request: DeployRequest, reason: str) -> DeployRequest:
    """Return a request without large folders; ``reason`` says why they cannot go via the hub."""
    problem = f"it does not fit in the deployment ({PAYLOAD_MAX // KIB}KiB in all), and {reason}"
    local = dict(request.local_folders)
    workloads = []
    taken = volumes.all_named_volumes(request.workloads)
    seeded = [k for k, e in volumes.seeds_by_volume(request.workloads).items() if e.archive]
    for volume in seeded:
        local[volume] = LocalFolder(local[volume].path, problem, local[volume].is_read_only)
    for original in request.workloads:
        workload = original
        for volume in seeded:
            workload = secret_files.without_seed(workload, volume)
        for target, mount in original.mounts.items():
            if mount.folder and mount.folder.archive:
                preferred, alternative = kept_volumes.volume_names(mount.source)
                name = alternative if preferred in taken else preferred
                path = posixpath.normpath(posixpath.join(request.project_folder, mount.source))
                local[name] = LocalFolder(path, problem, is_read_only=True)
                workload = _with_volume(workload, Volume(source=name, target=target))
        workloads.append(workload)
    return replace(request, workloads=tuple(workloads), local_folders=local)


def _with_volume(workload: Workload, volume: Volume) -> Workload:
    inside = {at for at in workload.secrets.values() if at.startswith(f"{volume.target}/")}
    return kept_volumes.with_volume(workload, volume, inside)
