"""Parses YAML text into a tree of nodes, with limits on size and depth.

PyYAML only supplies parser events. Its own loader would read ``53:53`` as a base-60
number and silently keep the last of two equal keys.
"""

import re
from collections.abc import Iterator

import yaml  # type: ignore[import-untyped]
from msgspec.structs import replace

from edge import text_utils
from edge.ctl.compose.document.nodes import ListNode, MapNode, ScalarNode, YamlNode
from edge.errors import ManifestError
from edge.manifest.scalars import quote_value
from edge.units import KIB

MAX_COMPOSE_BYTES = 256 * KIB  # the largest public Compose files have 60 KB
MAX_NESTING_DEPTH = 50
MAX_MERGED_ENTRIES = 100_000  # total entries that the `<<` merge keys of a file may copy
YAML_MERGE_KEY = "<<"
COMPOSE_YAML_TAGS = frozenset({"!reset", "!override"})
UNICODE_SPACES = "\xa0\u2002\u2003\u2009\u202f\u3000"
"""Unicode spaces, often pasted from web pages, that YAML does not treat as whitespace."""
YAML_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""libyaml's loader if available: it is 20 times faster, and accepts all valid tabs."""
_BLANK_TAB = re.compile(r"^[ \t]*\t[ \t]*$", re.MULTILINE)
_HAS_CONTENT = re.compile(r"[ \t]*[^ \t\r#]")
_BAD_TOKEN_START = re.compile(r"cannot start any token|violates indentation")


def parse_yaml(text: str, file: str) -> YamlNode:
    """Return the root node; raise `ManifestError` if ``text`` is not valid YAML."""
    size = len(text.encode(errors="replace"))
    if size > MAX_COMPOSE_BYTES:
        problem = f"cannot read {size} bytes: the limit for a Compose file is {MAX_COMPOSE_BYTES}"
        raise ManifestError(problem, file=file)
    text = _BLANK_TAB.sub("", text.removeprefix("\ufeff"))
    try:
        return _Builder(file).document(yaml.parse(text, Loader=YAML_LOADER))
    except yaml.YAMLError as error:
        raise _syntax_error(error, text, file) from error


def _syntax_error(error: yaml.YAMLError, text: str, file: str) -> ManifestError:
    mark = getattr(error, "problem_mark", None)
    reason = str(getattr(error, "problem", None) or error).partition("\n")[0]
    if mark is None:
        return ManifestError(f"cannot read this as YAML: {reason}", file=file)
    lines = text.split("\n")
    char = "".join(lines[mark.line : mark.line + 1])[mark.column :][:1]
    if _BAD_TOKEN_START.search(reason):
        reason = f"quote a value that begins with {quote_value(char)}"
        if char == "\t":
            reason = "the line is indented with a tab; use spaces"
    problem = f"cannot read this as YAML: {reason}, column {mark.column + 1}"
    problem += _lookalike_hint(text, lines, mark.line, mark.column)
    return ManifestError(problem, file=file, line=mark.line + 1)


def _lookalike_hint(text: str, lines: list[str], line: int, column: int) -> str:
    """Return a hint if a Unicode character near a syntax error only looks like ASCII, else ""."""
    nonblank = (at for at, each in enumerate(lines[:line]) if _HAS_CONTENT.match(each))
    for at in (line, max(nonblank, default=-1)):
        for index, char in enumerate(lines[at] if 0 <= at < len(lines) else ""):
            if char in UNICODE_SPACES:
                return text_utils.lookalike_character_hint(text, at + 1, index + 1)
    return text_utils.lookalike_character_hint(text, line + 1, column + 1)


class _Builder:
    """Builds the node tree from PyYAML's parser events."""

    def __init__(self, file: str) -> None:
        self._file = file
        self._anchors: dict[str, tuple[YamlNode, int] | None] = {}
        """Anchor name → its node and that node's nesting depth."""
        self._merged = 0
        self._depth = 0
        self._deepest = 0

    def document(self, events: Iterator[yaml.Event]) -> YamlNode:
        """Return the root node of the file's only document."""
        documents: list[YamlNode] = []
        for event in events:
            if isinstance(event, yaml.DocumentStartEvent):
                if documents:
                    raise self._error(event, "cannot read a second YAML document; remove `---`")
                documents.append(self._node(next(events), events))
        if not documents:
            raise ManifestError("cannot deploy an empty file", file=self._file)
        return documents[0]

    def _node(self, event: yaml.Event, events: Iterator[yaml.Event]) -> YamlNode:
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event)
        if event.anchor:
            self._anchors[event.anchor] = None  # not complete yet
        self._depth += 1
        before = self._deepest
        self._deepest = 0
        self._check_depth(event, self._depth)
        if isinstance(event, yaml.ScalarEvent):
            node: YamlNode = ScalarNode(text=event.value, is_plain=event.implicit[0])
        elif isinstance(event, yaml.SequenceStartEvent):
            node = ListNode(items=self._items(events))
        else:
            node = MapNode(entries=self._entries(events))
        tag = getattr(event, "tag", "")
        tag = tag if tag in COMPOSE_YAML_TAGS else ""
        node = replace(node, file=self._file, line=_line(event), tag=tag)
        if event.anchor:
            self._anchors[event.anchor] = node, self._deepest - self._depth
        self._deepest = max(before, self._deepest)
        self._depth -= 1
        return node

    def _check_depth(self, event: yaml.Event, depth: int) -> None:
        if depth > MAX_NESTING_DEPTH:
            raise self._error(event, f"cannot nest more than {MAX_NESTING_DEPTH} levels")
        self._deepest = max(self._deepest, depth)

    def _alias(self, event: yaml.Event) -> YamlNode:
        anchor = self._anchors.get(event.anchor)
        if anchor is not None:
            node, levels = anchor
            self._check_depth(event, self._depth + 1 + levels)
            return node
        name = quote_value(f"*{event.anchor}")
        if event.anchor in self._anchors:
            raise self._error(event, f"cannot use alias {name} inside its own anchor")
        raise self._error(event, f"cannot find anchor &{event.anchor} for {name}")

    def _items(self, events: Iterator[yaml.Event]) -> tuple[YamlNode, ...]:
        items = []
        while not isinstance(event := next(events), yaml.SequenceEndEvent):
            items.append(self._node(event, events))
        return tuple(items)

    def _entries(self, events: Iterator[yaml.Event]) -> dict[str, YamlNode]:
        """Return a mapping's entries; its own keys override those merged by `<<`."""
        own: dict[str, YamlNode] = {}
        lines: dict[str, int] = {}
        while not isinstance(event := next(events), yaml.MappingEndEvent):
            key = self._node(event, events)
            if not isinstance(key, ScalarNode):
                raise self._error(event, "cannot use a list or table as a key")
            if key.text in own:
                problem = f"duplicate key {quote_value(key.text)}, also in line {lines[key.text]}"
                advice = "; write `<<: [*a, *b]`" if key.text == YAML_MERGE_KEY else ""
                raise self._error(event, problem + advice)
            own[key.text] = self._node(next(events), events)
            lines[key.text] = _line(event)
        return self._with_merged(own)

    def _with_merged(self, own: dict[str, YamlNode]) -> dict[str, YamlNode]:
        merged = own.pop(YAML_MERGE_KEY, None)
        if merged is None:
            return own
        for each in merged.items if isinstance(merged, ListNode) else (merged,):
            if not isinstance(each, MapNode):
                problem = "cannot merge a scalar or list: write `<<: *name`"
                raise ManifestError(problem, file=self._file, line=merged.line)
            self._merged += len(each.entries)
            if self._merged > MAX_MERGED_ENTRIES:
                problem = f"cannot merge more than {MAX_MERGED_ENTRIES} entries by `<<`"
                raise ManifestError(problem, file=self._file, line=merged.line)
            own = {**each.entries, **own}
        return own

    def _error(self, event: yaml.Event, problem: str) -> ManifestError:
        return ManifestError(problem, file=self._file, line=_line(event))


def _line(event: yaml.Event) -> int:
    return int(event.start_mark.line) + 1
