"""Parses ``@{key}`` in alert limits, ``hours`` and ``collect``, and validates it for every site.

Each key needs a default, so that a site which joins later has valid settings too. The signed fields
hold the defaults, and `edge.substitution.workload_at_site` fills in the templates beside them.
"""

import dataclasses
from collections.abc import Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Any

from msgspec.structs import replace

from edge import substitution
from edge.errors import ManifestError
from edge.manifest import cron, metrics, scalars, sections
from edge.manifest.drafts import Draft
from edge.manifest.fields import TomlTable, convert_or_raise_at, format_path
from edge.manifest.line_numbers import KeyPath
from edge.manifest.values import PLACEHOLDERS_MAX
from edge.model import ValueTable, Workload

LIMIT_KEYS = ("above", "below")
HOURS_KEYS = ("opens", "lasts", "zone")
Templates = Mapping[KeyPath, str]
"""A setting's path in its workload, such as ``("hours", "zone")`` → its text with placeholders."""


def with_defaults(table: TomlTable, values: Mapping[str, ValueTable]) -> TomlTable:
    """Return a workload's table with the default values in its limits and hours."""
    templates = dict(_find_templates(table))
    if not templates:
        return table
    for path, text in templates.items():
        convert_or_raise_at(text, _parse_template, table.place.at(*path))
        for key in substitution.referenced_labels([text]):
            if problem := _key_problem(key, values.get(key, ValueTable())):
                raise table.place.at(*path).error(f"cannot use @{{{key}}} here: {problem}")
    return _fill_in(table, templates, _site_texts(values, ""))


def with_templates(draft: Draft, table: TomlTable, values: Mapping[str, ValueTable]) -> Draft:
    """Add the templates and their values to a workload that was read from `with_defaults`."""
    templates = dict(_find_templates(table))
    if not templates:
        return draft
    used = {key: values[key] for key in substitution.referenced_labels(templates.values())}
    if len(used) > PLACEHOLDERS_MAX:
        problem = (
            f"cannot use {len(used)} different placeholders in `alerts`, `collect` and `hours`"
        )
        raise table.place.error(f"{problem}: the limit is {PLACEHOLDERS_MAX}; combine some")
    _check_numeric_cron(_fill_in(table, templates, _site_texts(used, "")), templates)
    for site in sorted({site for each in used.values() for site in each.site}):
        _check_site(table, templates, used, site)
    return dataclasses.replace(draft, template=_attach(draft.template, templates, used))


def _find_templates(table: TomlTable) -> Iterator[tuple[KeyPath, str]]:
    """Yield the settings with a placeholder. Malformed tables are left to their own readers."""
    rules = table.content.get("alerts")
    parents = [("alerts", name) for name in rules] if isinstance(rules, dict) else []
    paths: list[KeyPath] = [(*parent, key) for parent in parents for key in LIMIT_KEYS]
    if isinstance(entries := table.content.get("collect"), list):
        paths += [("collect", index, "zone") for index in range(len(entries))]
    for path in (*paths, *(("hours", key) for key in HOURS_KEYS)):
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
        return "this setting takes only keys of [values]"
    if table.default is None:
        return f"it needs a default for the sites without a value; add {key} to [values]"
    if table.node:
        advice = f"move {key} from [values.node.{min(table.node)}] to its site"
        return f"this setting is the same on all devices of a site; {advice}"
    return ""


def _site_texts(values: Mapping[str, ValueTable], site: str) -> dict[str, str]:
    return {key: each.site.get(site, each.default or "") for key, each in values.items()}


def _fill_in(table: TomlTable, templates: Templates, texts: Mapping[str, str]) -> TomlTable:
    changed: dict[Any, Any] = {path[0]: table.content[str(path[0])] for path in templates}
    changed = deepcopy(changed)
    for (*parents, key), template in templates.items():
        parent = changed
        for step in parents:
            parent = parent[step]
        parent[key] = substitution.substitute_labels(template, texts)
        if key in LIMIT_KEYS:
            with suppress(ValueError):  # the rule's reader rejects the text
                parent[key] = float(parent[key])
    return TomlTable(content={**table.content, **changed}, place=table.place)


def _check_site(
    table: TomlTable, templates: Templates, values: Mapping[str, ValueTable], site: str
) -> None:
    """Raise, at the site's values, if they make a setting invalid."""
    filled = _fill_in(table, templates, _site_texts(values, site))
    try:
        metrics.read_alerts(filled)  # it reads `collect` too
        sections.read_operating_hours(filled)
        _check_numeric_cron(filled, templates)
    except ManifestError as error:
        failed = (
            e for p, e in templates.items() if format_path(table.place.at(*p).path) == error.path
        )
        keys = [key for key in substitution.referenced_labels(failed) if site in values[key].site]
        place = replace(table.place, path=("values", "site", site, *keys[:1]))
        raise place.error(f"cannot use this for {error.path}: {error.problem}") from error


def _check_numeric_cron(filled: TomlTable, templates: Templates) -> None:
    """Raise for names such as ``mon-fri`` in a template's result, which devices cannot read."""
    if ("hours", "opens") not in templates:
        return
    hours = filled.subtable("hours", sections.HOURS_KEYS)
    text = hours.read("opens", scalars.parse_text, "")
    if text != (numeric := hours.read("opens", cron.to_numeric, "")):
        advice = f"with placeholders, write only numbers and single spaces: {numeric!r}"
        raise hours.error("opens", f"cannot use {text!r}: {advice}")


def _attach(workload: Workload, templates: Templates, values: dict[str, ValueTable]) -> Workload:
    def under(*parent: str | int) -> dict[Any, str]:
        return {path[-1]: text for path, text in templates.items() if path[:-1] == parent}

    rules = workload.alerts.items()
    entries = enumerate(workload.collect)
    return replace(
        workload,
        alerts={name: replace(rule, templates=under("alerts", name)) for name, rule in rules},
        collect=tuple(replace(e, templates=under("collect", index)) for index, e in entries),
        hours=workload.hours and replace(workload.hours, templates=under("hours")),
        site_values=values,
    )
