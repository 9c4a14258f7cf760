"""Which schema number a document needs: always the lowest that can say it.

What the first release could not say is marked with `Since` where it stands: a new
field, a new value of an old one, or a longer list. An order that uses it is signed as
``…deployment.v2+json``; all others stay readable for every release. A device says which
number it reads, and is given nothing above it. A hub publishes which number it reads,
and a device leaves out of its report what is above that.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache, lru_cache
from typing import TypeVar, cast, get_args

import msgspec
from msgspec import NODEFAULT, Struct, structs

from edge.documents import kinds
from edge.documents.shape import fields
from edge.documents.voices import (
    PLAN_MEMBERS_FIRST,
    PLAN_MEMBERS_MAX,
    Plan,
    PlanSlot,
    Report,
    SiteMember,
)
from edge.model import Since

Part = TypeVar("Part", bound=msgspec.Struct)

FIRST = 1
"""What every release reads."""
PROGRAM = "edge-node/"
FEATURE = "feature/"
RELEASES = 16
"""How many a fleet may run at once before their words are read for each device."""
Shapes = frozenset[type[msgspec.Struct]]


class Feature(Struct, frozen=True, cache_hash=True):
    """A field that older programs do not know, in the shape that has it."""

    shape: type[msgspec.Struct]
    field: str
    values: tuple[object, ...] = ()
    length: int = 0
    text: str = ""
    called: str = ""
    """These four are as in its `Since`."""

    @property
    def name(self) -> str:
        """Return what people know it by: the field, with its value if that is new."""
        one = self.values[0] if len(self.values) == 1 else None
        return f'{self.field} = "{one}"' if one else self.called or self.field

    def is_used(self, part: object) -> bool:
        """Return whether a part says something that needs it."""
        if not isinstance(part, self.shape):
            return False
        said = getattr(part, self.field)
        if self.length:
            return len(said) > self.length
        if self.text:
            said = said.values() if isinstance(said, dict) else said
            words = (said,) if isinstance(said, str) else said
            return any(self.text in word for word in words)
        if self.values:
            return said in self.values
        return bool(said != _default(self.shape, self.field))


def _named(kind: object) -> Iterator[type[msgspec.Struct]]:
    """Yield the structs that an annotation names."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        yield kind
    for each in get_args(kind):
        yield from _named(each)


def _marked(shapes: Iterable[type[msgspec.Struct]]) -> dict[Feature, int]:
    """Return what has a `Since` in these shapes, and in those inside of them.

    Annotations are read as they were written: to have msgspec work them out for every
    shape would slow down each start.
    """
    found, known = {}, list(shapes)
    for shape in known:  # grows on the way
        for name, kind in shape.__annotations__.items():
            known += [each for each in _named(kind) if each not in known]
            for mark in getattr(kind, "__metadata__", ()):
                if isinstance(mark, Since):
                    number, *rest = structs.astuple(mark)
                    found[Feature(shape, name, *rest)] = number
    return found


LARGE_SITES = Feature(Plan, "members", length=PLAN_MEMBERS_FIRST)
NUMBERED = Feature(SiteMember, "number")
SITE_SLOTS = Feature(PlanSlot, "slot", text="~")
SINCE = _marked(kinds.SIGNED)
"""Feature → the schema number that has it."""


def newest() -> int:
    """Return the highest schema number that this program reads."""
    return max(SINCE.values(), default=FIRST)


def numbers() -> range:
    """Return every schema number that this program reads, lowest first."""
    return range(FIRST, newest() + 1)


def needed(part: msgspec.Struct) -> tuple[int, str]:
    """Return the schema number that a document or part needs, and the field's name."""
    used = _used((part,), _searches(tuple(SINCE)))
    return max(((SINCE[each], each.name) for each in used), default=(FIRST, ""))


def plan_members(numbers: Iterable[int]) -> int:
    """Return how many devices a plan can name for devices that read these numbers."""
    are_new = all(number >= SINCE[LARGE_SITES] for number in numbers)
    return PLAN_MEMBERS_MAX if are_new else PLAN_MEMBERS_FIRST


def said(
    number: int, release: str = "", features: Iterable[str] = ()
) -> tuple[str, ...]:
    """Return how a report says what its device reads, and by which edge-node.

    The first release listed payload types here, and no hub ever minded other words. A
    field for it would keep reports from older devices, which need them as evidence.
    """
    numbers = (str(number),) if number > FIRST else ()
    program = (f"{PROGRAM}{release}",) if release else ()
    return (*numbers, *program, *(FEATURE + each for each in features))


def features(words: Iterable[str]) -> tuple[str, ...]:
    """Return what a device reports it can do that has no schema number."""
    return tuple(e.removeprefix(FEATURE) for e in words if e.startswith(FEATURE))


def read(words: Iterable[str]) -> int:
    """Return which schema number a device reads, by its report."""
    return _read(tuple(words))


@lru_cache(maxsize=RELEASES)
def _read(words: tuple[str, ...]) -> int:
    return max((int(word) for word in words if word.isdecimal()), default=FIRST)


def release(words: Iterable[str]) -> str:
    """Return which edge-node a device runs, by its report; "" where it does not say."""
    return _release(tuple(words))


@lru_cache(maxsize=RELEASES)
def _release(words: tuple[str, ...]) -> str:
    found = (word.removeprefix(PROGRAM) for word in words if word.startswith(PROGRAM))
    return next(found, "")


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """What a hub says of itself, so that devices report in a way that it reads."""

    schema: int
    """What it and all devices read."""
    hub: int = 0
    """What it reads itself; 0 from hubs that do not say."""


def notice(number: int) -> bytes:
    """Return what a hub publishes for its devices: the number in which they report."""
    return msgspec.json.encode(Notice(schema=number, hub=newest()))


def noticed(payload: bytes) -> Notice:
    """Return which schema numbers are read, by a hub's notice."""
    try:
        found = msgspec.json.decode(payload, type=Notice)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return Notice(schema=FIRST, hub=FIRST)
    number = max(FIRST, found.schema)
    return Notice(schema=number, hub=max(number, found.hub))


def told(report: Report, read: Notice) -> Report:
    """Return a report as others read it, with every replica that the hub can read.

    What is left out of a report of replicas runs nowhere, for all that the hub knows.
    """
    found = lowered(report, read.schema)
    is_whole = len(found.replicas) == len(report.replicas)
    return found if is_whole else lowered(report, read.hub)


def lowered(document: Part, number: int) -> Part:
    """Return a document without what needs a higher number, so that the rest is read.

    Only for what machines tell: an order without a part of it is another order.
    """
    newer = [feature for feature, since in SINCE.items() if since > number]
    return cast("Part", _lowered(document, newer)) if newer else document


def _lowered(part: object, newer: Sequence[Feature]) -> object:
    """Return a part without new features; NODEFAULT if nothing is left to say.

    Such a part has a new value in a field that it cannot be without.
    """
    if isinstance(part, tuple):
        found = (_lowered(each, newer) for each in part)
        return tuple(each for each in found if each is not NODEFAULT)
    if not isinstance(part, msgspec.Struct):
        return part
    defaults = _defaults(type(part))
    said = {name: _lowered(getattr(part, name), newer) for name in defaults}
    said |= {each.field: NODEFAULT for each in newer if each.is_used(part)}
    for name, default in defaults.items():
        said[name] = default if said[name] is NODEFAULT else said[name]
    is_whole = all(value is not NODEFAULT for value in said.values())
    return structs.replace(part, **said) if is_whole else NODEFAULT


@cache
def _default(shape: type[msgspec.Struct], name: str) -> object:
    """Return one default, only ever compared: placement asks for each device."""
    return _defaults(shape)[name]


def _defaults(shape: type[msgspec.Struct]) -> dict[str, object]:
    """Return what each field says where nothing is said, NODEFAULT where it must be."""
    return {
        each.name: each.default
        if each.default_factory is NODEFAULT
        else each.default_factory()
        for each in fields(shape)
    }


_Search = tuple[tuple[tuple[Feature, object], ...], tuple[str, ...]]


class _Searches(dict[type, _Search]):
    """Shape → its features with their defaults, and its fields with features inside.

    Looking into every field of a report takes longer than checking its signature.
    """

    def __init__(self, features: tuple[Feature, ...]) -> None:
        self._features = features

    def __missing__(self, shape: type) -> _Search:
        shapes = {each.shape for each in self._features}
        inner = tuple(
            field.name
            for field in (fields(shape) if issubclass(shape, msgspec.Struct) else ())
            if any(shapes & _held_by(each) for each in _named(field.type))
        )
        own = (each for each in self._features if each.shape is shape)
        self[shape] = tuple((e, _default(e.shape, e.field)) for e in own), inner
        return self[shape]


@lru_cache(maxsize=1)
def _searches(features: tuple[Feature, ...]) -> _Searches:
    return _Searches(features)


def _used(parts: tuple[object, ...], searches: _Searches) -> Iterator[Feature]:
    """Yield the features that these parts use, or any part inside of them."""
    for part in parts:
        if isinstance(part, tuple):
            yield from _used(part, searches)
            continue
        own, inner = searches[type(part)]
        for feature, default in own:
            if getattr(part, feature.field) != default and feature.is_used(part):
                yield feature
        if inner:
            yield from _used(tuple([getattr(part, name) for name in inner]), searches)


@cache
def _held_by(shape: type[msgspec.Struct]) -> Shapes:
    """Return the shapes that can be inside of one, itself included."""
    found: set[type[msgspec.Struct]] = {shape}
    for field in fields(shape):
        for each in _named(field.type):
            found |= _held_by(each)
    return frozenset(found)
