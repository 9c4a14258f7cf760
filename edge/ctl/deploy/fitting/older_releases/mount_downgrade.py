"""Downgrades mounts and host paths for Tutti 0.2.0; see `downgrade`."""

from msgspec.structs import replace

from edge import substitution
from edge.ctl.compose.service import syntax
from edge.errors import ConfigError
from edge.manifest.config_files import MAX_FILE_COUNT
from edge.model import FILE_MAX, FILES_MAX, Volume, Workload
from edge.model.folders import FolderEntry, Mount


def without_mounts(workload: Workload) -> tuple[Workload, str]:
    """Send text files as `files`. A folder with anything else becomes an empty volume."""
    texts = dict(workload.files)
    volumes = [*workload.volumes]
    losses = []
    secrets = workload.secrets
    for target, mount in sorted(workload.mounts.items(), key=lambda item: item[1].file is None):
        entries = _files(target, mount)
        added = {path: substitution.escape_placeholders(e.text) for path, e in entries.items()}
        added |= texts
        sizes = [len(text.encode()) for text in added.values()]
        fits = len(sizes) <= MAX_FILE_COUNT and sum(sizes) <= FILES_MAX
        fits = fits and not (mount.folder and mount.folder.archive)
        if fits and max(sizes, default=0) <= FILE_MAX and not any(e.data for e in entries.values()):
            texts = added
            losses += [f"{target} is merged with the image's files"] * bool(mount.folder)
            losses += [f"{at} is not executable" for at, e in entries.items() if e.is_executable]
        elif mount.folder is not None:
            name = syntax.to_manifest_name(mount.source) or "folder"
            volumes.append(Volume(source=name, target=target))
            secrets = {n: at for n, at in secrets.items() if not at.startswith(f"{target}/")}
            losses.append(f"{mount.source} is not sent; fill the volume {name} with `edgectl cp`")
        else:
            problem = f"cannot send {mount.source}: Tutti 0.2.0 supports only small text files"
            raise ConfigError(f"{problem}; upgrade the hub and the devices, or use an image")
    labels = tuple(sorted({*workload.values, *substitution.referenced_labels(texts.values())}))
    plain = replace(workload, mounts={}, files=texts, values=labels, secrets=secrets)
    return replace(plain, volumes=tuple(volumes)), "; ".join(losses)


def _files(target: str, mount: Mount) -> dict[str, FolderEntry]:
    if mount.file is not None:
        return {target: mount.file}
    entries = mount.folder.entries if mount.folder else ()
    return {f"{target}/{each.path}": each for each in entries if not each.is_folder}


def without_permissions(workload: Workload) -> tuple[Workload, str]:
    """Use the default modes and owners."""
    loss = "secrets belong to the container's user, and modes and owners are ignored"
    return replace(workload, permissions={}), loss if workload.permissions else ""


def without_created_folders(workload: Workload) -> tuple[Workload, str]:
    """Require host paths to exist."""
    volumes = tuple(replace(each, create=False) for each in workload.volumes)
    loss = "host paths must exist on the device" if volumes != workload.volumes else ""
    return replace(workload, volumes=volumes), loss


def without_timezone(workload: Workload) -> tuple[Workload, str]:
    """Use the image's time zone."""
    loss = "/etc/localtime is ignored; set the TZ variable" if workload.timezone else ""
    return replace(workload, timezone=""), loss
