"""The building blocks of the field tables: `Field`, and JSON Schema types."""

from collections.abc import Callable, Iterable, Mapping
from typing import Literal

from msgspec import Struct

from edge import names
from edge.manifest import converters, sections
from edge.manifest.fields import Converter, TomlTable

Schema = dict[str, object]
type Disclosure = (
    Literal["nothing", "value", "keys", "program", "origin"] | Mapping[str, Disclosure]
)
"""What a support bundle shows of a signed value.

That is the whole value, the keys of a mapping, the program of a command, or the origin of a URL.
A mapping has an entry for each field that is shown; the key ``*`` stands for user-chosen keys.
"""

TEXT: Schema = {"type": "string"}
BOOLEAN: Schema = {"type": "boolean"}
TEXT_OR_INTEGER: Schema = {"type": ["string", "integer"]}
SCALAR: Schema = {"type": ["string", "number", "boolean"]}
NAME: Schema = {**TEXT, "pattern": f"^{names.NAME.pattern}$"}
SIZE: Schema = {**TEXT_OR_INTEGER, "pattern": r"^[0-9]+(\.[0-9]+)? ?[KMG]i?B$"}
DURATION: Schema = {
    "type": ["string", "number"],
    "pattern": r"^([0-9]+(\.[0-9]+)? ?(ms|s|m|h|d|w))+$",
}
PLACEHOLDER_PATTERN = r"@\{[^{}]+\}"
PORT: Schema = {**TEXT_OR_INTEGER, "minimum": 1, "maximum": converters.PORT_MAX}
PUBLISHED_PORT: Schema = {**PORT, "pattern": r"^(.+:)?[0-9]{1,5}(-[0-9]{1,5})?(/(tcp|udp))?$"}
SERVED_PORT: Schema = {
    **PORT,
    "pattern": f"^([0-9]{{1,5}}(:[0-9]{{1,5}})?(/(tcp|udp))?|{sections.EXPOSED_PORTS_KEYWORD})$",
}
VOLUME: Schema = {**TEXT, "pattern": "^[^:]+:[^:]"}


class WorkloadTable(TomlTable, frozen=True, kw_only=True):
    """The table ``[workload.NAME]``."""

    name: str
    deployment: str


class Field(Struct, frozen=True):
    """A key of a manifest, or, without a schema, a signed field that is derived from other keys."""

    schema: Schema | None = None
    description: str = ""
    parse: Converter[object] | None = None
    """Converts the value, or each item of a list. An absent key has the model's default."""
    read: Callable[[WorkloadTable], object] | None = None
    """Replaces ``parse`` for a value that is nested, or depends on other keys."""
    bundle: Disclosure = "nothing"
    """Set it only for what cannot hold a secret."""


def disclosures(fields: Mapping[str, Field]) -> dict[str, Disclosure]:
    """Return what a support bundle shows of a table with these fields."""
    return {key: field.bundle for key, field in fields.items() if field.bundle != "nothing"}


def shown(keys: str) -> dict[str, Disclosure]:
    """Return the disclosure of the whole values of these space-separated keys."""
    return dict.fromkeys(keys.split(), "value")


def table_of(fields: Mapping[str, Field], required: Iterable[str] = ()) -> Schema:
    properties = {
        key: {"description": field.description, **field.schema}
        for key, field in fields.items()
        if field.schema
    }
    table: Schema = {"type": "object", "properties": properties, "additionalProperties": False}
    return {**table, "required": [*required]} if required else table


def map_of(values: Schema) -> Schema:
    return {"type": "object", "additionalProperties": values}


def list_of(items: Schema) -> Schema:
    return {"type": "array", "items": items}


def integer(low: int, high: int) -> Schema:
    return {"type": "integer", "minimum": low, "maximum": high}


def choice(choices: Iterable[object]) -> Schema:
    return {"enum": [*choices]}
