"""Parses ``@{key}`` placeholders in the settings that may differ by site, and validates them.

These settings are alert limits, ``hours``, a job's schedule, every time zone and the rollout's
window. A key of ``[values]`` needs a default, so that a site which joins later has valid settings
too. Any other key comes from the sites' records, which are not known here; its setting is parsed
with an entry of `SAMPLE_VALUES`.

A *template* is a setting's text with its placeholders. The signed workload stores both the template
and the setting with the defaults filled in. `edge.model.substitution.workload_at_site` later fills
in the template with one site's values.
"""

import dataclasses
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import partial, reduce
from operator import getitem
from typing import Any, cast

from msgspec.structs import replace

from edge.errors import ManifestError
from edge.manifest import backups, cron, metrics, rollout, scalars, sections
from edge.manifest.drafts import Draft, RolloutDraft
from edge.manifest.fields import TomlTable, convert_or_raise_at, format_path
from edge.manifest.line_numbers import KeyPath
from edge.manifest.values import PLACEHOLDERS_MAX, key_problem
from edge.model import ValueTable, Workload, substitution
from edge.util import units

LIMIT_KEYS = ("above", "below")
SCHEDULE_PATHS: tuple[KeyPath, ...] = (
    *(("hours", key) for key in ("opens", "lasts", "zone")),
    *(("run", key) for key in ("at", "zone")),
    ("backup", "zone"),
)
WINDOW_PATHS: tuple[KeyPath, ...] = tuple(
    ("rollout", "window", key) for key in ("opens", "lasts", "zone", "spread")
)
CRON_KEYS = frozenset({"opens", "at"})
DURATION_KEYS = frozenset({"lasts", "spread"})
ONE_UNIT = re.compile(r"[0-9. ]+(ms|s|m|h|d)")
SAMPLE_VALUES: Mapping[str, object] = frozendict(
    above=metrics.MAX_LIMIT,
    below=-metrics.MAX_LIMIT,
    at="0 0 1 1 *",
    opens="0 0 1 1 *",
    lasts="31d",
    spread="0s",
    zone="UTC",
)
"""For each kind of setting, a value that is valid whatever the other settings are."""
FROM_SITE = ValueTable(is_from_site=True)
Templates = Mapping[KeyPath, str]
"""A setting's path in its workload, such as ``("hours", "zone")`` → its text with placeholders."""


def with_defaults(table: TomlTable, values: Mapping[str, ValueTable]) -> TomlTable:
    """Return a workload's table with each ``@{key}`` in a per-site setting replaced by its default.

    The ordinary parsers can then read these settings. ``values`` is the manifest's ``[values]``.
    """
    return _fill_in_defaults(table, dict(_find_templates(table, _workload_paths(table))), values)


def _fill_in_defaults(
    table: TomlTable, templates: Templates, values: Mapping[str, ValueTable]
) -> TomlTable:
    if not templates:
        return table
    for path, text in templates.items():
        convert_or_raise_at(text, _parse_template, table.place.at(*path))
        for key in substitution.referenced_labels([text]):
            if problem := _key_problem(key, values.get(key, FROM_SITE)):
                raise table.place.at(*path).error(f"cannot use @{{{key}}} here: {problem}")
    return _fill_in(table, templates, substitution.site_texts(values, ""))


def with_templates(draft: Draft, table: TomlTable, values: Mapping[str, ValueTable]) -> Draft:
    """Return a workload's draft with what is needed to fill in its per-site settings later.

    That is the original text of each setting in ``table`` that has a ``@{key}``, and the ``values``
    of those keys. Raises `ManifestError` if any site's values make a setting invalid.
    """
    templates = dict(_find_templates(table, _workload_paths(table)))
    if not templates:
        return draft
    used = _check_sites(table, templates, values, _read_workload_settings)
    return dataclasses.replace(draft, template=_attach(draft.template, templates, used))


def _read_workload_settings(table: TomlTable) -> None:
    metrics.read_alerts(table)  # it reads `collect` too
    sections.read_operating_hours(table)
    sections.read_job_settings(table)
    if "backup" in table:
        table.subtable("backup", backups.BACKUP_KEYS).read("zone", rollout.parse_time_zone, "")


def read_rollout(
    root: TomlTable, workloads: Sequence[Workload], values: Mapping[str, ValueTable]
) -> RolloutDraft | None:
    """Parse the ``[rollout]`` table, whose update window may have ``@{key}`` placeholders.

    The window's fields get the defaults. Its original texts and the ``values`` that they use are
    stored with it, so that each site can compute its own window.
    """
    templates = dict(_find_templates(root, WINDOW_PATHS))
    draft = rollout.read_rollout(_fill_in_defaults(root, templates, values), workloads)
    if not (templates and draft and draft.template.window):
        return draft
    window = replace(
        draft.template.window,
        templates=_templates_under(templates, "rollout", "window"),
        values=_check_sites(root, templates, values, _read_window),
    )
    return dataclasses.replace(draft, template=replace(draft.template, window=window))


def with_window_keys(draft: Draft, settings: RolloutDraft | None) -> Draft:
    """Make a workload depend on the keys that the update window takes from the sites' records.

    A site that lacks one then shows it at once, instead of never getting an update.
    """
    window = settings.template.window if settings else None
    if not (window and (keys := substitution.keys_from_site(window.values))):
        return draft
    tables = draft.template.site_values | dict.fromkeys(sorted(keys), FROM_SITE)
    return dataclasses.replace(draft, template=replace(draft.template, site_values=tables))


def _read_window(root: TomlTable) -> None:
    rollout.read_window(root.subtable("rollout", rollout.ROLLOUT_KEYS))


def _check_sites(
    table: TomlTable,
    templates: Templates,
    values: Mapping[str, ValueTable],
    read: Callable[[TomlTable], None],
) -> dict[str, ValueTable]:
    """Check that the settings with placeholders are valid at each site that overrides a value.

    ``read`` parses ``table`` once a site's values are filled in, and raises `ManifestError` if it
    is invalid. Return the entries of ``values`` that the ``templates`` refer to.
    """
    labels = substitution.referenced_labels(templates.values())
    used = {key: values.get(key, FROM_SITE) for key in labels}
    if len(used) > PLACEHOLDERS_MAX:
        keys = ", ".join(sorted({f"`{path[0]}`" for path in templates}))
        problem = f"cannot use {len(used)} different placeholders in {keys}"
        raise table.place.error(f"{problem}: the limit is {PLACEHOLDERS_MAX}; combine some")
    _check_device_syntax(_fill_in(table, templates, substitution.site_texts(used, "")), templates)
    # A pattern stands for the sites that it matches.
    for site in sorted({site for each in used.values() for site in each.site_overrides}):
        _check_site(table, templates, used, site, read)
    return used


def _workload_paths(table: TomlTable) -> list[KeyPath]:
    """Return the settings of a workload that may have placeholders."""
    rules = table.content.get("alerts")
    parents = [("alerts", name) for name in rules] if isinstance(rules, dict) else []
    paths: list[KeyPath] = [(*parent, key) for parent in parents for key in LIMIT_KEYS]
    if isinstance(entries := table.content.get("collect"), list):
        paths += [("collect", index, "zone") for index in range(len(entries))]
    return [*paths, *SCHEDULE_PATHS]


def _find_templates(table: TomlTable, paths: Sequence[KeyPath]) -> Iterator[tuple[KeyPath, str]]:
    """Yield the settings with a placeholder. Malformed tables are left to their own readers."""
    for path in paths:
        value: object = table.content
        for step in path:
            if isinstance(value, list) and isinstance(step, int):
                value = value[step]
            else:
                value = value.get(step) if isinstance(value, dict) else None
        if isinstance(value, str) and substitution.LABEL_PLACEHOLDER_PATTERN.search(value):
            yield path, value


def _parse_template(value: object) -> str:
    return scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)


def _key_problem(key: str, table: ValueTable) -> str:
    if key in {substitution.SITE_LABEL, substitution.NODE_LABEL}:
        return "this setting takes only keys of [values], and a site's own values"
    if table.is_from_site:
        return key_problem(key)
    if table.default is None:
        return f"it needs a default for the sites without a value; add {key} to [values]"
    if table.node:
        advice = f"move {key} from [values.node.{min(table.node)}] to its site"
        return f"this setting is the same on all devices of a site; {advice}"
    return ""


def _fill_in(table: TomlTable, templates: Templates, texts: Mapping[str, str]) -> TomlTable:
    changed: dict[Any, Any] = {path[0]: table.content[str(path[0])] for path in templates}
    changed = deepcopy(changed)
    for (*parents, key), template in templates.items():
        parent = changed
        for step in parents:
            parent = parent[step]
        parent[key] = substitution.substitute_labels(template, texts)
        if not texts.keys() >= set(substitution.referenced_labels([template])):
            parent[key] = SAMPLE_VALUES[str(key)]
        elif key in LIMIT_KEYS:
            with suppress(ValueError):  # the rule's reader rejects the text
                parent[key] = float(parent[key])
    return TomlTable(content={**table.content, **changed}, place=table.place)


def _check_site(
    table: TomlTable,
    templates: Templates,
    values: Mapping[str, ValueTable],
    site: str,
    read: Callable[[TomlTable], None],
) -> None:
    """Raise `ManifestError` if one site's placeholder values make a setting invalid."""
    filled = _fill_in(table, templates, substitution.site_texts(values, site))
    try:
        read(filled)
        _check_device_syntax(filled, templates)
    except ManifestError as error:
        failed = (
            e for p, e in templates.items() if format_path(table.place.at(*p).path) == error.path
        )
        keys = [
            e for e in substitution.referenced_labels(failed) if site in values[e].site_overrides
        ]
        place = replace(table.place, path=("values", "site", site, *keys[:1]))
        raise place.error(f"cannot use this for {error.path}: {error.problem}") from error


def _check_device_syntax(filled: TomlTable, templates: Templates) -> None:
    """Raise `ManifestError` if a device may be unable to read a setting that it fills in itself.

    Devices cannot read cron names such as ``mon-fri``. Release 0.6.0 also cannot read durations
    such as ``1h30m`` or ``1w``. ``filled`` is the table with the placeholders replaced.
    """
    for path in (each for each in templates if each[-1] in DURATION_KEYS):
        text = reduce(getitem, path, cast("Any", filled.content))
        if re.fullmatch(units.DURATION_PATTERN, text) and not ONE_UNIT.fullmatch(text):
            exact = units.format_exact_duration(units.parse_seconds(text))
            advice = f"with placeholders, write it as {exact!r}"
            raise filled.place.at(*path).error(f"cannot use {text!r}: {advice}")
    for path in (each for each in templates if each[-1] in CRON_KEYS):
        text = reduce(getitem, path, cast("Any", filled.content))
        place = filled.place.at(*path)
        if text != (numeric := convert_or_raise_at(text, cron.to_numeric, place)):
            advice = f"with placeholders, write only numbers and single spaces: {numeric!r}"
            raise place.error(f"cannot use {text!r}: {advice}")


def _templates_under(templates: Templates, *parent: str | int) -> dict[Any, str]:
    return {path[-1]: text for path, text in templates.items() if path[:-1] == parent}


def _attach(workload: Workload, templates: Templates, values: dict[str, ValueTable]) -> Workload:
    under = partial(_templates_under, templates)
    rules = workload.alerts.items()
    entries = enumerate(workload.collect)
    return replace(
        workload,
        alerts={name: replace(rule, templates=under("alerts", name)) for name, rule in rules},
        collect=tuple(replace(e, templates=under("collect", index)) for index, e in entries),
        hours=workload.hours and replace(workload.hours, templates=under("hours")),
        run=workload.run and replace(workload.run, templates=under("run")),
        backup=workload.backup and replace(workload.backup, templates=under("backup")),
        site_values=values,
    )
