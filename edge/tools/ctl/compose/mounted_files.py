"""Decides how the mounted files and read-only folders of a Compose project are sent.

Plain text files stay in the manifest's `files`, which can be reloaded and which every release
supports. All others go into `mounts`.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

import msgspec

from edge import folders
from edge.envelope import PAYLOAD_MAX
from edge.manifest.config_files import MAX_FILE_COUNT
from edge.model import FILE_MAX, FILES_MAX
from edge.model.folders import FolderEntry
from edge.model.substitution import LABEL_PLACEHOLDER_PATTERN
from edge.tools.ctl.compose.models import (
    ComposeProject,
    FolderMount,
    InlineConfig,
    ManifestField,
    Notice,
    Translation,
    WarningNotice,
    manifest_fields,
)
from edge.tools.ctl.compose.placeholders import has_placeholder
from edge.util.units import KIB

RESERVED_BYTES_PER_WORKLOAD = 3 * KIB
"""Bytes reserved for what signing adds, such as image digests and rollout waves."""
Outcomes = Mapping[str, Sequence[Translation]]


def fit_folders(outcomes: Outcomes, project: ComposeProject) -> dict[str, list[Translation]]:
    """Mark the read-only folders that do not fit in the deployment, and travel as images.

    The smallest folders are signed first. Each service that mounts a folder has its own copy.
    """
    room = PAYLOAD_MAX - RESERVED_BYTES_PER_WORKLOAD * len(outcomes)
    size_by_source: dict[str, int] = {}
    for own in outcomes.values():
        for field in manifest_fields(own):
            room -= len(repr((field.path[1:], field.value)).encode())
            if isinstance(field, FolderMount):
                size = size_by_source.get(str(field.value), 0)
                if size > PAYLOAD_MAX:
                    continue
                size += PAYLOAD_MAX * folders.needs_archive(field.folder)
                size_by_source[str(field.value)] = size + folders.encoded_size(field.folder)
            elif file := read_file(field, own, project):
                room -= len(msgspec.json.encode(file))
    sent = set()
    for size, source in sorted((size, source) for source, size in size_by_source.items()):
        if (room := room - size) >= 0:
            sent.add(source)
    return {name: [*_with_volumes(own, sent)] for name, own in outcomes.items()}


def _with_volumes(own: Sequence[Translation], sent: set[str]) -> Iterator[Translation]:
    fields = manifest_fields(own)
    taken = {f"{e.value}:".split(":")[1] for e in fields if e.path[0] == "volumes"}
    taken |= {str(e.value).partition(":")[0] for e in fields if e.path[0] == "tmpfs"}
    for each in own:
        if not isinstance(each, FolderMount):
            yield each
        elif each.value not in sent and each.path[1] in taken:
            yield from each.fallback
        elif each.value not in sent:
            yield msgspec.structs.replace(each, is_archived=True)
        elif (target := each.path[1]) in taken:
            problem = f"{target} is mounted twice, so {each.value} is mounted file by file"
            yield WarningNotice(f"{problem}; remove one of the mounts", each.at)
            for path in (entry.path for entry in each.folder.entries if not entry.is_folder):
                yield ManifestField(("files", f"{target}/{path}"), f"{each.value}/{path}", each.at)
        else:
            yield each


def read_file(
    field: ManifestField, own: Sequence[Translation], project: ComposeProject
) -> FolderEntry | None:
    """Return the file of an entry in `files`; None for other fields, or if it is unreadable."""
    if field.path[:-1] != ("files",) or not isinstance(field.value, str):
        return None
    for each in own:
        if isinstance(each, InlineConfig) and each.name == field.value:
            return folders.file_entry("file", 0o644, each.text.encode())
    with suppress(OSError):  # loading the manifest reports it
        path = posixpath.normpath(posixpath.join(project.folder, field.value))
        if isinstance(file := project.files.read_mount(path), FolderEntry):
            return file
    return None


def choose_keys(own: Sequence[Translation], project: ComposeProject) -> Iterator[Translation]:
    """Move a workload's files to `mounts` unless `files` delivers them unchanged."""
    paths = {each.path for each in manifest_fields(own)}
    secrets = {each.path: each.value for each in manifest_fields(own) if each.path[0] == "secrets"}
    targets = [*secrets.values(), *(path[-1] for path in paths if path[0] in {"files", "mounts"})]
    size = count = 0
    for each in own:
        if not isinstance(each, ManifestField):
            yield each
            continue
        is_own = "x-edge" in each.at.path
        if each.path[0] == "permissions" and not is_own and each.path[1] not in targets:
            continue  # a later entry has replaced its secret, or `files` has no permissions
        file = None if is_own else read_file(each, own, project)
        field = each
        if file is not None:
            fits = size + len(file.content) <= FILES_MAX and count < MAX_FILE_COUNT
            is_plain = _is_plain_text(file) and ("permissions", each.path[1]) not in paths
            if fits and is_plain:
                size += len(file.content)
                count += 1
            else:
                field = ManifestField(("mounts", each.path[1]), each.value, each.at)
        yield field
        if field.path[0] == "mounts" and ("reload",) in paths:
            yield Notice(f"{field.value} is not reloaded: a change replaces the container", each.at)


def is_template(file: FolderEntry) -> bool:
    """Return whether a mounted file seems to expect a device's label."""
    return len(file.text) <= FILE_MAX and LABEL_PLACEHOLDER_PATTERN.search(file.text) is not None


def template_notices(own: Sequence[Translation], project: ComposeProject) -> Iterator[Translation]:
    """Yield a warning for each mount whose ``@{label}`` stays as it is."""
    for field in manifest_fields(own):
        if "x-edge" in field.at.path:
            continue
        entries = _mounted_entries(field, own, project)
        templates = [each for each in entries if is_template(each)]
        if not templates:
            continue
        advice = "mount a template with `x-edge: { files: { TARGET: FILE } }` instead"
        if project.takes_placeholders and any(has_placeholder(each.text) for each in templates):
            yield WarningNotice(f"values are not inserted into {field.value}; {advice}", field.at)
        elif not project.reading and _could_be_templates(entries):
            problem = f"@{{…}} in {field.value} is not replaced with a device's label"
            yield WarningNotice(f"{problem}; {advice}", field.at)


def _could_be_templates(entries: Sequence[FolderEntry]) -> bool:
    """Return whether the files would fit in `files`; a web site's ``@{…}`` has another meaning."""
    files = [each for each in entries if not each.is_folder]
    fits = len(files) <= MAX_FILE_COUNT and sum(len(each.content) for each in files) <= FILES_MAX
    return fits and all(map(_is_small_text, files))


def _mounted_entries(
    field: ManifestField, own: Sequence[Translation], project: ComposeProject
) -> Sequence[FolderEntry]:
    if isinstance(field, FolderMount):
        return field.folder.entries
    file = read_file(field, own, project)
    return () if file is None else (file,)


def _is_small_text(file: FolderEntry) -> bool:
    return not file.data and len(file.content) <= FILE_MAX


def _is_plain_text(file: FolderEntry) -> bool:
    return _is_small_text(file) and not (file.is_executable or is_template(file))
