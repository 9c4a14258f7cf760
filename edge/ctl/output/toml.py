"""Formats values as TOML, for the manifests that `edgectl` writes."""

import json
import re
from collections.abc import Iterator, Mapping

WIDTH = 88
"""Characters; a longer array or table gets one line for each item."""
_BARE = re.compile(r"[A-Za-z0-9_-]+")


def lines(table: Mapping[str, object]) -> Iterator[str]:
    """Yield the lines of a table, one for each key where that is short enough."""
    for name, value in table.items():
        line = f"{key(name)} = {text(value)}"
        if len(line) <= WIDTH or not value or isinstance(value, str):
            yield line
        elif isinstance(value, Mapping):
            pairs = (f"    {key(each)} = {text(it)}," for each, it in value.items())
            yield from (f"{key(name)} = {{", *pairs, "}")
        elif isinstance(value, list | tuple):
            yield from (f"{key(name)} = [", *(f"    {text(e)}," for e in value), "]")
        else:
            yield line


def text(value: object) -> str:
    """Format a value as TOML, whose strings are almost the same as JSON's."""
    if isinstance(value, Mapping):
        pairs = (f"{key(name)} = {text(each)}" for name, each in value.items())
        return f"{{ {', '.join(pairs)} }}" if value else "{}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(text, value))}]"
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    return str(value).lower() if isinstance(value, bool) else repr(value)


def key(name: str) -> str:
    """Format a key, quoted if necessary."""
    return name if _BARE.fullmatch(name) else text(name)


def manifest(content: Mapping[str, object]) -> str:
    """Return a whole manifest, with a header for each workload."""
    head = {name: each for name, each in content.items() if name != "workload"}
    plain = {name: each for name, each in head.items() if not isinstance(each, Mapping)}
    output = [*lines(plain)]
    workloads = content.get("workload")
    for name, table in workloads.items() if isinstance(workloads, Mapping) else ():
        output += ["", f"[workload.{name}]", *lines(table)]
    for name, table in head.items():
        if isinstance(table, Mapping):
            output += ["", f"[{name}]", *lines(table)]
    return "\n".join([*output, ""])
