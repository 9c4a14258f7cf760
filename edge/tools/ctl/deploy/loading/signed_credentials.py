"""Finds the credentials that a manifest or a deployed revision has in plain text.

The rules are those of `edge.tools.ctl.compose.credentials`. A Compose project is searched while it
is converted, which encrypts most of its credentials. A manifest names its secrets itself.
"""

import dataclasses
import posixpath
from collections.abc import Iterable, Iterator

import msgspec
from msgspec.structs import replace

from edge.manifest import Draft, Manifest, user_texts
from edge.manifest.fields import format_path
from edge.model import Workload, control_labels
from edge.model.folders import Folder, FolderEntry
from edge.tools.ctl.compose import credentials
from edge.tools.ctl.output import toml
from edge.util.notices import warning_line
lazy from edge.tools.ctl.compose import secret_rules
lazy from edge.tools.ctl.compose.service import passwords, syntax


class SignedCredential(msgspec.Struct, frozen=True, kw_only=True):
    """A variable, file, value or setting that seems to hold a credential; never its content."""

    name: str
    """The entry of ``public`` that overrules the match."""
    target: str = ""
    """What a secret would replace: ``$VARIABLE``, a path, or ``VOLUME:path``."""
    advice: str = ""
    """The remedy, if no secret can take the same place."""


def find_credentials(workload: Workload) -> Iterator[SignedCredential]:
    """Yield the credentials of a workload. The files of a large folder are not part of it."""
    yield from _find_in_settings(workload)
    for container in filter(None, (workload, workload.backup_helper)):
        for target, text in container.files.items():
            yield from _find_in_file(target, FolderEntry(path="file", text=text))
        for key, table in container.value_tables.items():
            texts = {table.default or "", *table.site_overrides.values(), *table.node.values()}
            if any(credentials.is_secret_variable(key, each) for each in texts):
                advice = "use a secret with `per` instead of [values]"
                yield SignedCredential(name=key, advice=advice)
    for target, mount in workload.mounts.items():
        if mount.file:
            yield from _find_in_file(target, mount.file, mount.source)
        yield from _find_in_folder(f"{target}/", mount.folder)
    for volume, folder in workload.seeds.items():
        yield from _find_in_folder(f"{volume}:", folder)


def _find_in_settings(workload: Workload) -> Iterator[SignedCredential]:
    settings = replace(workload, files={}, mounts={}, seeds={}, value_tables={}, site_values={})
    if settings.health and settings.health.from_image:  # already readable in the image
        settings = replace(settings, health=None)
    for item in user_texts.find_user_texts(msgspec.json.decode(msgspec.json.encode(settings))):
        name = str(item.path[-1])
        if item.kind == "variable" and credentials.is_secret_variable(name, item.text):
            yield SignedCredential(name=name, target=f"${name}")
        elif item.kind in {"command", "address"} and credentials.contains_credential(item.text):
            advice = "pass it in `secrets`, as a variable or a file"
            yield SignedCredential(name=f"{workload.name}.{format_path(item.path)}", advice=advice)


def _find_in_folder(prefix: str, folder: Folder | None) -> Iterator[SignedCredential]:
    for entry in folder.entries if folder else ():
        yield from _find_in_file(prefix + entry.path, entry)


def _find_in_file(target: str, file: FolderEntry, source: str = "") -> Iterator[SignedCredential]:
    text = file.text or file.data.decode(errors="replace")
    if text and credentials.is_secret_config(text, (target, source), ()):
        yield SignedCredential(name=target, target=target)


def check_manifest(*stages: Manifest) -> Manifest:
    """Return the last of ``stages``, with its credentials listed and a warning for each.

    The earlier stages are the same manifest before a large folder became an archive.
    """
    parsed = stages[-1]
    warnings = {}
    drafts = (draft for stage in stages for draft in stage.workloads)
    seen: list[Draft] = []
    for draft in drafts:
        if draft in seen:
            continue
        seen.append(draft)
        for found in find_credentials(draft.template):
            path = _local_path(draft, found.target)
            entries = {found.name, *(secret_rules.with_parents(path) if path else ())}
            if entries.isdisjoint(parsed.public):
                name = f"./{path}" if path else found.name
                problem = f"{parsed.file}: {draft.name}: {name} looks secret, but is not encrypted"
                warnings[warning_line(f"{problem}; {_format_advice(found)}")] = name
    exposed = tuple(dict.fromkeys(warnings.values()))
    return dataclasses.replace(parsed, exposed=exposed, notices=(*parsed.notices, *warnings))


def _local_path(draft: Draft, target: str) -> str:
    """Return the local file that becomes ``target``, or "" if that is no file."""
    files = (*draft.files, *draft.mounts, *(draft.backup.files if draft.backup else ()))
    sources = {f"{each.target}/": each.source for each in files}
    sources |= {f"{each.target}:": each.source for each in draft.seeds}
    prefix = max(filter(f"{target}/".startswith, sources), key=len, default="")
    return prefix and posixpath.normpath(posixpath.join(sources[prefix], target[len(prefix) :]))


def _format_advice(found: SignedCredential) -> str:
    if found.advice:
        return found.advice
    if found.target.startswith("$") and not passwords.is_shell_variable_name(found.name):
        return passwords.VARIABLE_NAME_ADVICE
    name = syntax.to_manifest_name(posixpath.basename(found.target.rpartition(":")[2])) or "name"
    line = f"secrets = {toml.format_value({name: found.target})}"
    return f"replace it with `{line}`, and run `edgectl secret set`"


def mark_public_matches(parsed: Manifest) -> Manifest:
    """Label the workloads in which ``public`` overrules a match, so that `doctor` accepts them."""
    if not parsed.public:
        return parsed
    drafts = (dataclasses.replace(e, template=_with_mark(e.template)) for e in parsed.workloads)
    return dataclasses.replace(parsed, workloads=tuple(drafts))


def _with_mark(workload: Workload) -> Workload:
    if not any(find_credentials(workload)):
        return workload
    return replace(workload, prefer=workload.prefer | {control_labels.PUBLIC_LABEL: "true"})


def list_public_matches(workloads: Iterable[Workload]) -> list[str]:
    """Return the ``public`` list of a manifest that produces these signed workloads."""
    marked = (each for each in workloads if control_labels.PUBLIC_LABEL in each.prefer)
    return sorted({found.name for each in marked for found in find_credentials(each)})
