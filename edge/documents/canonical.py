"""Canonicalises values for which msgspec would allow two encodings.

msgspec omits defaults, but a float or struct only if it *is* the default object. So an
explicit ``"stop_after":10.0`` would round-trip, as a second encoding of the same
document. Negative zero is likewise a second encoding of zero.
"""

import functools
import typing
from typing import Any

import msgspec

from edge.documents.base import struct_fields


def canonicalise[DocumentPartT](part: DocumentPartT) -> DocumentPartT:
    """Normalise default values and -0.0 in a document, so that it has one JSON encoding."""
    if isinstance(part, float):
        return part or 0.0  # type: ignore[return-value]  # a float stays a float
    if isinstance(part, tuple):
        parts = tuple(canonicalise(each) for each in part)
        changed = any(new is not old for new, old in zip(parts, part, strict=True))
        return parts if changed else part  # type: ignore[return-value]
    return _canonical_struct(part) if isinstance(part, msgspec.Struct) else part


def warm_cache(struct_type: type[msgspec.Struct]) -> None:
    _ambiguous(struct_type)


def _canonical_struct(part: Any) -> Any:  # noqa: ANN401 - any struct, and the same back
    changes = {}
    struct_type: type[msgspec.Struct] = type(part)
    for name, default in _ambiguous(struct_type):
        original = getattr(part, name)
        if original is default:
            continue
        value = canonicalise(original)
        if value == default:
            value = default
        if value is not original:
            changes[name] = value
    return msgspec.structs.replace(part, **changes) if changes else part


@functools.cache
def _ambiguous(struct_type: type[msgspec.Struct]) -> tuple[tuple[str, object], ...]:
    """Return the fields whose value msgspec could encode in two ways, with their defaults."""
    return tuple(
        (field.name, field.default)
        for field in struct_fields(struct_type)
        if isinstance(field.default, msgspec.Struct) or _may_be_ambiguous(field.type)
    )


def _may_be_ambiguous(hint: Any) -> bool:  # noqa: ANN401 - a type, or a generic of types
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return bool(_ambiguous(hint))
    return hint is float or any(_may_be_ambiguous(each) for each in typing.get_args(hint))
