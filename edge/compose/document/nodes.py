"""A YAML document as a tree that remembers where everything stood.

A scalar stays the text that was written: whether ``0755`` is a number is asked when a
number is wanted, by the core types of YAML 1.2. What an alias repeats is one node in
two places, so it costs nothing; a `Spot` knows by which path it was reached.
"""

import re
from collections.abc import Iterator, Mapping

import msgspec

from edge.errors import ManifestError
from edge.manifest.fields import dotted
from edge.manifest.positions import Path
from edge.manifest.scalars import shown

ENTRIES_MAX = 256  # as in a manifest
PLAIN_MAX = 10_000  # nodes of a value that is taken as it stands
EMPTY = frozenset({"", "~", "null", "Null", "NULL"})
TRUE = frozenset({"true", "True", "TRUE"})
FALSE = frozenset({"false", "False", "FALSE"})
OLD_FLAGS = {
    **dict.fromkeys(("yes", "Yes", "YES", "on", "On", "ON"), True),
    **dict.fromkeys(("no", "No", "NO", "off", "Off", "OFF"), False),
}
"""Words that are text in YAML 1.2, and still mean this where a switch is wanted."""
_WHOLE = re.compile(r"[-+]?[0-9]{1,18}", re.ASCII)
_NUMBER = re.compile(
    r"[-+]?(?:\.[0-9]{1,18}|[0-9]{1,18}(?:\.[0-9]{0,18})?)(?:[eE][-+]?[0-9]{1,2})?",
    re.ASCII,
)


class Lack(msgspec.Struct, frozen=True, gc=False):
    """A variable without a value, and what the file says of it."""

    name: str
    problem: str = ""


class YamlNode(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """A part of a file; ``file`` is its name beside the first one."""

    file: str = ""
    line: int = 0
    tag: str = ""
    """``!reset`` or ``!override``."""


class ScalarNode(YamlNode, frozen=True, kw_only=True, eq=False):
    """One value."""

    text: str
    is_plain: bool = False
    """Whether it stands without quotes, and may be a number, a switch or nothing."""
    variables: tuple[str, ...] = ()
    """Names of the variables that were interpolated into it."""
    lacks: tuple[Lack, ...] = ()
    fault: str = ""
    """Why its variables cannot be read."""

    @property
    def is_empty(self) -> bool:
        """Return whether nothing is written."""
        return self.is_plain and self.text in EMPTY


class ListNode(YamlNode, frozen=True, kw_only=True, eq=False):
    """Items in order."""

    items: tuple[YamlNode, ...]


class MapNode(YamlNode, frozen=True, kw_only=True, eq=False):
    """Entries by their keys, in the order of the file."""

    entries: Mapping[str, YamlNode]


class Spot(msgspec.Struct, frozen=True, kw_only=True):
    """A node, and the path by which it was reached."""

    node: YamlNode
    path: Path = ()

    def at(self, node: YamlNode, step: str | int) -> "Spot":
        """Return the spot one step further in."""
        return Spot(node=node, path=(*self.path, step))

    def error(self, problem: str) -> ManifestError:
        """Return the error that says ``problem`` about this place."""
        return ManifestError(
            problem, path=dotted(self.path), file=self.node.file, line=self.node.line
        )

    def wrong(self, advice: str) -> ManifestError:
        """Return the error for a value that cannot be used."""
        return self.error(f"cannot use {self.shown}: {advice}")

    @property
    def shown(self) -> str:
        """Return the value as it may stand in a sentence."""
        if isinstance(self.node, ScalarNode):
            return shown(self.node.text)
        return "a list" if isinstance(self.node, ListNode) else "a table"

    @property
    def is_empty(self) -> bool:
        """Return whether nothing is written here."""
        return isinstance(self.node, ScalarNode) and self.node.is_empty

    @property
    def is_text(self) -> bool:
        """Return whether it is one value."""
        return isinstance(self.node, ScalarNode)

    @property
    def is_list(self) -> bool:
        """Return whether it has items."""
        return isinstance(self.node, ListNode)

    @property
    def is_map(self) -> bool:
        """Return whether it has keys."""
        return isinstance(self.node, MapNode)

    def fields(self, most: int = ENTRIES_MAX) -> dict[str, "Spot"]:
        """Return the entries by their keys, none where nothing is written."""
        if self.is_empty:
            return {}
        if not isinstance(self.node, MapNode):
            raise self.wrong("write keys and values, `key: value`")
        self._refuse_many(len(self.node.entries), most)
        return {key: self.at(node, key) for key, node in self.node.entries.items()}

    def items(self) -> tuple["Spot", ...]:
        """Return the items of a list, none where nothing is written."""
        if self.is_empty:
            return ()
        if not isinstance(self.node, ListNode):
            raise self.wrong("write a list, `[…]` or lines that begin with `- `")
        self._refuse_many(len(self.node.items), ENTRIES_MAX)
        return tuple(self.at(node, at) for at, node in enumerate(self.node.items))

    def texts(self) -> tuple["Spot", ...]:
        """Return the items of a list, or a value that stands alone."""
        is_alone = self.is_text and not self.is_empty
        return (self,) if is_alone else self.items()

    def get(self, key: str) -> "Spot | None":
        """Return an entry, None where it says nothing."""
        found = self.fields().get(key)
        return None if found is None or found.is_empty else found

    def text(self) -> str:
        """Return the value as text; raise for anything else, and for bad variables."""
        if not isinstance(self.node, ScalarNode):
            raise self.wrong("write one value")
        if self.node.fault:
            raise self.error(self.node.fault)
        return "" if self.node.is_empty else self.node.text

    def flag(self) -> bool:
        """Return a switch, in quotes or not."""
        text = self.text()
        if text in TRUE | FALSE:
            return text in TRUE
        if text not in OLD_FLAGS:
            raise self.wrong("write true or false")
        return OLD_FLAGS[text]

    def whole(self) -> int:
        """Return a whole number, in quotes or not."""
        if not _WHOLE.fullmatch(self.text()):
            raise self.wrong("write a whole number")
        return int(self.text())

    def number(self) -> float:
        """Return a number, in quotes or not."""
        if not _NUMBER.fullmatch(self.text()):
            raise self.wrong("write a number")
        return float(self.text())

    def plain(self) -> object:
        """Return all of it as values of Python, by the core types of YAML 1.2."""
        count = sum(1 for _ in self.walk(PLAIN_MAX))
        if count >= PLAIN_MAX:
            raise self.error(f"cannot take more than {PLAIN_MAX} values here")
        return _plain(self)

    def walk(self, most: int) -> Iterator["Spot"]:
        """Yield this spot and those inside of it, at most so many."""
        waiting = [self]
        while waiting and most > 0:
            spot = waiting.pop()
            most -= 1
            yield spot
            if isinstance(spot.node, MapNode):
                inside = [spot.at(node, key) for key, node in spot.node.entries.items()]
                waiting += reversed(inside)
            elif isinstance(spot.node, ListNode):
                items = [spot.at(node, at) for at, node in enumerate(spot.node.items)]
                waiting += reversed(items)

    def _refuse_many(self, count: int, most: int) -> None:
        if count > most:
            raise self.error(f"cannot have {count} entries here: at most {most}")


def _plain(spot: Spot) -> object:
    if isinstance(spot.node, MapNode):
        entries = spot.node.entries.items()
        return {key: _plain(spot.at(node, key)) for key, node in entries}
    if isinstance(spot.node, ListNode):
        return [_plain(spot.at(node, at)) for at, node in enumerate(spot.node.items)]
    text = spot.text()
    if not isinstance(spot.node, ScalarNode) or not spot.node.is_plain:
        return text
    if spot.node.is_empty:
        raise spot.error("cannot take a key without a value")
    if text in TRUE | FALSE:
        return text in TRUE
    if _WHOLE.fullmatch(text):
        return int(text)
    return float(text) if _NUMBER.fullmatch(text) else text
