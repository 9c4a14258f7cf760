"""Parses ``fleet.toml``: the target fleet, device labels and the sites' settings."""

from collections.abc import Callable, Mapping

from msgspec import Struct, field

from edge.errors import ManifestError
from edge.manifest import converters, parser, scalars
from edge.manifest.fields import Place, TomlTable, as_written, convert_or_raise_at, expect_table
from edge.status.site_settings import SETTING_KEYS, VALUE_PREFIX
from edge.tools.ctl.apply import site_keys
from edge.tools.ctl.failover.voters import VOTERS_MAX
from edge.tools.ctl.fleet.approval import label_problem
from edge.util.units import MIB

FLEET_FILE_NAME = "fleet.toml"
ALL_SITES = "*"
NODES_MAX = 10_000
FLEET_FILE_MAX_BYTES = 4 * MIB  # 400 bytes for each device
TOP_LEVEL_KEYS = {"fleet": "", "set": "", "images_from": "", "node": "", "site": ""}
NODE_TABLE_KEYS = {"labels": "", "site": "a device's site comes from its join token; remove `site`"}

SITE_TABLE_KEYS = dict.fromkeys((*SETTING_KEYS, "values", "voters"), "") | {
    "hours": "write `opens` and `lasts`",
    "zone": "write `timezone`",
}


class FleetFile(Struct, frozen=True, kw_only=True):
    """The parsed content of ``fleet.toml``."""

    fleet: str = ""
    """The name of the only fleet that this manifest folder may be applied to; "" for any."""
    set: str = ""
    """The name that marks deployments as owned by this folder, so `--prune` can delete them."""
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device name → the labels that the device must have. Its other labels are kept."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → the sorted names of the devices that form its failover quorum (voters)."""
    sites: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Site or `ALL_SITES` → its settings and values, where "" removes one."""
    images_from: str = ""
    """The relative path of the staging folder, whose image digests `edgectl pin` copies."""


def parse_fleet_file(text: str, *, file: str = FLEET_FILE_NAME) -> FleetFile:
    """Parse ``fleet.toml``; raise `ManifestError` with a line number."""
    root = parser.load_toml_table(text, file, TOP_LEVEL_KEYS, FLEET_FILE_MAX_BYTES)
    labels = _read_tables(root, "node", _labels)
    return FleetFile(
        fleet=root.read("fleet", converters.parse_name, ""),
        set=root.read("set", converters.parse_name, ""),
        labels=labels,
        voters=_read_tables(root, "site", _voters),
        sites=_read_tables(root, "site", _settings),
        images_from=root.read("images_from", scalars.parse_text, ""),
    )


def _read_tables[T](
    root: TomlTable, key: str, read: Callable[[TomlTable], T | None]
) -> dict[str, T]:
    """Parse each ``[key.NAME]`` table with ``read``; return the results, except None, by name."""
    results = {}
    for text, value, at in root.read_entries(key, NODES_MAX):
        table = TomlTable(content=expect_table(value, at), place=at)
        if (key, text) == ("site", ALL_SITES):
            table.check_keys(SITE_TABLE_KEYS | {"voters": "list the voters under each site's name"})
        else:
            convert_or_raise_at(text, converters.parse_name, at)
        if (result := read(table)) is not None:
            results[text] = result
    return results


def _settings(table: TomlTable) -> dict[str, str] | None:
    if table.content.keys() == {"voters"}:
        return None
    given = (key for key in SETTING_KEYS if key in table.content)
    settings = {key: _setting(key, table.content[key], table.place.at(key)) for key in given}
    for key, value, at in table.read_entries("values"):
        settings[VALUE_PREFIX + key] = _setting(VALUE_PREFIX + key, value, at)
    return settings


def _setting(key: str, value: object, at: Place) -> str:
    def parse(text: object) -> str:
        return site_keys.parse_setting(key, scalars.parse_text(text))

    return convert_or_raise_at(as_written(value, at), parse, at)


def _voters(table: TomlTable) -> tuple[str, ...] | None:
    table.check_keys(SITE_TABLE_KEYS)
    if "voters" not in table.content:
        return None
    names = table.read_list("voters", converters.parse_name)
    if not 0 < len(names) <= VOTERS_MAX:
        problem = f"cannot have {len(names)} voters: list 1 to {VOTERS_MAX} devices"
        raise table.place.at("voters").error(problem)
    return tuple(sorted(names))


def _labels(table: TomlTable) -> dict[str, str]:
    labels = {}
    table.check_keys(NODE_TABLE_KEYS)
    for key, value, at in table.read_entries("labels"):
        labels[key] = convert_or_raise_at(value, scalars.parse_text, at)
        if problem := label_problem(key, labels[key]):
            label = f"{key}={labels[key]}"
            raise at.error(f"cannot set the label {label!r}: {problem}")
    return labels


def check_target_fleet(settings: FleetFile, fleet: str, *, file: str) -> None:
    """Raise if the folder's ``fleet.toml`` names another fleet than the selected one."""
    if settings.fleet not in {"", fleet}:
        problem = f"cannot use this folder for fleet {fleet!r}: it is for {settings.fleet!r}"
        raise ManifestError(f"{problem}; select that fleet with --context", file=file)
