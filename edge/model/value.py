"""What all signed shapes are made of, and how a field says that it came later."""

import msgspec


class Value(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    gc=False,
):
    """A part of a document: frozen, strict, with one spelling."""


class Since(msgspec.Struct, frozen=True, gc=False):
    """Marks a field that older programs do not know: ``Annotated[Bytes, Since(3)]``.

    A new kind of document has it on a field that none can be without. A mark is never
    changed; `edge.documents.schemas` finds them all.
    """

    number: int
    """The schema number that has it: one above the highest that was released."""
    values: tuple[object, ...] = ()
    """Those that are new, where the field itself is older."""
    length: int = 0
    """What the list in it was limited to, where longer ones are new."""
    text: str = ""
    """What only new words contain: the one in it, or those of the list in it."""
    called: str = ""
    """What people know it by, where that is not the name of the field."""
