"""Hypothesis strategies for structs: any value that the strict decoder accepts.

`values(Deployment)` derives from the type, including bounds and patterns, so property tests cover
new fields automatically.
"""

import functools
import types
import typing
from typing import Annotated, Any, Literal

import msgspec
from hypothesis import strategies as st
from msgspec import Meta

from edge.documents import Report
from edge.model.folders import FolderEntry
from edge.model.metrics import Collect

MAX_ITEMS = 3  # parts of a list: enough for order, repeats and emptiness
MAX_TEXT_LENGTH = 12  # characters of a free text: enough for escapes; the bounds have own tests


@functools.cache
def values(shape: Any) -> st.SearchStrategy[Any]:
    """Return a strategy for everything of this type."""
    origin = typing.get_origin(shape)
    if origin is Annotated:
        inner, *notes = typing.get_args(shape)
        limits = [each for each in notes if isinstance(each, Meta)]
        return _bounded(inner, limits) if limits else values(inner)
    if origin is Literal:
        return st.sampled_from(typing.get_args(shape))
    if origin in {types.UnionType, typing.Union}:
        return st.one_of(*(values(each) for each in typing.get_args(shape)))
    if isinstance(shape, type) and issubclass(shape, msgspec.Struct):
        return _structs(shape)
    return _bounded(shape, [])


def _structs(shape: type[msgspec.Struct]) -> st.SearchStrategy[Any]:
    hints = typing.get_type_hints(shape, include_extras=True)
    fields = msgspec.structs.fields(shape)
    needed = {f.name: values(hints[f.name]) for f in fields if f.required}
    free = {f.name: values(hints[f.name]) for f in fields if not f.required}
    if shape is FolderEntry:  # it validates its path
        needed["path"] = st.sampled_from(["a", "b", "a/b"])
    if shape is Collect:  # it validates its topic
        needed["topic"] = st.sampled_from(["mqtt://broker/a/+", "mqtts://192.0.2.1/b"])
    if shape is Report:  # only its encoding has this field, which must be valid JSON
        del free["numbered"]
    return st.fixed_dictionaries(needed, optional=free).map(lambda kept: shape(**kept))


def _bounded(shape: Any, notes: list[Meta]) -> st.SearchStrategy[Any]:
    """Return what fits all notes: those of an alias and those put on top of it."""
    if typing.get_origin(shape) is Annotated:
        inner, *more = typing.get_args(shape)
        return _bounded(inner, [*more, *notes])
    limits = _Limits(notes)
    origin = typing.get_origin(shape) or shape
    if origin is tuple:
        part = values(typing.get_args(shape)[0])
        return st.lists(part, min_size=limits.least, max_size=MAX_ITEMS).map(tuple)
    if origin is dict:
        key, value = (values(each) for each in typing.get_args(shape))
        return st.dictionaries(key, value, min_size=limits.least, max_size=MAX_ITEMS)
    return limits.of(shape)


class _Limits:
    """The combined constraints of several `Meta` annotations."""

    def __init__(self, notes: list[Meta]) -> None:
        limits = {
            name: getattr(note, name)
            for note in notes
            for name in ("ge", "le", "lt", "pattern", "min_length", "max_length")
            if getattr(note, name) is not None
        }
        self.low = limits.get("ge")
        self.high = limits["lt"] - 1 if "lt" in limits else limits.get("le")
        self.pattern = limits.get("pattern")
        self.least = limits.get("min_length", 0)
        self.most = limits.get("max_length", MAX_TEXT_LENGTH)

    def of(self, shape: Any) -> st.SearchStrategy[Any]:  # noqa: PLR0911 - one for each type
        """Return a strategy for a simple type inside the limits."""
        if shape is bool:
            return st.booleans()
        if shape is int:
            return st.integers(self.low, self.high)
        if shape is float:
            return st.floats(self.low, self.high, allow_nan=False, allow_infinity=False)
        if shape is bytes:
            return st.binary(max_size=MAX_TEXT_LENGTH)
        if shape is type(None):
            return st.none()
        assert shape is str, f"no strategy for {shape}"
        if self.pattern:
            return st.from_regex(self.pattern)
        letters = st.characters(exclude_categories=["Cs"])
        return st.text(letters, min_size=self.least, max_size=min(self.most, MAX_TEXT_LENGTH))
