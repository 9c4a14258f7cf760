"""Parses ``fleet.toml``: the target fleet, device labels and each site's quorum members."""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.ctl.failover.voters import VOTERS_MAX
from edge.errors import ManifestError
from edge.manifest import converters, parser, scalars
from edge.manifest.fields import Place, TomlTable, convert_or_raise_at, expect_table
from edge.names import FACT_PREFIX

FLEET_FILE_NAME = "fleet.toml"
NODES_MAX = 10_000
TOP_LEVEL_KEYS = {"fleet": "", "set": "", "images_from": "", "node": "", "site": ""}
NODE_TABLE_KEYS = {
    "labels": "",
    "site": "a device's site is set by its join token; remove this key",
}


class FleetFile(Struct, frozen=True, kw_only=True):
    """The parsed content of ``fleet.toml``."""

    fleet: str = ""
    """The only fleet that the folder may be applied to, "" for any."""
    set: str = ""
    """The set name that marks the folder's deployments, for `--prune`."""
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device → labels that it must have; its other labels are kept."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → the exact list of its voters, sorted."""
    images_from: str = ""
    """The staging folder whose images are promoted to this one; a relative path."""


def parse_fleet_file(text: str, *, file: str = FLEET_FILE_NAME) -> FleetFile:
    """Parse ``fleet.toml``; raise `ManifestError` with a line number."""
    root = parser.load_toml_table(text, file, TOP_LEVEL_KEYS)
    labels = {
        convert_or_raise_at(name, converters.parse_name, at): _labels(expect_table(value, at), at)
        for name, value, at in root.read_entries("node", NODES_MAX)
    }
    return FleetFile(
        fleet=root.read("fleet", converters.parse_name, ""),
        set=root.read("set", converters.parse_name, ""),
        labels=labels,
        voters={
            convert_or_raise_at(name, converters.parse_name, at): _voters(
                expect_table(value, at), at
            )
            for name, value, at in root.read_entries("site", NODES_MAX)
        },
        images_from=root.read("images_from", scalars.parse_text, ""),
    )


def _voters(content: dict[str, object], place: Place) -> tuple[str, ...]:
    table = TomlTable(content=content, place=place)
    table.check_keys({"voters": ""})
    names = table.read_list("voters", converters.parse_name)
    if not 0 < len(names) <= VOTERS_MAX:
        problem = f"cannot have {len(names)} voters: list 1 to {VOTERS_MAX} devices"
        raise place.at("voters").error(problem)
    return tuple(sorted(names))


def _labels(content: dict[str, object], place: Place) -> dict[str, str]:
    table, labels = TomlTable(content=content, place=place), {}
    table.check_keys(NODE_TABLE_KEYS)
    for key, value, at in table.read_entries("labels"):
        text = f"{key}={convert_or_raise_at(value, scalars.parse_text, at)}"
        convert_or_raise_at(text, converters.parse_label, at)
        if key.startswith(FACT_PREFIX):
            raise at.error(f"cannot set {key}: facts are reported by the device")
        labels[key] = text.partition("=")[2]
    return labels


def check_target_fleet(settings: FleetFile, fleet: str, *, file: str) -> None:
    """Raise if the folder's ``fleet.toml`` names another fleet than the selected one."""
    if settings.fleet not in {"", fleet}:
        problem = f"cannot use this folder for fleet {fleet!r}: it is for"
        advice = "select that fleet with --context"
        raise ManifestError(f"{problem} {settings.fleet!r}; {advice}", file=file)
