"""Data types of the Compose conversion: its inputs and the translation outcomes.

Each key of a service yields a `ManifestField`, an `IgnoredKey` or a `Notice`.
Unsupported keys raise an error.
"""

import copy
import posixpath
from collections.abc import Iterable, Mapping
from typing import Protocol, Self

import msgspec

from edge.folders import FolderContents
from edge.manifest.drafts import LocalFolder
from edge.manifest.line_numbers import KeyPath
from edge.model.folders import Folder, FolderEntry
from edge.tools.ctl.compose.document.nodes import YamlCursor
from edge.tools.ctl.compose.script_types import PlainWordScript
from edge.tools.ctl.compose.secret_rules import SecretRules
from edge.tools.ctl.compose.sources import SourceFiles

APPEND_TO_LIST_MARKER = -1
"""Ends a `ManifestField.path` to mean that the value is appended to the list at that path."""


class ProjectFiles(Protocol):
    """Reads the files of a Compose project; paths include the Compose file's folder."""

    def read(self, name: str) -> bytes:
        """Return a whole file; raise `OSError`, with `EFBIG` if it is too large."""

    def read_outside(self, name: str, patterns: Iterable[str]) -> bytes:
        """Like `read`, for a file in any folder whose real name matches one of ``patterns``."""

    def list_file_sizes(self, name: str) -> Mapping[str, int] | None:
        """Return the size of every file in a folder, recursively.

        For a file the result is ``{"": size}``, and for a missing path None. Raises
        `OSError`, or `PermissionError` for a path outside the Compose file's folder.
        """

    def read_mount(self, name: str) -> FolderEntry | FolderContents:
        """Return a file with its mode, or a folder's contents; raise `OSError`."""

    def read_folder(self, name: str) -> FolderContents:
        """Return a folder's contents; raise `OSError`, with `EFBIG` if it is too large."""


class ManifestField(msgspec.Struct, frozen=True):
    """One manifest setting translated from a Compose key, with its position in that file."""

    path: KeyPath
    value: object
    at: YamlCursor

    @classmethod
    def list_item(cls, key: str, value: object, at: YamlCursor) -> Self:
        """Return a setting that appends ``value`` to a list; ``key`` may be a dotted path."""
        return cls((*key.split("."), APPEND_TO_LIST_MARKER), value, at)


class FolderMount(ManifestField, frozen=True):
    """An entry of the manifest's `mounts` for a read-only folder."""

    folder: Folder
    fallback: tuple[Translation, ...]
    """The volume that replaces the entry if the folder cannot be sent."""
    is_archived: bool = False
    """Whether the folder does not fit in the deployment, and travels as an image."""


class IgnoredKey(msgspec.Struct, frozen=True):
    """A Compose key that is safe to ignore, with an optional reason."""

    key: str
    at: YamlCursor
    why: str = ""


class Notice(msgspec.Struct, frozen=True):
    """A notice that the deployment will behave differently than under Compose."""

    text: str
    at: YamlCursor


class WarningNotice(Notice, frozen=True):
    """A notice about a likely mistake or a risk, which every deploy prints."""


class ExposedCredential(WarningNotice, frozen=True):
    """A notice of a credential that cannot be encrypted, which refuses a new revision."""

    entry: str
    """The entry of ``public`` that overrules the match."""


class ClosedPort(Notice, frozen=True):
    """A notice of an entry of ``ports`` that is not published, because the service is internal."""

    mapping: str


class SecretHint(Notice, frozen=True):
    """A notice on how to set an external secret, which the fleet may already have."""


class SecretSource(msgspec.Struct, frozen=True, kw_only=True):
    """A secret whose value comes from the Compose project, as a file or as text."""

    name: str
    file: str = ""
    """A path relative to the Compose file."""
    text: str = ""
    at: YamlCursor
    is_optional: bool = False
    """Whether release 0.6.0 signed the value in plain text for a device without an approval."""


class InlineConfig(msgspec.Struct, frozen=True):
    """A config with inline ``content``, which becomes a file next to the manifest."""

    name: str
    text: str


class VolumeMapping(msgspec.Struct, frozen=True):
    """Maps a Compose volume or folder to a volume name; names must be unique."""

    name: str
    source: str
    at: YamlCursor
    unsent: LocalFolder | None = None
    """The data that Docker would mount there, if it is never sent."""


Translation = (
    PlainWordScript
    | ManifestField
    | IgnoredKey
    | Notice
    | SecretSource
    | InlineConfig
    | VolumeMapping
)


class ServiceDependency(msgspec.Struct, frozen=True, kw_only=True):
    """One entry of ``depends_on`` or ``links``."""

    condition: str
    is_required: bool = True
    at: YamlCursor


class ComposeProject(msgspec.Struct, frozen=True, kw_only=True):
    """The project-wide context that is needed to translate a service."""

    name: str
    folder: str
    """The folder of the main Compose file; manifest paths are relative to it."""
    workloads: Mapping[str, str]
    """Name of each selected service → name of its workload."""
    services: Mapping[str, YamlCursor]
    volumes: Mapping[str, YamlCursor]
    secrets: Mapping[str, YamlCursor]
    configs: Mapping[str, YamlCursor]
    networks: Mapping[str, YamlCursor]
    referenced_ports: Mapping[str, frozenset[int]]
    """Host name → ports that environments and commands refer to as ``host:port``."""
    writable_folders: frozenset[str]
    """Local folders that some service mounts writable."""
    link_aliases: Mapping[str, Mapping[str, YamlCursor]]
    """Service → aliases that other services give it in `links`."""
    dependencies: Mapping[str, Mapping[str, ServiceDependency]]
    """Service → the services that must start before it."""
    override_files: tuple[str, ...] = ()
    """The files that are merged into the main one, such as a second ``-f FILE``."""
    prefers_build: bool = False
    """Whether to build a service that has both ``build`` and ``image``."""
    has_unselected_services: bool = False
    """Whether profiles or ``--without`` leave out some of the file's services."""
    is_swarm: bool = False
    """Whether the file uses a Swarm-only key, and so behaves as under `docker stack deploy`."""
    extension: Mapping[str, object]
    """Manifest settings from the Compose file's top-level ``x-edge`` extension key."""
    every: YamlCursor | None = None
    """The ``every`` of the services that have none of their own."""
    values: YamlCursor | None = None
    """The ``values`` under the top-level ``x-edge``."""
    node: str
    """The device chosen with ``--node``, "" for any."""
    variables: Mapping[str, str]
    """The environment and ``.env`` variables that ``${NAME}`` can refer to."""
    files: ProjectFiles
    sources: SourceFiles
    takes_placeholders: bool = False
    split_secrets: Mapping[str, YamlCursor] = {}
    """The declarations of the secrets that have a value for each site or device."""
    secret_rules: SecretRules = SecretRules()
    reading: str = ""
    """The reading that the file chooses, or ""."""

    def is_awaited(self, name: str, condition: str) -> bool:
        """Return whether any service depends on the named one with this condition."""
        return any(e[name].condition == condition for e in self.dependencies.values() if name in e)

    def find_service(self, reference: str) -> str:
        """Return the service that ``NAME``, ``service:NAME`` or ``container:NAME`` means, or ""."""
        kind, _, name = reference.rpartition(":")
        if kind == "container":
            for service, at in self.services.items():
                if (own := at.get("container_name")) is not None and own.text() == name:
                    return service
        return name if name in self.services else ""

    def relative_path(self, name: str) -> str:
        """Return a path relative to the main Compose file's folder."""
        return posixpath.relpath(name, self.folder or ".")


class ComposeService(msgspec.Struct, frozen=True, kw_only=True):
    """One Compose service and the project that it belongs to."""

    name: str
    at: YamlCursor
    fields: Mapping[str, YamlCursor]
    """The service's keys, without the empty ones."""
    project: ComposeProject

    @property
    def workload(self) -> str:
        """Return the name of the workload that the service becomes."""
        return self.project.workloads[self.name]

    def get(self, key: str, *nested: str) -> YamlCursor | None:
        """Return a key of the service, or one nested in it; None if it is absent or empty."""
        return self.at.get(key, *nested)

    def get_list(self, key: str) -> tuple[YamlCursor, ...]:
        """Return the items of a key that holds a list or one scalar, () if absent."""
        return self.fields[key].as_list() if key in self.fields else ()


def manifest_fields(outcomes: Iterable[Translation]) -> list[ManifestField]:
    return [each for each in outcomes if isinstance(each, ManifestField)]


def build_workload_table(
    outcomes: Iterable[Translation],
) -> tuple[dict[str, object], dict[KeyPath, YamlCursor]]:
    """Assemble translated settings into a manifest's workload table.

    Also returns each value's position in the Compose file. A later value replaces an earlier one at
    the same key path.
    """
    table: dict[str, object] = {}
    origins: dict[KeyPath, YamlCursor] = {}
    for part in manifest_fields(outcomes):
        *steps, last = part.path
        if last == APPEND_TO_LIST_MARKER:
            items = _subtable(table, steps[:-1]).setdefault(str(steps[-1]), [])
            assert isinstance(items, list)  # noqa: S101 - each key has one shape
            origins[(*steps, len(items))] = part.at
            items.append(part.value)
        else:
            _subtable(table, steps)[str(last)] = copy.copy(part.value)  # later fields add to it
            origins[part.path] = part.at
        origins.setdefault(part.path[:1], part.at)
    if "run" in table:  # a job's exit code decides its success
        table.pop("health", None)
    return table, origins


def _subtable(table: dict[str, object], steps: Iterable[str | int]) -> dict[str, object]:
    for step in steps:
        child = table.get(str(step))
        if not isinstance(child, dict):  # `replicas` is a number, or a range
            child = table[str(step)] = {}
        table = child
    return table
