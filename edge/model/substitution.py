"""Computes the settings with which one site or device runs a signed workload.

A site under `edgectl rollout hold` first gets its earlier image and container settings. The
``@{key}`` placeholders are then filled in.

For ``@{key}`` in env and files, the first of these applies: the device's value, its site's value,
the device's label, the default. A key that the manifest lacks (`ValueTable.is_from_site`) takes the
device's label, or else the value in the site's record. Operators sign all of them, so a hub cannot
change the result.
``@{site}`` and ``@{node}`` are always defined. ``@@{`` is the escape for a literal ``@{``.

Alert limits, hours, schedules, update windows and time zones use only the site's value and the
default, so that they stay the same after a failover.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Protocol

from msgspec.structs import replace

from edge.model import AlertRule, Backup, Hours, Run, ValueTable, Workload
from edge.model.metrics import Collect
from edge.util import crontab, units

SITE_LABEL = "site"
NODE_LABEL = "node"
TIMEZONE_KEY = "timezone"
HOST_NAME_MAX = 64  # gethostname(2)
LABEL_PLACEHOLDER_PATTERN = re.compile(r"@(@?)\{([^{}\n]*)\}")
LASTS_MIN = 60.0  # crontab counts minutes
LASTS_MAX = 31 * units.DAY
SiteValues = Mapping[str, str]
"""The values in one site's record, with its time zone under `TIMEZONE_KEY`."""
type Settings = AlertRule | Backup | Collect | Hours | Run


def _parse_limit(text: str) -> float:
    if not math.isfinite(limit := float(text)):
        raise ValueError("not a finite number")
    return limit


def _parse_schedule(text: str) -> str:
    if crontab.read(text).is_never:
        raise ValueError("that date does not exist")
    return text


def _parse_lasts(text: str) -> float:
    if not LASTS_MIN <= (seconds := units.parse_seconds(text)) <= LASTS_MAX:
        raise ValueError("out of range")
    return seconds


SETTING_PARSERS: Mapping[str, Callable[[str], object]] = {
    "above": _parse_limit,
    "below": _parse_limit,
    "at": _parse_schedule,
    "opens": _parse_schedule,
    "lasts": _parse_lasts,
    "spread": units.parse_seconds,
}


class LabelledDevice(Protocol):
    """The properties of a device that select its values."""

    @property
    def name(self) -> str: ...
    @property
    def site(self) -> str: ...
    @property
    def labels(self) -> Mapping[str, str]: ...
    @property
    def site_values(self) -> SiteValues: ...


def referenced_labels(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the distinct label names in the ``@{label}`` placeholders of these texts.

    The escape ``@@{`` is reported as `NODE_LABEL`, so that substitution still runs and unescapes
    it.
    """
    matches = (mark for text in texts for mark in LABEL_PLACEHOLDER_PATTERN.finditer(text))
    return tuple(sorted({NODE_LABEL if mark[1] else mark[2] for mark in matches}))


def substitute_labels(text: str, values: Mapping[str, str]) -> str:
    """Replace placeholders with their values; leave unknown ones unchanged."""

    def value(mark: re.Match[str]) -> str:
        return mark[0][1:] if mark[1] else values.get(mark[2], mark[0])

    return LABEL_PLACEHOLDER_PATTERN.sub(value, text)


def escape_placeholders(text: str) -> str:
    """Return a template that `substitute_labels` turns into ``text``."""
    return LABEL_PLACEHOLDER_PATTERN.sub(lambda mark: f"@{mark[0]}", text)


def missing_label(workload: Workload, labels: Mapping[str, str]) -> str:
    """Return the first label that a workload refers to and a device lacks, or "".

    Such a label selects devices. A key of ``[values]`` does not; see `missing_value`.
    """
    for key in workload.values:
        if not (key in workload.value_tables or key in labels or key in {SITE_LABEL, NODE_LABEL}):
            return key
    return ""


def missing_value(workload: Workload, device: LabelledDevice) -> str:
    """Return a key that has no text for a device, or one that its setting rejects; else ""."""
    for key, table in with_site_program(workload, device.site).value_tables.items():
        if table.default is None and _select_text(key, table, device) is None:
            return key
    return invalid_setting_key(workload, device.site, device.site_values)


def invalid_setting_key(workload: Workload, site: str, values: SiteValues) -> str:
    """Return a key of a per-site setting whose text in ``values`` is missing or invalid, or ""."""
    own = keys_from_site(workload.site_values)
    if not own:
        return ""
    texts = site_texts(workload.site_values, site, values)
    if missing := own - texts.keys():
        return min(missing)
    templates = (item for each in templated_settings(workload) for item in each.templates.items())
    invalid = (text for name, text in templates if not fill_in_fields({name: text}, texts))
    return min(own.intersection(referenced_labels(invalid)), default="")


def describe_missing_value(workload: Workload, key: str, device: LabelledDevice) -> str:
    """Return why a device cannot run a workload, with the remedy."""
    site = device.site
    tables = with_site_program(workload, site).value_tables
    if key in keys_from_site(tables, workload.site_values):
        kind = "valid value" if key in device.site_values else "value"
        return f"has no {kind} for @{{{key}}} at site {site}: run `{set_command(site, key)}`"
    table = f"values.site.{site}" if site else "values"
    return f"has no value for @{{{key}}}: add {key} to [{table}]"


def set_command(site: str, key: str) -> str:
    """Return the command that gives a site a value of its own."""
    if key == TIMEZONE_KEY:
        return f"edgectl site timezone {site} ZONE"
    return f"edgectl site set {site} {key}=VALUE"


def keys_from_site(*tables: Mapping[str, ValueTable]) -> frozenset[str]:
    """Return the keys in these tables whose texts are in the sites' records."""
    return frozenset(key for each in tables for key, table in each.items() if table.is_from_site)


def site_keys(workload: Workload) -> frozenset[str]:
    """Return all keys that a workload takes from the sites' records."""
    for_backup = workload.backup.value_tables if workload.backup else {}
    return container_keys(workload) | keys_from_site(workload.site_values, for_backup)


def container_keys(workload: Workload) -> frozenset[str]:
    """Return the keys from the sites' records in a workload's env and files, at any site."""
    return keys_from_site(workload.value_tables, *(each.value_tables for each in workload.held))


def templated_settings(workload: Workload) -> Iterator[Settings]:
    """Yield those of a workload's per-site settings that have a placeholder."""
    single = (workload.hours, workload.run, workload.backup)
    settings: tuple[Settings | None, ...] = (*workload.alerts.values(), *workload.collect, *single)
    return (each for each in settings if each and each.templates)


def _select_text(key: str, table: ValueTable, device: LabelledDevice) -> str | None:
    if table.is_from_site:
        return device.labels.get(key, device.site_values.get(key))
    text = table.node.get(device.name, table.for_site(device.site))
    return device.labels.get(key, table.default) if text is None else text


def device_values(workload: Workload, device: LabelledDevice) -> dict[str, str]:
    """Return the text of each of a workload's placeholders that has one on a device."""
    workload = with_site_program(workload, device.site)
    own = {SITE_LABEL: device.site, NODE_LABEL: device.name}
    tables = ((key, workload.value_tables.get(key, ValueTable())) for key in workload.values)
    texts = ((key, _select_text(key, table, device)) for key, table in tables)
    return {key: text for key, text in texts if text is not None} | own


def with_site_program(workload: Workload, site: str) -> Workload:
    """Return a workload with the image and container settings that one site runs.

    If `edgectl rollout hold` keeps the site on an earlier revision, they are that revision's.
    Placeholders are not filled in.
    """
    return workload.with_program(workload.held_program(site)) if workload.held else workload


def site_texts(
    tables: Mapping[str, ValueTable], site: str, own: SiteValues = frozendict()
) -> dict[str, str]:
    """Return each placeholder's value at a site: its own, its override, or else the default.

    A key without a value is left out.
    """
    texts = {}
    for key, table in tables.items():
        text = own.get(key) if table.is_from_site else table.for_site(site)
        if (text := table.default if text is None else text) is not None:
            texts[key] = text
    return texts


def workload_at_site(workload: Workload, site: str, own: SiteValues = frozendict()) -> Workload:
    """Return a workload with the settings that apply at a site whose record has the values ``own``.

    If `edgectl rollout hold` keeps the site on an earlier revision, the workload gets that
    revision's image and container settings. The site's values replace ``@{key}`` in alert limits,
    ``collect``, ``hours`` and the schedules. Placeholders in env and files are left for
    `workload_on_device`.
    """
    workload = with_site_program(workload, site)
    if not workload.site_values:
        return workload
    texts = site_texts(workload.site_values, site, own)
    return replace(
        workload,
        alerts={name: fill_in_settings(rule, texts) for name, rule in workload.alerts.items()},
        collect=tuple(fill_in_settings(entry, texts) for entry in workload.collect),
        hours=workload.hours and fill_in_settings(workload.hours, texts),
        run=workload.run and fill_in_settings(workload.run, texts),
        backup=workload.backup and fill_in_settings(workload.backup, texts),
        site_values={},
    )


def fill_in_settings[SettingsT: (AlertRule, Backup, Collect, Hours, Run)](
    settings: SettingsT, texts: Mapping[str, str]
) -> SettingsT:
    """Return one of a workload's per-site settings with its placeholders filled in.

    ``settings.templates`` has the original text of each field that contains a ``@{key}``, and
    ``texts`` has each key's value. If a result is invalid, all fields keep their defaults.
    """
    return replace(settings, templates={}, **fill_in_fields(settings.templates, texts))


def fill_in_fields(templates: Mapping[Any, str], texts: Mapping[str, str]) -> dict[str, object]:
    """Fill in the ``@{key}`` placeholders of several fields, and parse each to the field's type.

    ``templates`` maps field names to their texts, and ``texts`` maps keys to their values. The
    result is empty if any field cannot be parsed.
    """
    try:
        return {
            name: SETTING_PARSERS.get(name, str)(substitute_labels(template, texts))
            for name, template in templates.items()
        }
    except ValueError:  # `edgectl` signs no such value, and a daemon must not fail on one
        return {}


def workload_on_device(workload: Workload, device: LabelledDevice) -> Workload:
    """Return a workload as a device runs it, without the values of other devices."""
    workload = workload_at_site(workload, device.site, device.site_values)
    return substitute_workload_labels(workload, device_values(workload, device))


def substitute_workload_labels(workload: Workload, values: Mapping[str, str]) -> Workload:
    """Return a workload with a device's label values substituted in its settings."""
    if not workload.values:
        return workload
    return replace(
        workload,
        env={name: substitute_labels(text, values) for name, text in workload.env.items()},
        files={path: substitute_labels(text, values) for path, text in workload.files.items()},
        hostname=_host_name(workload.hostname, values),
        values=(),
        value_tables={},
    )


def _host_name(text: str, values: Mapping[str, str]) -> str:
    name = substitute_labels(text, values)
    return name if name == text else name[:HOST_NAME_MAX].rstrip("-.")
