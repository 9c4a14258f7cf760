"""Parses ``[values]``: the texts of ``@{key}`` placeholders, with overrides by site or device."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations

import msgspec

from edge import names
from edge.errors import ManifestError
from edge.manifest import converters, scalars
from edge.manifest.drafts import Draft, Manifest
from edge.manifest.fields import (
    PLACEHOLDER_ADVICE,
    Place,
    TomlTable,
    as_written,
    convert_or_raise_at,
    expect_table,
)
from edge.model import (
    FILE_MAX,
    FILES_MAX,
    VALUE_OVERRIDES_MAX,
    Backup,
    ValueTable,
    Workload,
    substitution,
)
from edge.model.substitution import NODE_LABEL, SITE_LABEL
from edge.model.workloads import VALUE_PATTERNS_MAX
from edge.placement import backups
from edge.rollout.shapes import Window
from edge.util.notices import warning_line
from edge.util.text_utils import closest_match, join_truncated

PLACEHOLDERS_MAX = 64  # `edge.model.Workload.values`
SIZE_ADVICE = "move common text into defaults or `env`, or split the sites between deployments"
COMMAND_ADVICE = "placeholders work only in `env` and `files`, so pass the value in a variable"
SITE_SETTING_KEYS = frozenset({("alerts", "above"), ("alerts", "below"), ("collect", "zone")})
"""The keys that take placeholders in each entry of a table or list."""
TEMPLATE_PATHS = {
    ("env",),
    ("hostname",),
    ("hours",),
    ("run", "at"),
    ("run", "zone"),
    ("backup", "env"),
    ("backup", "repository"),
    ("backup", "zone"),
}
WINDOW_PATH = ("rollout", "window")
Overrides = dict[str, dict[str, str]]
"""Key → name of a site or device → text."""


def read_values(root: TomlTable) -> dict[str, ValueTable]:
    """Return the manifest's values by key."""
    place = root.place.at("values")
    table = TomlTable(content=expect_table(root.content.get("values", {}), place), place=place)
    plain = {k: v for k, v in table.content.items() if k not in {SITE_LABEL, NODE_LABEL}}
    defaults = dict(_read_texts(plain, place))
    sites = _read_overrides(table, SITE_LABEL)
    nodes = _read_overrides(table, NODE_LABEL)
    return {
        key: ValueTable(
            default=defaults.get(key),
            site={name: text for name, text in sites.get(key, {}).items() if "*" not in name},
            node=nodes.get(key, {}),
            site_patterns=_site_patterns(key, sites.get(key, {}), place.at(SITE_LABEL)),
        )
        for key in sorted({*defaults, *sites, *nodes})
    }


def _site_patterns(key: str, overrides: Mapping[str, str], place: Place) -> dict[str, str]:
    """Return the site overrides of ``@{key}`` whose site is a pattern, such as ``shop-*``.

    Raises `ManifestError` if there are too many, or if one site could match two patterns with
    different values.
    """
    patterns = {name: text for name, text in overrides.items() if "*" in name}
    if len(patterns) > VALUE_PATTERNS_MAX:
        problem = f"cannot set {key} for {len(patterns)} patterns"
        raise place.error(f"{problem}: the limit is {VALUE_PATTERNS_MAX}; combine some")
    for first, second in combinations(patterns, 2):
        if patterns[first] != patterns[second] and names.site_patterns_overlap(first, second):
            problem = f'cannot set {key} differently for "{first}" and "{second}"'
            advice = "narrow one of the patterns, or name its sites"
            raise place.at(second, key).error(f"{problem}: a site could match both; {advice}")
    return patterns


def _read_overrides(table: TomlTable, kind: str) -> Overrides:
    advice = f"write the values of one {kind} under [values.{kind}.NAME]"
    if not isinstance(table.content.get(kind, {}), dict):
        raise table.error(kind, f"cannot set @{{{kind}}}, which each device defines: {advice}")
    overrides: Overrides = {}
    entries = table.read_entries(kind, VALUE_OVERRIDES_MAX)
    for name, texts, place in sorted(entries, key=lambda entry: entry[0]):
        if not isinstance(texts, dict):
            raise place.error(f"cannot set a value without the name of a {kind}: {advice}")
        if "*" in name and kind != SITE_LABEL:
            raise place.error(f"cannot use a pattern here: {advice}, and defaults under [values]")
        parse = converters.parse_site_pattern if "*" in name else converters.parse_name
        convert_or_raise_at(name, parse, place)
        for key, text in _read_texts(texts, place):
            overrides.setdefault(key, {})[name] = text
    return overrides


def _read_texts(texts: Mapping[str, object], place: Place) -> Iterator[tuple[str, str]]:
    for key, value in texts.items():
        at = place.at(key)
        if problem := key_problem(key):
            raise at.error(problem)
        yield key, convert_or_raise_at(as_written(value, at), _parse_value, at)


def key_problem(key: str) -> str:
    """Return why a value cannot have this key, or ""."""
    if key in {SITE_LABEL, NODE_LABEL} or key.startswith(names.FACT_PREFIX):
        return f"cannot use the reserved key {key}: rename it"
    if not names.LABEL_KEY.fullmatch(key):
        rule = "write at most 63 lower-case letters and digits, with . _ / or - between them"
        return f"cannot use the key {scalars.quote_value(key)}: {rule}"
    return ""


def check_site_value(key: str, text: str) -> None:
    """Raise `ValueError` with the remedy if a site's record cannot have this value."""
    if problem := key_problem(key):
        raise ValueError(problem)
    scalars.parse_text(text)


def _parse_value(value: object) -> str:
    if isinstance(value, dict):
        tables = "overrides go under [values.site.NAME] or [values.node.NAME]"
        raise scalars.invalid_value_error(value, f"{tables}, and a key with dots needs quotes")
    return scalars.parse_text(value)


def with_values(draft: Draft, values: Mapping[str, ValueTable], place: Place) -> Draft:
    """Return a workload with the values that its placeholders use; errors point to ``place``."""
    template = with_value_tables(draft.template, values, place)
    if template.backup:
        backup = with_value_tables(template.backup, values, place)
        template = msgspec.structs.replace(template, backup=backup)
    return replace(draft, template=template)


def with_value_tables[TemplateT: (Workload, Backup)](
    template: TemplateT, values: Mapping[str, ValueTable], place: Place
) -> TemplateT:
    keys = template.values
    if len(keys) > PLACEHOLDERS_MAX:
        problem = f"cannot use {len(keys)} different placeholders in one workload"
        raise place.error(f"{problem}: the limit is {PLACEHOLDERS_MAX}; combine some")
    used = {key: values[key] for key in keys if key in values}
    if not used:
        return template
    template = msgspec.structs.replace(template, value_tables=used)
    _check_substituted_sizes(template, place)
    return template


def _check_substituted_sizes(workload: Workload | Backup, place: Place) -> None:
    """Raise if the longest values would take a variable or a file beyond its limit."""
    longest = {
        key: max(map(len, (e.default or "", *e.site_overrides.values(), *e.node.values())))
        for key, e in workload.value_tables.items()
    }

    def length(text: str) -> int:
        marks = substitution.LABEL_PLACEHOLDER_PATTERN.finditer(text)
        known = (mark for mark in marks if not mark[1] and mark[2] in longest)
        return len(text) + sum(longest[mark[2]] - len(mark[0]) for mark in known)

    sizes = [(name, length(text), scalars.MAX_TEXT_CHARS) for name, text in workload.env.items()]
    files = [(path, length(text), FILE_MAX) for path, text in workload.files.items()]
    sizes += [*files, ("the workload's files", sum(size for _, size, _ in files), FILES_MAX)]
    for name, size, limit in sizes:
        if size > limit:
            problem = f"cannot insert values into {name}: that can give {size} characters"
            raise place.error(f"{problem}, and the limit is {limit}; shorten the longest values")


def unused_value_warnings(
    keys: Iterable[str], drafts: Iterable[Draft], window: Window | None
) -> Iterator[str]:
    """Warn of unused keys, because a mistyped override silently leaves the default in effect."""
    templates = backups.with_helpers(draft.template for draft in drafts)
    used = sorted(
        {key for template in templates for key in (*template.values, *template.site_values)}
        | set(window.values if window else ())
    )
    if unused := [key for key in keys if key not in used]:
        near = closest_match(unused[0], used)
        advice = f"write @{{{unused[0]}}} in `env` or `files`"
        if near:
            advice = f"a workload uses @{{{near}}}, so check the spelling of both"
        yield warning_line(f"no workload uses these values: {join_truncated(unused)}; {advice}")


def find_literal_placeholders(value: object, place: Place) -> Iterator[tuple[str, ManifestError]]:
    """Yield (key, warning) for each ``@{key}`` in a setting that does not support placeholders."""
    if place.path[:1] == ("workload",) and place.path[2:] in TEMPLATE_PATHS:
        return
    if place.path == WINDOW_PATH or (*place.path[2:3], *place.path[4:]) in SITE_SETTING_KEYS:
        return
    if isinstance(value, dict):
        for name, item in value.items():
            yield from find_literal_placeholders(name, place)
            yield from find_literal_placeholders(item, place.at(name))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from find_literal_placeholders(item, place.at(index))
    elif isinstance(value, str):
        is_command = "command" in place.path or "entrypoint" in place.path
        advice = COMMAND_ADVICE if is_command else PLACEHOLDER_ADVICE
        for escape, key in dict.fromkeys(substitution.LABEL_PLACEHOLDER_PATTERN.findall(value)):
            if not escape:
                yield key, place.error(f"@{{{key}}} stays as written: {advice}")


def with_placeholder_warnings(parsed: Manifest) -> Manifest:
    """Return a manifest with warnings for ``@{key}`` in settings that do not support placeholders.

    Only a key that the manifest knows, as a value or a label, gets a warning here. Any other may be
    the application's own syntax. It stays in ``literal_placeholders``, so that the caller can warn
    if the fleet has a label of that name.
    """
    known = {SITE_LABEL, NODE_LABEL, *parsed.values}
    for workload in (each.template for each in parsed.workloads):
        known.update(workload.values, workload.require, workload.prefer)
    warnings = (
        warning_line(str(text)) for key, text in parsed.literal_placeholders if key in known
    )
    return replace(
        parsed,
        notices=(*parsed.notices, *dict.fromkeys(warnings)),
        literal_placeholders=tuple(e for e in parsed.literal_placeholders if e[0] not in known),
    )


def size_advice(workloads: Sequence[Workload]) -> str:
    """Return how to shrink a deployment that consists mainly of values; "" for any other."""
    size = len(msgspec.json.encode([(each.value_tables, each.site_values) for each in workloads]))
    if 2 * size < len(msgspec.json.encode(workloads)):
        return ""
    users = join_truncated(each.name for each in workloads if each.value_tables or each.site_values)
    return f"values take {size} bytes, with a copy in each of {users}; {SIZE_ADVICE}"
