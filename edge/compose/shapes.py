"""What a translation is made of: the file around a service, and what became of it.

Each part of a service becomes `Taken`, `Left` or `Remark`; what is refused is raised.
"""

import posixpath
from collections.abc import Iterable, Mapping
from typing import Protocol

import msgspec

from edge.compose.document.nodes import Spot
from edge.manifest.positions import Path

NEXT = -1
"""Stands for the next item of a list in `Taken.path`."""


class Beside(Protocol):
    """Reads files by their names, which begin as that of the Compose file does."""

    def read(self, name: str) -> bytes:
        """Return a whole file; raise `OSError`, with `EFBIG` if it is too large."""

    def sizes(self, name: str) -> Mapping[str, int] | None:
        """Return the files in a folder, at any depth, with their sizes.

        A file is ``{"": size}``, and what is not there is None. Raises `OSError`,
        and `PermissionError` for what is outside of the Compose file's folder.
        """


class Taken(msgspec.Struct, frozen=True):
    """One value of a workload, and where it comes from."""

    path: Path
    value: object
    at: Spot


class Left(msgspec.Struct, frozen=True):
    """What is not taken, and does no harm."""

    key: str
    at: Spot
    why: str = ""


class Remark(msgspec.Struct, frozen=True):
    """What is otherwise than a reader of the Compose file expects."""

    text: str
    at: Spot


class SecretSource(msgspec.Struct, frozen=True, kw_only=True):
    """A secret that the Compose file gives a value."""

    name: str
    file: str = ""
    """Beside the Compose file."""
    text: str = ""
    at: Spot
    is_optional: bool = False
    """Whether it may be signed in plain text where a device cannot take it sealed."""


class Written(msgspec.Struct, frozen=True):
    """A file that the Compose file has in itself, and the manifest beside it."""

    name: str
    text: str


class Volumes(msgspec.Struct, frozen=True):
    """A volume's name, and what the Compose file calls it: one of each."""

    name: str
    source: str
    at: Spot


Outcome = Taken | Left | Remark | SecretSource | Written | Volumes


class Project(msgspec.Struct, frozen=True, kw_only=True):
    """The file that services are in."""

    name: str
    folder: str
    """Of the first Compose file; a manifest names files from there."""
    workloads: Mapping[str, str]
    """Name of a service that is taken → that of its workload."""
    volumes: Mapping[str, Spot]
    secrets: Mapping[str, Spot]
    configs: Mapping[str, Spot]
    called: Mapping[str, frozenset[int]]
    """Name → ports at which texts of the file call it."""
    written: frozenset[str]
    """Folders beside the file that a service writes to."""
    linked: Mapping[str, Mapping[str, Spot]]
    """Service → names that the `links` of others give it."""
    needed: frozenset[str]
    """Services that have to end before another one begins."""
    extra: Mapping[str, object]
    """Fields of the manifest itself."""
    node: str
    """The device that a person chose, "" for any."""
    values: Mapping[str, str]
    """What variables stand for."""
    beside: Beside

    def relative(self, name: str) -> str:
        """Return a file's name as a manifest in the same folder has it."""
        return posixpath.relpath(name, self.folder or ".")


class ComposeService(msgspec.Struct, frozen=True, kw_only=True):
    """One service, and the file around it."""

    name: str
    at: Spot
    fields: Mapping[str, Spot]
    """Without those that say nothing."""
    project: Project

    @property
    def workload(self) -> str:
        """Return what the workload is called."""
        return self.project.workloads[self.name]


def assembled(parts: Iterable[Taken]) -> tuple[dict[str, object], dict[Path, Spot]]:
    """Return the table that parts make up, and where each of its values comes from.

    A later value replaces an earlier one at its path.
    """
    table: dict[str, object] = {}
    places: dict[Path, Spot] = {}
    for part in parts:
        inside: dict[str, object] = table
        *steps, last = part.path
        if last == NEXT:
            found = _inside(inside, steps[:-1]).setdefault(str(steps[-1]), [])
            assert isinstance(found, list)  # noqa: S101 - each key has one shape
            places[(*steps, len(found))] = part.at
            found.append(part.value)
        else:
            _inside(inside, steps)[str(last)] = part.value
            places[part.path] = part.at
        places.setdefault(part.path[:1], part.at)
    return table, places


def _inside(table: dict[str, object], steps: Iterable[str | int]) -> dict[str, object]:
    for step in steps:
        found = table.get(str(step))
        if not isinstance(found, dict):  # `replicas` is a number, or a range
            found = table[str(step)] = {}
        table = found
    return table
