"""The base class of signed types, and the marker for fields added in later schemas."""

import msgspec


class Value(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    gc=False,
):
    """Base class of the structs in signed documents: immutable, with no unknown fields."""


class Since(msgspec.Struct, frozen=True, gc=False):
    """Marks the schema version that added a field: ``Annotated[Bytes, Since(3)]``.

    A new kind of document has the marker on a required field. Markers are never
    changed; `edge.documents.schemas` collects them.
    """

    number: int
    """The schema version: one above the highest released when the field was added."""
    values: tuple[object, ...] = ()
    """The new values, if the field itself is older."""
    length: int = 0
    """The previous length limit, if longer lists are new."""
    text: str = ""
    """A substring that only new values contain, in the field or any of its items."""
    called: str = ""
    """The name to show in messages, if it differs from the field name."""
