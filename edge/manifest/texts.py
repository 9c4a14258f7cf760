"""Files that lie beside a manifest and are signed with it, and labels in their texts.

`parse` sees the manifest alone; whoever has its folder reads the files (`with_files`).
"""

from collections.abc import Callable, Mapping
from dataclasses import replace

import msgspec

from edge import names
from edge.manifest import kernel, mounts, parts, scalars
from edge.manifest.drafts import Draft, FileDraft, Manifest
from edge.manifest.fields import Place, Table, converted
from edge.model import FILE_MAX, FILES_MAX
from edge.names import FACT_PREFIX
from edge.placement import values

COUNT_MAX = 64  # `edge.model.Workload.files`
Read = Callable[[str], bytes]
"""Returns a file by its name in the manifest; raises `OSError`."""


def files(table: Table) -> tuple[FileDraft, ...]:
    """Return the files of a workload: path in the container, and name beside it."""
    taken = {each.target: "a volume" for each in mounts.volumes(table)}
    taken |= {each.target: "a folder in memory" for each in mounts.tmpfs(table)}
    taken |= dict.fromkeys(mounts.secrets(table).values(), "a secret")
    folders = mounts.secret_folders(table)
    found = []
    for target, value, place in table.pairs("files", COUNT_MAX):
        converted(target, parts.path, place)
        _check(target, taken, folders, place)
        found.append(FileDraft(target, converted(value, scalars.text, place), place))
    return tuple(found)


def reload(table: Table) -> str:
    """Return the signal after which a program reads its files again."""
    if "reload" in table and "files" not in table:
        problem = "cannot reload what is not there: `reload` is for `files`"
        raise table.error("reload", problem)
    return table.read("reload", kernel.stop_signal, "")


def _check(
    target: str, taken: Mapping[str, str], folders: set[str], place: Place
) -> None:
    if mounts.is_systems(target) or target in mounts.PODMANS:
        problem = f"cannot put a file at {target}: the container needs what is there"
        raise place.error(problem)
    if target in taken:
        raise place.error(f"cannot put a file at {target}: {taken[target]} is there")
    if target.rpartition("/")[0] in folders:
        problem = f"cannot put a file at {target}: secrets replace that folder"
        raise place.error(f"{problem}; use another one")


def labels(texts: Mapping[str, str], place: Place) -> tuple[str, ...]:
    """Return the labels that stand in texts; raise for one that no device can have."""
    found = values.used(texts.values())
    for each in found:
        if not names.LABEL_KEY.fullmatch(each) or each.startswith(FACT_PREFIX):
            problem = f"cannot use @{{{each}}}: write a label that you gave the device"
            raise place.error(f"{problem}, or @@{{ for the text @{{ itself")
    return found


def with_files(manifest: Manifest, read: Read) -> Manifest:
    """Return a manifest with the content of all files it names."""
    drafts = tuple(_with_files(each, read) for each in manifest.workloads)
    return replace(manifest, workloads=drafts)


def _with_files(draft: Draft, read: Read) -> Draft:
    if not draft.files:
        return draft
    found = {each.target: _content(each, read) for each in draft.files}
    place = draft.files[0].place
    if (size := sum(len(text.encode()) for text in found.values())) > FILES_MAX:
        problem = f"cannot sign {size} bytes of files for a workload"
        raise place.error(f"{problem}: at most {FILES_MAX}; put them into an image")
    known = {*draft.template.values, *labels(found, place)}
    template = msgspec.structs.replace(
        draft.template, files=found, values=tuple(sorted(known))
    )
    return replace(draft, template=template)


def _content(file: FileDraft, read: Read) -> str:
    try:
        content = read(file.source)
    except OSError as error:
        why = error.strerror or error
        raise file.place.error(f"cannot read {file.source}: {why}") from error
    if len(content) > FILE_MAX:
        problem = f"cannot sign {file.source}: it has more than {FILE_MAX} bytes"
        raise file.place.error(f"{problem}; put it into an image")
    try:
        text = content.decode()
    except UnicodeDecodeError:
        text = "\0"
    if "\0" in text:
        problem = f"cannot sign {file.source}: it is no text in UTF-8"
        raise file.place.error(f"{problem}; put it into an image")
    return text
