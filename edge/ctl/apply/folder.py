"""A folder as people keep it in git: manifests, and what they say of the fleet."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from edge.ctl.apply import fleet_file, pins
from edge.ctl.apply.fleet_file import FleetFile
from edge.ctl.deploy import manifests
from edge.ctl.home import contexts
from edge.errors import ManifestError
from edge.manifest import Manifest

MANIFESTS_MAX = 1000
WORKLOAD = re.compile(r"^[ \t\[]*workload\b", re.MULTILINE)
SHOWN = 10
"""Errors that are told at once."""


class Folder(Struct, frozen=True, kw_only=True):
    """What is in it."""

    manifests: tuple[Manifest, ...]
    """By the names of their files."""
    fleet: FleetFile
    path: str
    others: tuple[str, ...] = ()
    """Names of its YAML files that are not Compose's."""


def read(path: Path) -> Folder:
    """Return a folder as it is applied: with its pins, where it takes images over."""
    found, file = as_written(path), path / pins.NAME
    if not found.fleet.images_from:
        return found
    text = (
        contexts.read(file, manifests.SIZE_MAX, ManifestError) if file.exists() else ""
    )
    known = pins.parse(text, file=str(file))
    return replace(
        found, manifests=tuple(pins.pinned(e, known) for e in found.manifests)
    )


def refuse_alone(file: Path, fleet: str) -> None:
    """Raise where deploying one file would get around what its folder says."""
    text = contexts.read(
        file.with_name(fleet_file.NAME), manifests.SIZE_MAX, ManifestError
    )
    if WORKLOAD.search(text):  # a manifest that happens to be called so
        return
    found = _fleet(file.parent)
    fleet_file.refuse_other(found, fleet, file=str(file))
    if found.images_from:
        problem = "cannot deploy it alone: the images of its folder are pinned"
        raise ManifestError(
            f"{problem}; run `edgectl apply {shlex.quote(str(file.parent))}`",
            file=str(file),
        )


def as_written(path: Path) -> Folder:
    """Return everything in a folder; raise `ManifestError` for all that is wrong."""
    files = sorted(each for each in path.glob("[!.]*") if each.is_file())
    own = [e for e in files if e.suffix == ".toml" and e.name != fleet_file.NAME]
    composed, others = _sorted_yaml([e for e in files if e.suffix in manifests.YAML])
    own = sorted([*own, *composed])
    if len(own) > MANIFESTS_MAX:
        problem = f"cannot read {len(own)} manifests: at most {MANIFESTS_MAX}"
        raise ManifestError(f"{problem}; use several folders", file=str(path))
    if not own:
        problem = "cannot use this folder: there is no manifest in it"
        raise ManifestError(
            f"{problem} (*.toml or Compose's, not below it)", file=str(path)
        )
    found: list[Manifest] = []
    failed: dict[Path, str] = {}
    for each in own:
        try:
            found.append(manifests.read(each))
        except ManifestError as error:
            failed[each] = str(error)
    # What a workload gets as a file is its program's, however it looks.
    given = {path / e.source for m in found for w in m.workloads for e in w.files}
    others += (each for each in composed if each in failed and each in given)
    wrong = [why for each, why in failed.items() if each not in others]
    wrong += _twice(found)
    if wrong:
        more = [f"and {len(wrong) - SHOWN} more"] if len(wrong) > SHOWN else []
        raise ManifestError("\n".join([*wrong[:SHOWN], *more]))
    return Folder(
        manifests=tuple(found),
        fleet=_fleet(path),
        path=str(path),
        others=tuple(each.name for each in others),
    )


def _sorted_yaml(files: list[Path]) -> tuple[list[Path], list[Path]]:
    """Return the Compose files that are deployments, and what is other YAML."""
    if not files:
        return [], []
    from edge.compose import kinds  # with a parser of YAML: 50 ms

    texts = {
        each: contexts.read(each, manifests.SIZE_MAX, ManifestError)
        for each in files
        if not each.stem.endswith(".override")  # Compose's own additions to another
    }
    own = {e.name: e for e, text in texts.items() if kinds.is_compose(text, e.name)}
    composed = []
    for name, each in own.items():
        parts, has_more = kinds.included(texts[each], name)
        twice = parts & own.keys() - {name}
        if not twice:
            composed.append(each)
        elif has_more or twice != parts:  # else it only lists what runs anyway
            problem = f"cannot include {min(twice)}, which is a deployment of its own"
            raise ManifestError(f"{problem}: move it into a folder", file=str(each))
    return composed, [each for each in texts if each.name not in own]


def _fleet(path: Path) -> FleetFile:
    file = path / fleet_file.NAME
    if not file.exists():
        return FleetFile()
    text = contexts.read(file, manifests.SIZE_MAX, ManifestError)
    return fleet_file.parse(text, file=str(file))


def _twice(found: list[Manifest]) -> Iterator[str]:
    """Yield manifests that are about one deployment."""
    first: dict[str, str] = {}
    for each in found:
        if each.name in first:
            yield f"{each.file}: {each.name!r} is in {first[each.name]} already"
        first.setdefault(each.name, each.file)
