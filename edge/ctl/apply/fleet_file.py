"""``fleet.toml`` beside manifests: whose folder it is, its labels and its voters."""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.ctl.failover.voters import VOTERS_MAX
from edge.errors import ManifestError
from edge.manifest import parts, reading, scalars
from edge.manifest.fields import Place, Source, Table, content_of, converted
from edge.names import FACT_PREFIX

NAME = "fleet.toml"
NODES_MAX = 10_000
KEYS = {"fleet": "", "set": "", "images_from": "", "node": "", "site": ""}
NODE_KEYS = {"labels": "", "site": "a device's site comes with its token; leave it out"}


class FleetFile(Struct, frozen=True, kw_only=True):
    """What it says."""

    fleet: str = ""
    """The only fleet that the folder is for, "" for any."""
    set: str = ""
    """What its deployments are marked with, so that `--prune` knows them."""
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device → labels that it has to carry; others of it stay."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → exactly the devices that vote there, sorted."""
    images_from: str = ""
    """The folder in which its images are tried first, seen from this one."""


def parse(text: str, *, file: str = NAME) -> FleetFile:
    """Return what the file says; raise `ManifestError` with its line."""
    place = Place(source=Source(text=text, file=file))
    root = Table(content=reading.load(place), place=place)
    root.allow(KEYS)
    labels = {
        converted(name, parts.name, at): _labels(content_of(value, at), at)
        for name, value, at in root.pairs("node", NODES_MAX)
    }
    return FleetFile(
        fleet=root.read("fleet", parts.name, ""),
        set=root.read("set", parts.name, ""),
        labels=labels,
        voters={
            converted(name, parts.name, at): _voters(content_of(value, at), at)
            for name, value, at in root.pairs("site", NODES_MAX)
        },
        images_from=root.read("images_from", scalars.text, ""),
    )


def _voters(content: dict[str, object], place: Place) -> tuple[str, ...]:
    table = Table(content=content, place=place)
    table.allow({"voters": ""})
    found = table.items("voters", parts.name)
    if not 0 < len(found) <= VOTERS_MAX:
        problem = f"cannot have {len(found)} voters: name 1 to {VOTERS_MAX} devices"
        raise place.at("voters").error(problem)
    return tuple(sorted(found))


def _labels(content: dict[str, object], place: Place) -> dict[str, str]:
    table, found = Table(content=content, place=place), {}
    table.allow(NODE_KEYS)
    for key, value, at in table.pairs("labels"):
        text = f"{key}={converted(value, scalars.text, at)}"
        converted(text, parts.label, at)
        if key.startswith(FACT_PREFIX):
            raise at.error(f"cannot set {key}: a device says that of itself")
        found[key] = text.partition("=")[2]
    return found


def refuse_other(found: FleetFile, fleet: str, *, file: str) -> None:
    """Raise where the folder is another fleet's."""
    if found.fleet not in {"", fleet}:
        problem = f"cannot use this folder for fleet {fleet!r}: it is for"
        advice = "choose that one with --context"
        raise ManifestError(f"{problem} {found.fleet!r}; {advice}", file=file)
