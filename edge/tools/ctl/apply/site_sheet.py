"""Turns a spreadsheet with one row for each site into wanted settings, and describes their plan."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct, field

from edge.status.site_settings import SETTING_KEYS, STATUS_PREFIX, VALUE_PREFIX
from edge.tools.ctl.apply import site_keys, spreadsheet
from edge.tools.ctl.apply.site_plan import SitePlan, SiteProblem
from edge.tools.ctl.apply.spreadsheet import SheetRow
from edge.tools.ctl.compose import credentials
from edge.util.text_utils import closest_match, replace_unprintable, to_single_line

SITE_COLUMN = "site"
SITES_MAX = 10_000
NAMED_COLUMNS_MAX = 500  # more than one site can have, since sites may have different values
NO_COLUMN = -1
TYPO_CUTOFF = 0.85  # matches "timzone" and "adress", but not "mac_address"
NAME_CHARS_SHOWN = 40
SUMMARY_NAMES = frozenset({"total", "totals", "subtotal", "sum"})
_SETTINGS_BY_HEADER = frozendict({each.replace("_", ""): each for each in SETTING_KEYS})
_SPREADSHEET_ERROR = re.compile(r"#(?:N/A|NAME\?|(?:REF|VALUE|DIV/0|NUM|NULL)!)|Err:5\d\d")
_ROUNDED_NUMBER = re.compile(r"\d[.,]\d+E\+\d\d+")
"""How a spreadsheet saves a long number, such as a serial number, that has lost its last digits."""


class CellProblem(NamedTuple):
    """What is wrong with a cell. ``column`` is an index, or `NO_COLUMN`."""

    row: int
    column: int
    text: str


class SiteSheet(Struct, kw_only=True):
    """A sheet's sites, and the mistakes in its layout. The cells are not yet checked."""

    header: SheetRow
    site_column: int
    columns: dict[str, int] = field(default_factory=dict)
    """A setting's name or ``values.KEY`` → the index of its column."""
    rows: dict[str, SheetRow] = field(default_factory=dict)
    """Site name → that site's row of the sheet."""
    problems: list[CellProblem] = field(default_factory=list)


def read_sheet(content: bytes) -> SiteSheet:
    """Read a CSV file; raise `ValueError` if it has no table of sites at all."""
    header, rows = spreadsheet.read_table(content, SITE_COLUMN, SITES_MAX)
    if not rows:
        raise ValueError(f"it has no rows below the header in row {header.number}; add the sites")
    if len(header.cells) > NAMED_COLUMNS_MAX:
        raise ValueError(f"it has more than {NAMED_COLUMNS_MAX} columns; delete some")
    site_column = [each.lower() for each in header.cells].index(SITE_COLUMN)
    sheet = SiteSheet(header=header, site_column=site_column)
    for index, title in enumerate(header.cells):
        if title and index != site_column and not title.lower().startswith(STATUS_PREFIX):
            _add_column(sheet, index, title)
    for row in rows:
        _add_row(sheet, row)
    return sheet


def _add_column(sheet: SiteSheet, index: int, title: str) -> None:
    try:
        key = _parse_title(title)
    except ValueError as error:
        sheet.problems.append(CellProblem(sheet.header.number, index, str(error)))
        return
    if (first := sheet.columns.setdefault(key, index)) != index:
        problem = f"column {spreadsheet.column_letter(first)} has the same name; rename one"
        sheet.problems.append(CellProblem(sheet.header.number, index, problem))


def _parse_title(title: str) -> str:
    name = "_".join(title.lower().split())
    header = re.sub(r"[-_]", "", name)
    if header in _SETTINGS_BY_HEADER:
        return _SETTINGS_BY_HEADER[header]
    if similar := closest_match(header, _SETTINGS_BY_HEADER, TYPO_CUTOFF):
        setting = _SETTINGS_BY_HEADER[similar]
        raise ValueError(f"did you mean {setting}? For a value, write {VALUE_PREFIX}{name}")
    return site_keys.canonical_key(name)


def _add_row(sheet: SiteSheet, row: SheetRow) -> None:
    site = row.cell(sheet.site_column).lower()
    problem = ""
    if not site:
        problem = "the site has no name; add it, or delete the row"
    elif site == SITE_COLUMN:
        problem = "this is a second header; delete the row"
    elif (first := sheet.rows.setdefault(site, row)) is not row:
        problem = f"row {first.number} has the same site; merge the rows"
    if problem:
        sheet.problems.append(CellProblem(row.number, sheet.site_column, problem))
    for index, text in enumerate(row.cells):
        if text and not sheet.header.cell(index):
            problem = "the column has no name; name it, or quote a cell that has the separator"
            sheet.problems.append(CellProblem(row.number, index, problem))
            break


def wanted_settings(
    sheet: SiteSheet,
    read_stored: Callable[[str], Mapping[str, str]],
    zones: Collection[str],
    *,
    clears_empty: bool,
) -> dict[str, dict[str, str]]:
    """Return each site's texts by key. Empty cells are left out, unless ``clears_empty``.

    A cell that shows the stored text stands for that text. CSV does not keep its surrounding
    spaces and control characters, and importing an export must not change them.
    """
    zones_by_lower_case = {each.lower(): each for each in zones}
    wanted: dict[str, dict[str, str]] = {}
    for site, row in sheet.rows.items():
        stored = read_stored(site)
        wanted[site] = {}
        for key, index in sheet.columns.items():
            text = row.cell(index)
            if key == "timezone":
                text = zones_by_lower_case.get("_".join(text.lower().split()), text)
            if key in stored and text == replace_unprintable(stored[key]).strip():
                text = stored[key]
            if text or (clears_empty and key in stored):
                wanted[site][key] = text
    return wanted


def find_problems(sheet: SiteSheet, plan: SitePlan) -> list[CellProblem]:
    """Return all mistakes of a sheet, including those that its plan has found."""
    problems = [*sheet.problems, *(_locate(sheet, each) for each in plan.problems)]
    for change in plan.changes:
        if change.action == "create" and change.site in SUMMARY_NAMES:
            advice = f"delete it, or first create that site with `edgectl site set {change.site}`"
            problem = f"this looks like a row of totals; {advice}"
            problems.append(_locate(sheet, SiteProblem(change.site, "", problem)))
        for key, (_, text) in change.differences.items():
            if _SPREADSHEET_ERROR.fullmatch(text):
                problem = f"{text} is the error of a formula; correct that"
            elif _ROUNDED_NUMBER.fullmatch(text):
                problem = "the spreadsheet has rounded this number; format the column as text"
            else:
                continue
            problems.append(_locate(sheet, SiteProblem(change.site, key, problem)))
    return sorted(problems)


def _locate(sheet: SiteSheet, problem: SiteProblem) -> CellProblem:
    row = sheet.rows[problem.site]
    column = sheet.columns.get(problem.key, NO_COLUMN) if problem.key else sheet.site_column
    text = problem.text
    if column != NO_COLUMN and credentials.contains_credential(row.cell(column)):
        # The parser of a setting would quote it.
        text = "it looks like a credential, and would not be encrypted; use `edgectl secret set`"
    elif problem.key == "address":
        text += f"; for another kind of address, name the column {VALUE_PREFIX}address"
    return CellProblem(row.number, column, text)


def format_problems(sheet: SiteSheet, problems: Iterable[CellProblem]) -> Iterator[str]:
    """Yield a line for each mistake, with all the rows that have it in the same column."""
    groups: dict[tuple[int, str], list[int]] = {}
    for problem in problems:
        groups.setdefault((problem.column, problem.text), []).append(problem.row)
    for (column, text), rows in groups.items():
        place = f"{'row' if len(rows) == 1 else 'rows'} {_format_ranges(rows)}"
        if column != NO_COLUMN:
            title = to_single_line(sheet.header.cell(column), NAME_CHARS_SHOWN)
            place += f", column {spreadsheet.column_letter(column)}"
            place += f" ({title})" if title else ""
        yield f"{place}: {text}"


def _format_ranges(numbers: Sequence[int]) -> str:
    """Format ascending numbers, such as ``2-5, 9``."""
    known = set(numbers)
    starts = (each for each in numbers if each - 1 not in known)
    ends = (each for each in numbers if each + 1 not in known)
    ranges = zip(starts, ends, strict=True)
    return ", ".join(f"{start}-{end}" if end > start else str(start) for start, end in ranges)


def describe_columns(
    sheet: SiteSheet, plan: SitePlan, used_keys: Collection[str]
) -> Iterator[tuple[str, ...]]:
    """Yield each changing column with its meaning, and how many texts it adds, changes, removes.

    ``used_keys`` are those that a site already has. Any other value may be a misspelt one.
    """
    pairs: dict[str, list[tuple[str, str]]] = {}
    for change in plan.changes:
        for key, pair in change.differences.items():
            pairs.setdefault(key, []).append(pair)
    for key in filter(pairs.__contains__, sheet.columns):
        meaning = "setting"
        if key not in SETTING_KEYS:
            placeholder = f"@{{{key.removeprefix(VALUE_PREFIX)}}}"
            meaning = f"value {placeholder}" if key in used_keys else f"new value {placeholder}"
        added = sum(not old for old, _ in pairs[key])
        removed = sum(not new for _, new in pairs[key])
        counts = (added, len(pairs[key]) - added - removed, removed)
        title = to_single_line(sheet.header.cell(sheet.columns[key]), NAME_CHARS_SHOWN)
        yield title, meaning, *map(str, counts)


def list_kept_cells(sheet: SiteSheet, plan: SitePlan) -> list[str]:
    """Return the empty cells, such as ``C7``, whose site keeps a stored text."""
    return [
        f"{spreadsheet.column_letter(index)}{sheet.rows[change.site].number}"
        for change in plan.changes
        for key, index in sheet.columns.items()
        if key in change.after and not sheet.rows[change.site].cell(index)
    ]
