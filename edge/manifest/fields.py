"""Reads the fields of a TOML table, and gives each error its position in the file.

A converter takes a raw TOML value and returns the parsed value, or raises ValueError
with the complete message. Only this module knows the value's position. An unknown key
is rejected with the closest known key as a hint, so typos never go unnoticed.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property

import msgspec

from edge.errors import ManifestError
from edge.manifest import line_numbers
from edge.manifest.line_numbers import KeyPath
from edge.manifest.scalars import duration_parser, quote_value
from edge.model.substitution import LABEL_PLACEHOLDER_PATTERN
from edge.util.text_utils import closest_match

type Converter[T] = Callable[[object], T]

MAX_COLLECTION_ENTRIES = 256  # the longest list or table of `edge.model.Workload`
MAX_ERRORS_SHOWN = 10
TEMPLATE_KEYS = frozenset({"env", "files", "hostname", "repository"})
PLACEHOLDER_ADVICE = (
    "placeholders work only in `env`, `files`, `hours`, `window`, a job's `at`, alert limits and"
    " every `zone`, so write a workload or deployment for each variant, and"
    " select its devices with `sites` or `require`"
)

_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")


class Source(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """A manifest's text and file name; line numbers are computed on demand."""

    text: str
    file: str = ""

    @cached_property
    def lines(self) -> Mapping[KeyPath, int]:
        """Return the line number of each key in the manifest."""
        return line_numbers.find_key_lines(self.text)

    @cached_property
    def unquoted_values(self) -> Mapping[KeyPath, str]:
        return line_numbers.find_unquoted_values(self.text)


class Place(msgspec.Struct, frozen=True, kw_only=True):
    """The position of a value in a manifest: the source text and the key path."""

    source: Source
    path: KeyPath = ()

    def at(self, *steps: str | int) -> Place:
        """Return the position of a nested key or list item."""
        return Place(source=self.source, path=self.path + steps)

    @property
    def line(self) -> int:
        """Return the line number of this value, or else of its nearest parent; 0 if unknown."""
        for length in range(len(self.path), 0, -1):
            if line := self.source.lines.get(self.path[:length]):
                return line
        return 0

    def error(self, problem: str) -> ManifestError:
        """Return a `ManifestError` located at this position."""
        return ManifestError(
            problem, path=format_path(self.path), file=self.source.file, line=self.line
        )


def format_path(path: KeyPath) -> str:
    """Return a key path in dotted form: ``workload.web.ports[1]``."""
    text = ""
    for step in path:
        if isinstance(step, int):
            text += f"[{step}]"
        else:
            key = step if _BARE_KEY.fullmatch(step) else quote_value(step)
            text += f".{key}" if text else key
    return text


class TomlTable(msgspec.Struct, frozen=True, kw_only=True):
    """A TOML table with its position, and methods to read and validate its keys."""

    content: Mapping[str, object]
    place: Place

    def __contains__(self, key: str) -> bool:
        return key in self.content

    def error(self, key: str, problem: str) -> ManifestError:
        """Return a `ManifestError` located at ``key`` of this table."""
        return self.place.at(key).error(problem)

    def read[T](self, key: str, convert: Converter[T], default: T) -> T:
        """Return the converted value of ``key``, or ``default`` if it is absent."""
        if key not in self.content:
            return default
        return convert_or_raise_at(self.content[key], convert, self.place.at(key))

    def read_seconds(self, key: str, limits: tuple[float, float], default: float = 0.0) -> float:
        """Return the duration at ``key``, which must be within ``limits``."""
        return self.read(key, duration_parser(*limits), default)

    def read_list[T](self, key: str, convert: Converter[T]) -> tuple[T, ...]:
        """Return the converted items of a list, () if absent; reject duplicates."""
        place = self.place.at(key)
        items: list[T] = []
        for index, item in enumerate(expect_list(self.content.get(key, []), place)):
            converted_item = convert_or_raise_at(item, convert, place.at(index))
            if converted_item in items:
                raise place.at(index).error(f"cannot have {quote_value(item)} twice")
            items.append(converted_item)
        return tuple(items)

    def read_entries(
        self, key: str, max_entries: int = MAX_COLLECTION_ENTRIES
    ) -> Iterator[tuple[str, object, Place]]:
        """Yield the key, value and position of each entry of a table with user-chosen keys."""
        place = self.place.at(key)
        entries = expect_table(self.content.get(key, {}), place)
        _check_length(len(entries), max_entries, place)
        for name, item in entries.items():
            yield name, item, place.at(name)

    def read_map[T](
        self, key: str, convert_name: Converter[str], convert: Converter[T], max_entries: int
    ) -> dict[str, T]:
        """Return a table with user-chosen keys, with keys and values parsed."""
        entries = self.read_entries(key, max_entries)
        return {
            convert_or_raise_at(k, convert_name, at): convert_or_raise_at(v, convert, at)
            for k, v, at in entries
        }

    def subtable(self, key: str, known: Mapping[str, str]) -> TomlTable:
        """Return the nested table at ``key``, empty if it is absent."""
        return checked_table(self.content.get(key, {}), self.place.at(key), known)

    def check_keys(self, known: Mapping[str, str]) -> None:
        """Raise `ManifestError` for a key that is not in ``known``.

        ``known`` maps each valid key to "". A key that maps to a hint is rejected with
        that hint; these are keys that users know from other tools.
        """
        for key in self.content:
            advice = known.get(key)
            if advice is None:
                advice = _key_hint(key, [name for name in known if not known[name]])
            if advice:
                raise self.error(key, f"cannot use the key {quote_value(key)}: {advice}")


def checked_table(value: object, place: Place, known: Mapping[str, str]) -> TomlTable:
    """Return ``value`` as a table that has only ``known`` keys, else raise `ManifestError`."""
    table = TomlTable(content=expect_table(value, place), place=place)
    table.check_keys(known)
    return table


def combined_error(messages: list[str]) -> ManifestError:
    """Combine several manifest errors into one that shows the first few and counts the rest."""
    rest = len(messages) - MAX_ERRORS_SHOWN
    more = [f"and {rest} more"] if rest > 0 else []
    return ManifestError("\n".join([*messages[:MAX_ERRORS_SHOWN], *more]))


def toml_keys_of_struct(struct: type[msgspec.Struct]) -> dict[str, str]:
    """Return a struct's field names as the valid keys of its TOML table."""
    return dict.fromkeys(struct.__struct_fields__, "")


def convert_or_raise_at[T](value: object, convert: Converter[T], place: Place) -> T:
    """Convert ``value``; on failure raise `ManifestError` located at ``place``."""
    try:
        return convert(value)
    except ValueError as error:
        problem = str(error)
    has_placeholder = isinstance(value, str) and LABEL_PLACEHOLDER_PATTERN.search(value)
    if has_placeholder and TEMPLATE_KEYS.isdisjoint(place.path):
        problem += f"; {PLACEHOLDER_ADVICE}"
    raise place.error(problem)


def as_written(value: object, place: Place) -> object:
    """Return a number, boolean or date as the manifest spells it, so ``1.10`` is not ``1.1``.

    Any other value is returned unchanged. So is one that does not come from a TOML text.
    """
    if isinstance(value, (str, dict, list)):
        return value
    text = place.source.unquoted_values.get(place.path)
    return value if text is None else text.replace("_", "")  # it only groups digits


def expect_table(value: object, place: Place) -> dict[str, object]:
    """Return ``value`` if it is a table, else raise `ManifestError`."""
    if not isinstance(value, dict):
        raise place.error(f"cannot use {quote_value(value)}: write a table, {{ key = … }}")
    return value


def expect_list(value: object, place: Place) -> list[object]:
    """Return ``value`` if it is a list within the length limit, else raise `ManifestError`."""
    if not isinstance(value, list):
        raise place.error(f"cannot use {quote_value(value)}: write a list, [ … ]")
    _check_length(len(value), MAX_COLLECTION_ENTRIES, place)
    return value


def _check_length(count: int, limit: int, place: Place) -> None:
    if count > limit:
        raise place.error(
            f"cannot have {count} entries here: at most {limit} are allowed; remove some"
        )


def _key_hint(key: str, known: list[str]) -> str:
    if near := closest_match(key, known):
        return f"did you mean {near}?"
    return f"known here are {', '.join(known)}"
