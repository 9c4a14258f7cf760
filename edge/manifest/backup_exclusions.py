"""Parses ``backup.exclude``, and checks it against the volumes that the backup covers."""

from collections.abc import Iterator, Sequence

from edge.errors import ManifestError
from edge.manifest import scalars
from edge.manifest.fields import Place
from edge.model import Workload
from edge.placement import volumes
from edge.util.text_utils import join_truncated


def parse_entry(value: object) -> str:
    """Parse one ``backup.exclude`` entry: a volume, a path inside one, or a host folder."""
    text = scalars.parse_text(value)
    entry = text.rstrip("/") or text
    names = entry.removeprefix("/").split("/")
    if entry != "/" and not {"", ".", ".."}.isdisjoint(names):
        advice = 'write a volume, a path in one such as "data/cache", or a mounted host folder'
        raise scalars.invalid_value_error(value, advice)
    if "**" in entry:
        advice = 'a wildcard matches within one folder, so write each level, as in "data/*/cache"'
        raise scalars.invalid_value_error(value, advice)
    return entry


def find_errors(owner: Workload, unit: Sequence[Workload], top: Place) -> Iterator[ManifestError]:
    """Yield the errors in the ``backup.exclude`` list of the workload ``owner``.

    Each entry must match a mount of ``unit``, the workloads that are backed up with it. The list
    must not exclude every writable volume. ``top`` is the manifest's root, for locating errors.
    """
    if not owner.excluded_from_backup:
        return
    place = top.at("workload", owner.name, "backup", "exclude")
    named = volumes.all_named_volumes(unit)
    sources = {mount.source for member in unit for mount in member.volumes}
    for index, entry in enumerate(owner.excluded_from_backup):
        if entry not in sources and entry.partition("/")[0] not in named:
            yield place.at(index).error(f"cannot exclude {entry}: {_describe_remedy(entry, unit)}")
    writable = {source for member in unit for source in volumes.writable_mount_sources(member)}
    if (writable & named) and (writable & named) <= {*owner.excluded_from_backup}:
        yield place.error("cannot exclude every writable volume: keep one, or remove `backup`")


def _describe_remedy(entry: str, unit: Sequence[Workload]) -> str:
    mounts = [mount for member in unit for mount in member.volumes]
    for mount in sorted(mounts, key=lambda each: -len(each.target)):
        is_host_folder = mount.source.startswith("/")
        if is_host_folder and entry.startswith(f"{mount.source}/"):
            return f'a host folder can only be excluded as a whole; write "{mount.source}"'
        if f"{entry}/".startswith(f"{mount.target}/"):
            rest = "" if is_host_folder else entry.removeprefix(mount.target)
            return f'that is a path in the container; write "{mount.source}{rest}"'
    sources = join_truncated(sorted({each.source for each in mounts}))
    return f"the backup covers no such volume or host folder; begin with one of {sources}"
