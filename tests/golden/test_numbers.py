"""Each field of a signed shape has a schema number, and keeps it.

`numbers.txt` has those up to `FROZEN`; number 1 is what release 0.1.0 has.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Literal, get_args, get_origin

from msgspec import Struct, structs

from edge import documents
from edge.documents import schemas
from edge.documents.lenient import UNKNOWN_ENUM_VALUE
from edge.documents.schemas import SCHEMA_VERSION_BY_FEATURE, SchemaFeature

LINES = Path(__file__).with_name("numbers.txt").read_text().splitlines()
KEPT = {name: int(number) for number, name in (e.split(" ", 1) for e in LINES)}
FROZEN = max(KEPT.values())
WITHOUT_NUMBER = {"Scope.host"}
"""The one exception: trust was signed with it as schema 1, and must stay readable."""


def inside(kind: object) -> Iterator[type[Struct]]:
    """The shapes that an annotation names."""
    if isinstance(kind, type) and issubclass(kind, Struct):
        yield kind
    for each in get_args(kind):
        yield from inside(each)


def words(kind: object) -> Iterator[object]:
    """The values that an annotation lists; what stands for others is never sent."""
    if get_origin(kind) is Literal:
        yield from (each for each in get_args(kind) if each != UNKNOWN_ENUM_VALUE)
    for each in get_args(kind):
        yield from words(each)


def numbered(shape: type[Struct], floor: int) -> Iterator[tuple[str, int]]:
    """Each field and word in and below a shape, with its number or that of a parent."""
    marks = {each: n for each, n in SCHEMA_VERSION_BY_FEATURE.items() if each.shape is shape}
    whole = {e.field: n for e, n in marks.items() if not any(new_in(e))}
    fields = structs.fields(shape)
    floor = max([floor, *(whole.get(each.name, 0) for each in fields if each.required)])
    for field in fields:
        if SchemaFeature(shape, field.name) in schemas.INFORMATIONAL_FIELDS:
            continue
        name = f"{shape.__name__}.{field.name}"
        number = max(floor, whole.get(field.name, 0))
        parts = dict.fromkeys(words(field.type), number)
        for mark in (each for each in marks if each.field == field.name):
            parts |= dict.fromkeys(filter(None, new_in(mark)), marks[mark])
        yield name, number
        yield from ((f"{name} {part!r}", since) for part, since in parts.items())
        for each in inside(field.type):
            yield from numbered(each, number)


def new_in(mark: SchemaFeature) -> tuple[object, ...]:
    """What is new in an older field; nothing true where all of it is."""
    return (*mark.values, mark.length, mark.text, mark.old_prefix, mark.when and mark.name)


def today() -> dict[str, int]:
    """Field → the lowest number of a document that it can be in."""
    shapes = documents.SHAPES.values()
    found = (pair for each in shapes for pair in numbered(each, schemas.FIRST_SCHEMA))
    return dict(sorted(found, key=lambda pair: -pair[1]))


def test_no_number_changes():
    """What was signed with it would no longer be in its regular spelling."""
    found = today()
    assert {name: found.get(name) for name in KEPT} == KEPT


def test_what_is_new_has_a_new_number():
    """Or older programs are sent what they refuse. Write `Annotated[…, Since(N)]`."""
    too_low = {name for name, number in today().items() if number <= FROZEN}
    assert too_low - set(KEPT) == WITHOUT_NUMBER


def test_only_reports_have_informational_fields():
    """Older programs reject an unknown field in any other document."""
    others = (each for each in documents.SHAPES.values() if each is not documents.Report)
    shapes = {name.partition(".")[0] for each in others for name, _ in numbered(each, 1)}
    assert shapes.isdisjoint(each.shape.__name__ for each in schemas.INFORMATIONAL_FIELDS)


def test_the_upgrade_document_never_needs_a_newer_schema():
    """The oldest device must be able to read the order that upgrades it."""
    found = dict(numbered(documents.Upgrade, schemas.FIRST_SCHEMA))
    # These belong to a type that deployments share. Verification refuses an upgrade with any.
    refused = {"Rollout.waves_by", "Rollout.written_waves", "Wave.sites"}
    refused |= {"Rollout.fail_on", "Wave.hosts", "Wave.changed_hosts"}
    refused |= {"Window.templates", "Window.values", "ValueTable.is_from_site"}
    refused |= {f"ValueTable.{each}" for each in ("default", "node", "site", "site_patterns")}
    assert {name.split()[0] for name, number in found.items() if number != 11} == refused
