"""Decides which ``@{key}`` placeholders take their text from the sites' records, and checks those.

A key that the manifest lacks is either a device label, which also selects the devices, or a value
of each site, without which a replica waits. Only the fleet shows which one is meant.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from edge.manifest import rollout, scalars
from edge.manifest.site_settings import FROM_SITE
from edge.model import AlertRule, Backup, Run, Workload, substitution
from edge.model.substitution import NODE_LABEL, SITE_LABEL, Settings, SiteValues
from edge.names import matches_site
from edge.placement import backups
from edge.rollout import windows
from edge.rollout.shapes import Rollout, Window
from edge.runs import schedule
from edge.util.text_utils import closest_match, join_truncated

ValuesBySite = Mapping[str, SiteValues]
CRON_ADVICE = 'write a cron expression with numbers only, such as "0 2 * * 1-5"'
ADVICE_BY_FIELD = frozendict(
    above="write a number",
    below="write a number",
    at=CRON_ADVICE,
    opens=CRON_ADVICE,
    lasts='write a duration from "1m" to "31d"',
    spread='write a duration such as "10m"',
)


def undefined_keys(workloads: Iterable[Workload]) -> set[str]:
    """Return the keys in env, files and backups for which these workloads have no table."""
    keys = (
        key
        for each in backups.with_helpers(workloads)
        for key in each.values
        if key not in each.value_tables
    )
    return set(keys) - {SITE_LABEL, NODE_LABEL}


def all_site_keys(workloads: Iterable[Workload]) -> set[str]:
    return {key for each in workloads for key in substitution.site_keys(each)}


def with_site_keys(workload: Workload, keys: Collection[str]) -> Workload:
    """Return a workload that takes these keys from the sites' records, wherever it uses them."""

    def mark[PartT: (Workload, Backup)](part: PartT) -> PartT:
        own = {key: FROM_SITE for key in part.values if key in keys}
        return replace(part, value_tables=own | part.value_tables) if own else part

    workload = mark(workload)
    return replace(workload, backup=mark(workload.backup)) if workload.backup else workload


def find_invalid_values(
    workloads: Iterable[Workload], settings: Rollout | None, site: str, own: SiteValues
) -> Iterator[tuple[str, str]]:
    """Yield (key, problem) for each of a site's own values that makes a setting invalid."""
    window = settings.window if settings else None
    for workload in (e for e in workloads if e.site_values and matches_site(e.sites, site)):
        tables = workload.site_values | (window.values if window else {})
        texts = substitution.site_texts(tables, site, own)
        parts: list[Settings | Window] = [*substitution.templated_settings(workload)]
        for part in (*parts, window) if window else parts:
            keys = set(substitution.referenced_labels(part.templates.values()))
            from_site = keys & substitution.keys_from_site(tables)
            if from_site and keys <= texts.keys():
                for used, problem in _check_part(part, texts):
                    yield from ((key, problem) for key in sorted(from_site.intersection(used)))


def _check_part(
    part: Settings | Window, texts: Mapping[str, str]
) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield each problem of an alert rule, a schedule or a window, with the keys that cause it."""
    problems = {}
    for field, template in part.templates.items():
        text = substitution.substitute_labels(template, texts)
        try:
            substitution.SETTING_PARSERS.get(field, rollout.parse_time_zone)(text)
        except ValueError:
            advice = ADVICE_BY_FIELD.get(field, 'write a time zone such as "Europe/Berlin"')
            problems[template] = f"`{field}` cannot be {scalars.quote_value(text)}: {advice}"
    for template, problem in problems.items():
        yield substitution.referenced_labels([template]), problem
    filled = replace(part, **substitution.fill_in_fields(part.templates, texts))
    if not problems and (problem := _conflict(filled)):
        yield substitution.referenced_labels(part.templates.values()), problem


def _conflict(part: Settings | Window) -> str:
    """Return why settings that are each valid do not go together, or ""."""
    match part:
        case AlertRule(above=float(above), below=float(below)) if below >= above:
            return f"`below` ({below:g}) must be less than `above` ({above:g})"
        case Run():
            return schedule.schedule_validation_error(part)
        case Window():
            return windows.malformed(part)
    return ""


def unused_value_warnings(workloads: Collection[Workload], values: ValuesBySite) -> Iterator[str]:
    """Warn of the keys that no site has, and of the sites' values that the manifest overrules."""
    known = sorted({key for texts in values.values() for key in texts})
    for key in sorted(all_site_keys(workloads).difference(known)):
        advice = f"set it with `{substitution.set_command('SITE', key)}`, or write @@{{ for a text"
        if similar := closest_match(key, known):
            advice = f"did you mean @{{{similar}}}?"
        yield f"no site has a value for @{{{key}}}; {advice}"
    containers = backups.with_helpers(workloads)
    defined = {key for e in containers for key in (*e.value_tables, *e.site_values)}
    for key in sorted(defined.intersection(known) - all_site_keys(workloads)):
        sites = join_truncated(sorted(site for site, texts in values.items() if key in texts))
        advice = f"to use their own, remove {key} from [values]"
        yield f"@{{{key}}} ignores the values of the sites {sites}; {advice}"
