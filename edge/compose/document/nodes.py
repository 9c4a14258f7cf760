"""A YAML document as a tree of nodes with their source positions.

A scalar keeps its text as written. Whether ``0755`` is a number is decided only when a
number is needed, by the YAML 1.2 core schema. An alias shares its anchor's node, so it
costs no memory; a `YamlCursor` records the path by which a node was reached.
"""

import re
from collections.abc import Iterator, Mapping

import msgspec

from edge.errors import ManifestError
from edge.manifest.fields import dotted
from edge.manifest.positions import Path
from edge.manifest.scalars import shown

ENTRIES_MAX = 256  # as in a manifest
PLAIN_MAX = 10_000  # in a value that is copied without translation
EMPTY = frozenset({"", "~", "null", "Null", "NULL"})
TRUE = frozenset({"true", "True", "TRUE"})
FALSE = frozenset({"false", "False", "FALSE"})
OLD_FLAGS = {
    **dict.fromkeys(("yes", "Yes", "YES", "on", "On", "ON"), True),
    **dict.fromkeys(("no", "No", "NO", "off", "Off", "OFF"), False),
}
"""Strings in YAML 1.2 that are still accepted where a boolean is expected."""
_WHOLE = re.compile(r"[-+]?[0-9]{1,18}", re.ASCII)
_NUMBER = re.compile(
    r"[-+]?(?:\.[0-9]{1,18}|[0-9]{1,18}(?:\.[0-9]{0,18})?)(?:[eE][-+]?[0-9]{1,2})?",
    re.ASCII,
)


class Lack(msgspec.Struct, frozen=True, gc=False):
    """A variable without a value, and the message from ``${NAME?message}``, if any."""

    name: str
    problem: str = ""


class YamlNode(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """A node of a YAML file; ``file`` is relative to the main Compose file."""

    file: str = ""
    line: int = 0
    tag: str = ""
    """``!reset`` or ``!override``."""


class ScalarNode(YamlNode, frozen=True, kw_only=True, eq=False):
    """A YAML scalar, kept as text."""

    text: str
    is_plain: bool = False
    """Whether it is unquoted, and so may be a number, a boolean or null."""
    variables: tuple[str, ...] = ()
    """Names of the variables that were interpolated into it."""
    lacks: tuple[Lack, ...] = ()
    fault: str = ""
    """Why interpolation failed, or ""."""

    @property
    def is_empty(self) -> bool:
        """Return whether the scalar is empty or null."""
        return self.is_plain and self.text in EMPTY


class ListNode(YamlNode, frozen=True, kw_only=True, eq=False):
    """A YAML sequence."""

    items: tuple[YamlNode, ...]


class MapNode(YamlNode, frozen=True, kw_only=True, eq=False):
    """A YAML mapping, with its entries in file order."""

    entries: Mapping[str, YamlNode]


class Spot(msgspec.Struct, frozen=True, kw_only=True):
    """A YAML node with its key path, and methods to read it as a typed value."""

    node: YamlNode
    path: Path = ()

    def at(self, node: YamlNode, step: str | int) -> "Spot":
        """Return the cursor for a child node."""
        return Spot(node=node, path=(*self.path, step))

    def error(self, problem: str) -> ManifestError:
        """Return a `ManifestError` located at this node."""
        return ManifestError(
            problem, path=dotted(self.path), file=self.node.file, line=self.node.line
        )

    def wrong(self, advice: str) -> ManifestError:
        """Return the error for an invalid value, with advice on how to fix it."""
        return self.error(f"cannot use {self.shown}: {advice}")

    @property
    def shown(self) -> str:
        """Return the value formatted for an error message."""
        if isinstance(self.node, ScalarNode):
            return shown(self.node.text)
        return "a list" if isinstance(self.node, ListNode) else "a table"

    @property
    def is_empty(self) -> bool:
        """Return whether the node is empty or null."""
        return isinstance(self.node, ScalarNode) and self.node.is_empty

    @property
    def is_text(self) -> bool:
        return isinstance(self.node, ScalarNode)

    @property
    def is_list(self) -> bool:
        return isinstance(self.node, ListNode)

    @property
    def is_map(self) -> bool:
        return isinstance(self.node, MapNode)

    def fields(self, most: int = ENTRIES_MAX) -> dict[str, "Spot"]:
        """Return the entries of a mapping by key; an empty node has none."""
        if self.is_empty:
            return {}
        if not isinstance(self.node, MapNode):
            raise self.wrong("write keys and values, `key: value`")
        self._check_length(len(self.node.entries), most)
        return {key: self.at(node, key) for key, node in self.node.entries.items()}

    def items(self) -> tuple["Spot", ...]:
        """Return the items of a list; an empty node has none."""
        if self.is_empty:
            return ()
        if not isinstance(self.node, ListNode):
            raise self.wrong("write a list, `[…]` or lines that begin with `- `")
        self._check_length(len(self.node.items), ENTRIES_MAX)
        return tuple(self.at(node, at) for at, node in enumerate(self.node.items))

    def texts(self) -> tuple["Spot", ...]:
        """Return the items of a list, or a single scalar as a list of one."""
        is_single = self.is_text and not self.is_empty
        return (self,) if is_single else self.items()

    def get(self, key: str) -> "Spot | None":
        """Return an entry of a mapping, None if it is absent or empty."""
        entry = self.fields().get(key)
        return None if entry is None or entry.is_empty else entry

    def text(self) -> str:
        """Return a scalar's text; raise for other nodes or failed interpolation."""
        if not isinstance(self.node, ScalarNode):
            raise self.wrong("write a single value")
        if self.node.fault:
            raise self.error(self.node.fault)
        return "" if self.node.is_empty else self.node.text

    def flag(self) -> bool:
        """Return the value as a boolean; it may be quoted."""
        text = self.text()
        if text in TRUE | FALSE:
            return text in TRUE
        if text not in OLD_FLAGS:
            raise self.wrong("write true or false")
        return OLD_FLAGS[text]

    def whole(self) -> int:
        """Return the value as an integer; it may be quoted."""
        if not _WHOLE.fullmatch(self.text()):
            raise self.wrong("write a whole number")
        return int(self.text())

    def number(self) -> float:
        """Return the value as a float; it may be quoted."""
        if not _NUMBER.fullmatch(self.text()):
            raise self.wrong("write a number")
        return float(self.text())

    def plain(self) -> object:
        """Return the subtree as Python values, by the YAML 1.2 core schema."""
        count = sum(1 for _ in self.walk(PLAIN_MAX))
        if count >= PLAIN_MAX:
            raise self.error(f"cannot use more than {PLAIN_MAX} values here")
        return _to_python(self)

    def walk(self, limit: int) -> Iterator["Spot"]:
        """Yield this node and its descendants, at most ``limit`` of them."""
        stack = [self]
        while stack and limit > 0:
            cursor = stack.pop()
            limit -= 1
            yield cursor
            if isinstance(cursor.node, MapNode):
                entries = reversed([*cursor.node.entries.items()])
                stack += [cursor.at(node, key) for key, node in entries]
            elif isinstance(cursor.node, ListNode):
                items = [
                    cursor.at(node, at) for at, node in enumerate(cursor.node.items)
                ]
                stack += reversed(items)

    def _check_length(self, count: int, limit: int) -> None:
        if count > limit:
            raise self.error(f"cannot have {count} entries here: at most {limit}")


def _to_python(cursor: Spot) -> object:
    if isinstance(cursor.node, MapNode):
        entries = cursor.node.entries.items()
        return {key: _to_python(cursor.at(node, key)) for key, node in entries}
    if isinstance(cursor.node, ListNode):
        return [
            _to_python(cursor.at(node, at)) for at, node in enumerate(cursor.node.items)
        ]
    text = cursor.text()
    if not isinstance(cursor.node, ScalarNode) or not cursor.node.is_plain:
        return text
    if cursor.node.is_empty:
        raise cursor.error("cannot use a key without a value")
    if text in TRUE | FALSE:
        return text in TRUE
    if _WHOLE.fullmatch(text):
        return int(text)
    return float(text) if _NUMBER.fullmatch(text) else text
