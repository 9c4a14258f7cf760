"""Chooses the local folders that are sent as seeds, and encrypts their credentials.

A seed is the initial content of a new volume.
Seeds get the space that the rest of the deployment leaves, the smallest first; the others travel as
images. A folder that cannot be sent is no error: its volume starts empty.
"""

import copy
import hashlib
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, cast

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge import folders, manifest
from edge.ctl.compose import credentials
from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import ProjectFiles, SecretSource
from edge.ctl.compose.project import ConversionResult
from edge.ctl.compose.sealing import SECRETS_MAX
from edge.ctl.compose.service import syntax
from edge.ctl.output import toml
from edge.envelope import PAYLOAD_MAX
from edge.errors import ManifestError
from edge.manifest.drafts import LocalFolder, Manifest
from edge.manifest.parser import MAX_MANIFEST_BYTES
from edge.model import FILE_MAX
from edge.model.folders import Folder, FolderEntry
from edge.text_utils import join_truncated
from edge.units import KIB

RESERVED_BYTES, RESERVED_BYTES_PER_WORKLOAD = 8 * KIB, 3 * KIB
"""Room for what signing adds: the header and rollout waves, and each image's digests and ports."""
KEY_STORE_SUFFIXES = (".der", ".gpg", ".jks", ".kdbx", ".keystore", ".keytab", ".p12", ".pfx")
_SQL_PASSWORD = re.compile(r"(?i)\b(?:PASSWORD|IDENTIFIED\s+(?:WITH\s+\w+\s+)?BY)\s+'[^']")
Tables = dict[str, dict[str, Any]]


class _Candidate(Struct, frozen=True, kw_only=True):
    """A folder that can be sent if there is room."""

    volume: str
    source: str
    """The folder, relative to the Compose file."""
    size: int
    """The bytes that it takes in the deployment at least."""
    is_empty: bool
    """An empty seed still makes the volume writable for the container's user."""
    secrets: Mapping[str, str]
    """Secret name → path in the folder."""


def without_seeds(result: ConversionResult) -> ConversionResult:
    """Return a conversion in which every volume starts empty."""
    tables = cast("Tables", result.content["workload"])
    bare = {name: {k: v for k, v in e.items() if k != "seeds"} for name, e in tables.items()}
    return replace(result, content={**result.content, "workload": bare})


def choose_seeds(
    result: ConversionResult, bare: Manifest, files: ProjectFiles
) -> tuple[ConversionResult, dict[str, LocalFolder]]:
    """Return a conversion with the seeds that can be sent, and each volume's folder.

    ``bare`` is the loaded manifest without any seed.
    """
    base = posixpath.dirname(bare.file)
    known = {value.decode(errors="replace").strip() for value in bare.given.values()} - {""}
    candidates, local, origins, is_read_only, notices = [], {}, {}, {}, []
    for volume, (source, at) in _requested_seeds(result).items():
        path, origins[volume] = posixpath.normpath(posixpath.join(base, source)), at
        is_read_only[volume] = path not in result.writable_folders
        try:
            folder, skipped = files.read_folder(path)
            candidates.append(_candidate(volume, source, folder, known))
        except OSError as error:
            local[volume] = LocalFolder(path, _explain(error))
            continue
        local[volume] = LocalFolder(path)
        if skipped:
            why = "only files, folders and links within the project are sent"
            place = f"{at.node.file}:{at.node.line}"
            notices.append(
                f"warning: {place}: {path} is sent without {join_truncated(skipped)}: {why}"
            )
    empty = {each.volume for each in candidates if each.is_empty}
    content, secrets = without_seeds(result).content, list(result.secrets)
    room = signed_bytes_max(bare) - len(msgspec.json.encode([e.template for e in bare.workloads]))
    for each in sorted(candidates, key=lambda each: (each.size, each.volume)):
        path, extended = local[each.volume].path, _with_seed(content, each)
        if problem := _obstacle(extended, room - each.size):
            local[each.volume] = LocalFolder(path, problem)
            continue
        content, room = extended, room - each.size
        secrets += _secret_sources(each, path, origins[each.volume])
    local = {
        volume: LocalFolder(folder.path, folder.problem, is_read_only[volume])
        for volume, folder in local.items()
        if volume not in empty
    }
    notices[:0] = result.notices
    return replace(result, content=content, secrets=(*secrets,), notices=(*notices,)), local


def signed_bytes_max(bare: Manifest) -> int:
    """Return the room for seeded workloads, even if all optional secrets become plain text."""
    used = len(msgspec.json.encode([bare.given[name] for name in bare.optional_secrets]))
    return PAYLOAD_MAX - used - RESERVED_BYTES - RESERVED_BYTES_PER_WORKLOAD * len(bare.workloads)


def _requested_seeds(result: ConversionResult) -> dict[str, tuple[str, YamlCursor]]:
    """Return each seed's folder and its position in the Compose file, by volume."""
    seeds = {}
    for name, table in reversed(cast("Tables", result.content["workload"]).items()):
        for volume, source in table.get("seeds", {}).items():
            seeds[volume] = source, result.origins["workload", name, "seeds", volume]
    return seeds


def _explain(error: OSError) -> str:
    if isinstance(error, PermissionError) and not error.filename:
        return "it is outside the folder of the Compose file"
    problem = str(error.strerror or error)
    return f"cannot read {error.filename}: {problem}" if error.filename else problem


def _candidate(volume: str, source: str, folder: Folder, known: Collection[str]) -> _Candidate:
    """Choose the files to encrypt; raise `OSError` if one cannot be encrypted."""
    secrets, entries = {}, []
    for entry in folder.entries:
        if not _holds_credential(entry, known):
            entries.append(entry)
            continue
        if len(entry.content) > FILE_MAX or not entry.path.isprintable():
            limit = f"at most {FILE_MAX // KIB}KiB, with a printable name"
            raise OSError(f"{entry.path!r} looks secret, but cannot be encrypted ({limit})")
        name = _secret_name(volume, entry.path)
        secrets[name] = entry.path
        entries.append(FolderEntry(path=entry.path, mode=entry.mode, secret=name))
    archived = folders.encoded_size(Folder(entries=tuple(e for e in entries if e.secret)))
    size = folders.encoded_size(Folder(entries=tuple(entries)))
    size = min(size, archived + folders.ARCHIVE_ENCODED_BYTES) + len(volume)
    return _Candidate(
        volume=volume, source=source, size=size, is_empty=not entries, secrets=secrets
    )


def _holds_credential(entry: FolderEntry, known: Collection[str]) -> bool:
    if not entry.content:
        return False
    if credentials.is_credential_file(entry.path) or entry.path.endswith(KEY_STORE_SUFFIXES):
        return True
    if credentials.contains_secret_value(entry.content.decode(errors="replace").strip(), known):
        return True
    # The patterns would match binary data by chance.
    text = entry.text or (entry.data.decode("latin-1") if b"\0" not in entry.data else "")
    is_key = b"PRIVATE KEY" in entry.data
    has_password = credentials.contains_credential(text, [entry.path])
    may_be_sql = any(map(text.casefold().__contains__, ("password", "identified")))
    return is_key or has_password or (may_be_sql and bool(_SQL_PASSWORD.search(text)))


def _secret_name(volume: str, path: str) -> str:
    """Return a name that depends neither on the file's content nor on the other files."""
    stem = syntax.to_manifest_name(f"seed-{posixpath.basename(path)}")[:40].rstrip("-")
    return f"{stem}-{hashlib.sha256(f'{volume}:{path}'.encode()).hexdigest()[:8]}"


def _with_seed(content: dict[str, object], seed: _Candidate) -> dict[str, object]:
    """Return a manifest in which every workload that mounts the volume has its seed."""
    content = copy.deepcopy(content)
    for table in cast("Tables", content["workload"]).values():
        if any(str(each).startswith(f"{seed.volume}:") for each in table.get("volumes", ())):
            table.setdefault("seeds", {})[seed.volume] = seed.source
            for name, path in seed.secrets.items():
                table.setdefault("secrets", {})[name] = f"{seed.volume}:{path}"
    return content


def _obstacle(content: dict[str, object], room: int) -> str:
    """Return why a manifest cannot have its latest seed, or ""."""
    tables = cast("Tables", content["workload"]).values()
    secrets = [table.get("secrets", {}) for table in tables]
    if any(len(each) > SECRETS_MAX for each in secrets):
        return f"too many of its files look secret (a service has at most {SECRETS_MAX} secrets)"
    room -= len(repr(secrets).encode())
    if room < 0 or len(toml.format_manifest(content).encode()) > MAX_MANIFEST_BYTES:
        return f"it does not fit in the deployment ({PAYLOAD_MAX // KIB}KiB in all)"
    try:
        manifest.parse(toml.format_manifest(content))
    except ManifestError as error:  # such as a secret for devices that are chosen by a fact
        return error.problem
    return ""


def _secret_sources(seed: _Candidate, folder: str, at: YamlCursor) -> Iterator[SecretSource]:
    for name, path in seed.secrets.items():
        yield SecretSource(name=name, file=posixpath.join(folder, path), at=at, is_optional=True)
