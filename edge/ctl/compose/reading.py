"""A Compose file as the manifest that it becomes, with its own places in errors."""

import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import msgspec

from edge import manifest
from edge.compose import project
from edge.compose.picking import Picked
from edge.compose.project import Asked, Converted
from edge.compose.shapes import Beside, SecretSource
from edge.ctl.output import terminal, toml
from edge.errors import ManifestError
from edge.manifest import Draft, Manifest
from edge.manifest.reading import TEXT_MAX
from edge.model import FILE_MAX

USUAL = ("compose", "docker-compose", "stdin")
"""Begin names that say nothing: Compose then takes that of the folder."""
SECTION = "services"
Made = TypeVar("Made")


def convert(text: str, file: str, beside: Beside, picked: Picked) -> Converted:
    """Return the manifest for a Compose file; raise `ManifestError`, also its own."""
    stem = Path(file).name.partition(".")[0]
    name = Path(file).resolve().parent.name if stem.startswith(USUAL) else stem
    asked = Asked(file=file, name=name, environment=dict(os.environ), picked=picked)
    found = project.convert(text, asked, beside)
    written = toml.manifest(found.content)
    if (size := len(written.encode())) > TEXT_MAX:
        problem = f"cannot use this: with its env files it converts to {size} bytes"
        advice = "mount large settings as files instead"
        raise ManifestError(f"{problem}, at most {TEXT_MAX}; {advice}", file=file)
    _told(found, lambda: manifest.parse(written, file=file))
    remarks = (*found.remarks, *_unread(file))
    return msgspec.structs.replace(found, remarks=remarks)


def read(text: str, file: str, beside: Beside, picked: Picked) -> Manifest:
    """Return a Compose file as a manifest with its files; say what became otherwise."""
    found = convert(text, file, beside, picked)
    for each in found.remarks:
        terminal.tell(each)
    folder = Path(file).parent

    def near(name: str) -> bytes:
        known = found.files.get(name)
        return beside.read(str(folder / name)) if known is None else known.encode()

    def whole() -> Manifest:
        written = manifest.parse(toml.manifest(found.content), file=file)
        return manifest.with_files(written, near)

    written = _told(found, whole)
    drafts = tuple(_placed(each, found) for each in written.workloads)
    given = {each.name: _value(each, beside) for each in found.secrets}
    optional = frozenset(each.name for each in found.secrets if each.is_optional)
    return replace(
        written,
        workloads=drafts,
        section=SECTION,
        given=given,
        optional_secrets=optional,
    )


def _unread(file: str) -> Iterator[str]:
    """Yield a remark on the file by which Compose would change this one."""
    path = Path(file)
    for suffix in (".yaml", ".yml") if path.suffix else ():
        other = path.with_name(f"{path.stem}.override{suffix}")
        if os.path.lexists(other):
            yield f"{other} is not read: put what it says into {path.name}"


def _value(secret: SecretSource, beside: Beside) -> bytes:
    """Return a secret that a Compose file names or has in itself."""
    if not secret.file:
        return secret.text.encode()
    try:
        content = beside.read(secret.file)
    except OSError as error:
        why = error.strerror or error
        raise secret.at.error(f"cannot read {secret.file}: {why}") from error
    if len(content) > FILE_MAX:
        problem = f"cannot seal {secret.file}: it has {len(content)} bytes"
        raise secret.at.error(f"{problem}, and a secret holds at most {FILE_MAX}")
    return content


def _told(found: Converted, make: Callable[[], Made]) -> Made:
    """Have an error of the manifest name the place in the Compose file."""
    try:
        return make()
    except ManifestError as error:
        raise found.error(error) from error


def _placed(draft: Draft, found: Converted) -> Draft:
    """Return a workload that knows its lines in the Compose file."""
    image, ports = (
        found.places.get(("workload", draft.name, key)) for key in ("image", "ports")
    )
    return replace(
        draft,
        line=image.node.line if image else 0,
        ports_line=ports.node.line if ports else 0,
    )
