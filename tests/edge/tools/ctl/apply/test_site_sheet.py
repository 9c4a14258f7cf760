"""A sheet means the same however a spreadsheet has saved it, or its mistakes are named."""

import csv
import io

import pytest

from edge.tools.ctl.apply import site_sheet, spreadsheet

ROWS = [
    ["site", "timezone", "failure_timeout", "note", "freezer"],
    ["c-1", "Europe/Berlin", "5s", 'Tür; "links",\toben\nhinten', "-18"],
    ["c-2", "America/New_York", "", "a, b, c, d, e, f", ""],
]
WANTED = {
    "c-1": {
        "timezone": "Europe/Berlin",
        "failure_timeout": "5s",
        "values.note": ROWS[1][3],
        "values.freezer": "-18",
    },
    "c-2": {"timezone": "America/New_York", "values.note": ROWS[2][3]},
}
HEADER, FIRST, SECOND = ROWS


def save(rows=ROWS, **dialect) -> str:
    output = io.StringIO()
    csv.writer(output, **{"lineterminator": "\n", **dialect}).writerows(rows)
    return output.getvalue()


def wanted(content: bytes, stored=frozendict()):
    sheet = site_sheet.read_sheet(content)
    assert not sheet.problems
    zones = ("Europe/Berlin", "America/New_York")
    return site_sheet.wanted_settings(sheet, lambda _: stored, zones, clears_empty=False)


VARIANTS = {
    "commas": save(),
    "semicolons": save(delimiter=";"),
    "tabs": save(delimiter="\t"),
    "declared separator": "sep=|\r\n" + save(delimiter="|"),
    "byte order mark": "\ufeffsep=;\n" + save(delimiter=";"),
    "CRLF": save().replace("\n", "\r\n"),
    "CR": save().replace("\n", "\r"),
    "all quoted": save(quoting=csv.QUOTE_ALL, delimiter=";"),
    "no last line break": save().rstrip(),
    "title": save([["Clinics, by site, 2027"], ["Site"], [], *ROWS], delimiter=";"),
    "empty rows": save([[""] * 5, HEADER, [], FIRST, [" "] * 5, SECOND, [""] * 5]),
    "empty columns": save([["", *row, "", ""] for row in ROWS]),
    "other order": save([row[::-1] for row in ROWS]),
    "status": save([[*HEADER, "Status.devices"], [*FIRST, "2"], [*SECOND, "0"]]),
    "case and spaces": save(
        [
            [" SITE", "Time Zone ", "Failure-Timeout", "Values.Note", "FREEZER\xa0"],
            ["C-1 ", "EUROPE/BERLIN", *FIRST[2:]],
            [" c-2", " america/new york", *SECOND[2:]],
        ]
    ),
}


@pytest.mark.parametrize("variant", VARIANTS)
def test_each_variant_has_the_same_sites(variant):
    assert wanted(VARIANTS[variant].encode()) == WANTED


def test_the_unicode_text_of_excel_has_the_same_sites():
    assert wanted(VARIANTS["tabs"].encode("utf-16")) == WANTED


def test_a_list_of_names_is_a_sheet():
    assert wanted(b"Site\na\nb\n") == {"a": {}, "b": {}}


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (save().encode("cp1252"), "UTF-8"),
        (save().encode("utf-16-le"), "UTF-8"),
        (b"PK\x03\x04\x14\x00", "workbook"),
        (b"", "'site'"),
        (b"name,zone\na,UTC\n", "'site'"),
        (b"site,note\n", "no rows"),
        (b'site,note\na,"open\nb,x\n', "row 2"),
        (b"site\n" + b"a\n" * (site_sheet.SITES_MAX + 1), "10000"),
        (b"site\na" + b"," * spreadsheet.COLUMNS_MAX, "columns"),
        (b"site" + b",a" * site_sheet.NAMED_COLUMNS_MAX + b"\na", "columns"),
    ],
    ids=range(10),
)
def test_an_unreadable_file_is_refused_with_the_cause(content, cause):
    with pytest.raises(ValueError, match=cause):
        site_sheet.read_sheet(content)


@pytest.mark.parametrize(
    ("text", "places"),
    [
        ("site,timzone,Adress,mac_address,values.adress\na", [(1, 1), (1, 2)]),
        ("site,phone,Phone,site\na", [(1, 2), (1, 3)]),
        ("site,note\na,x\nA,y\n,z\nSite,note", [(3, 0), (4, 0), (5, 0)]),
        ("site,,note\na,x\nb,,x,y", [(2, 1), (3, 3)]),
        ('sep=;\nTitle\n\nsite;note\na;"x\ny"\n;z', [(5, 0)]),
    ],
)
def test_mistakes_in_the_layout_have_their_row_and_column(text, places):
    problems = site_sheet.read_sheet(text.encode()).problems
    assert [(each.row, each.column) for each in problems] == places


def test_all_rows_with_the_same_mistake_are_named_in_one_line():
    sheet = site_sheet.read_sheet(b"site,note\n,a\n,b\n,c\nd,e\n,f\n")
    (line,) = site_sheet.format_problems(sheet, sheet.problems)
    assert line.startswith("rows 2-4, 6, column A")


@pytest.mark.parametrize(("index", "letter"), [(0, "A"), (25, "Z"), (26, "AA"), (702, "AAA")])
def test_columns_have_the_letters_of_a_spreadsheet(index, letter):
    assert spreadsheet.column_letter(index) == letter
