"""Implements Compose's ``extends`` and ``include``, and its merge rules.

Source: Compose specification, "extends", "Merge" and "Include".
"""

import posixpath
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from edge.ctl.compose.document.nodes import ListNode, MapNode, ScalarNode, YamlCursor, YamlNode
from edge.ctl.compose.service.environment import read_key_value_pairs, resolve_path

ComposeLoader = Callable[[str, YamlCursor], MapNode]
"""A function that loads another Compose file. Its cursor argument is for error positions."""
KEYS_REPLACED_ON_MERGE = frozenset({"command", "entrypoint", "test"})
"""Compose keys whose list an override replaces as a whole, instead of appending to it."""
NAME_VALUE_KEYS = frozenset({"environment", "labels", "annotations", "sysctls", "extra_hosts"})
"""Compose keys whose mapping may also be written as a list of ``name=value``."""
MOUNT_KEYS = frozenset({"volumes", "devices"})
"""Compose keys whose list entries are merged by their mount path in the container."""
TOP_LEVEL_SECTIONS = ("services", "volumes", "secrets", "configs", "networks")
MAX_INCLUDE_DEPTH = 50


def resolve_extends(
    services: Mapping[str, YamlCursor], name: str, load: ComposeLoader, trail: tuple[str, ...] = ()
) -> YamlCursor:
    """Return a Compose service merged with all the services that it ``extends``.

    ``trail`` has the services visited so far, to detect cycles.
    """
    at = services[name]
    extends = at.get("extends")
    if extends is None or not isinstance(at.node, MapNode):
        return at
    base = extends if extends.is_scalar else extends.get("service")
    if base is None:
        raise extends.error("`extends` names no service: write `service: NAME`")
    others, file = services, None if extends.is_scalar else extends.get("file")
    if file is not None:
        section = YamlCursor(node=load(resolve_path(file), file)).get("services")
        others = section.mapping_entries() if section is not None else {}
    if base.text() not in others:
        known = ", ".join(sorted(others)) or "none"
        raise base.error(f"cannot find service {base.text()!r}; known: {known}")
    identity = f"{others[base.text()].node.file}: {base.text()}"
    if identity in trail:
        raise extends.error(f"cannot extend {base.text()}: the services extend each other")
    parent = resolve_extends(others, base.text(), load, (*trail, identity))
    return YamlCursor(node=merge_nodes(parent.node, at.node), path=at.path)


def merge_nodes(base: YamlNode, override: YamlNode, key: str = "") -> YamlNode:
    """Return ``override`` merged onto ``base``, by the rules for ``key``."""
    if override.tag == "!reset":
        empty = ScalarNode(text="", is_plain=True, file=override.file, line=override.line)
        return replace(empty, tag=override.tag)
    if override.tag == "!override" or key in KEYS_REPLACED_ON_MERGE:
        return override
    if key in NAME_VALUE_KEYS:
        base, override = _as_mapping(base), _as_mapping(override)
    if isinstance(base, MapNode) and isinstance(override, MapNode):
        entries = dict(base.entries)
        for name, node in override.entries.items():
            existing = entries.get(name)
            entries[name] = node if existing is None else merge_nodes(existing, node, name)
        return replace(override, entries=entries)
    if isinstance(base, ListNode) and isinstance(override, ListNode):
        return replace(override, items=_merge_lists(base.items, override.items, key))
    return override


def _as_mapping(node: YamlNode) -> YamlNode:
    if not isinstance(node, ListNode):
        return node
    entries = {key: each.node for key, each in read_key_value_pairs(YamlCursor(node=node)).items()}
    return MapNode(entries=entries, file=node.file, line=node.line)


def _merge_lists(
    base: tuple[YamlNode, ...], override: tuple[YamlNode, ...], key: str
) -> tuple[YamlNode, ...]:
    """Concatenate two lists, dropping base entries that the override repeats."""
    replaced = {_identity(each, key) for each in override}
    return (*(each for each in base if _identity(each, key) not in replaced), *override)


def _identity(node: YamlNode, key: str) -> object:
    """Return the value by which two list entries count as the same entry."""
    if isinstance(node, ScalarNode):
        parts = node.text.split(":")
        return parts[1] if key in MOUNT_KEYS and len(parts) > 1 else node.text
    if isinstance(node, MapNode) and key in MOUNT_KEYS:
        target = node.entries.get("target")
        return target.text if isinstance(target, ScalarNode) else id(node)
    return id(node)


def resolve_includes(root: MapNode, load: ComposeLoader) -> MapNode:
    """Return a Compose document merged with the files that it includes."""
    return _resolve_includes(root, load, [])


def _resolve_includes(root: MapNode, load: ComposeLoader, trail: list[str]) -> MapNode:
    include = YamlCursor(node=root).get("include")
    if include is None:
        return root
    entries = {key: node for key, node in root.entries.items() if key != "include"}
    for entry in include.as_list():
        paths = entry if entry.is_scalar else entry.get("path")
        if paths is None:
            raise entry.error("this `include` entry names no file: write `path: FILE`")
        other: YamlNode | None = None
        for path in paths.as_list():
            name = resolve_path(path)
            if name in trail or len(trail) > MAX_INCLUDE_DEPTH:
                raise path.error(f"cannot include {posixpath.basename(name)} twice")
            trail.append(name)
            included_root = _resolve_includes(load(name, path), load, trail)
            other = included_root if other is None else merge_nodes(other, included_root)
        if isinstance(other, MapNode):
            entries = _merge_sections(entries, other, entry)
    return replace(root, entries=entries)


def _merge_sections(
    entries: Mapping[str, YamlNode], other: MapNode, at: YamlCursor
) -> dict[str, YamlNode]:
    """Add an included file's sections to ``entries``; reject duplicate services."""
    result = dict(entries)
    for section in TOP_LEVEL_SECTIONS:
        theirs, ours = other.entries.get(section), result.get(section)
        if not isinstance(theirs, MapNode):
            continue
        if not isinstance(ours, MapNode):
            result[section] = theirs
            continue
        duplicates = sorted(ours.entries.keys() & theirs.entries.keys())
        if duplicates and section == "services":
            raise at.error(f"cannot include a second service {duplicates[0]!r}: rename one")
        result[section] = replace(ours, entries={**theirs.entries, **ours.entries})
    return result
