"""Services that build on others, and files that bring others along.

Source: Compose specification, "extends", "Merge" and "Include".
"""

import posixpath
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from edge.compose.document.nodes import ListNode, MapNode, ScalarNode, Spot, YamlNode
from edge.compose.service.environment import beside, pairs

Load = Callable[[str, Spot], MapNode]
"""Returns another Compose file by its name; the spot is where it is asked for."""
REPLACED = frozenset({"command", "entrypoint", "test"})
"""Lists that are one thing, and are not continued."""
PAIRED = frozenset({"environment", "labels", "annotations", "sysctls", "extra_hosts"})
"""Tables that may be written as lists of ``name=value``."""
MOUNTED = frozenset({"volumes", "devices"})
"""Lists with one entry for each place in the container."""
SECTIONS = ("services", "volumes", "secrets", "configs", "networks")
FILES_MAX = 50


def extended(services: Mapping[str, Spot], name: str, load: Load) -> Spot:
    """Return a service with everything that it builds on."""
    return _extended(services, name, load, ())


def _extended(
    services: Mapping[str, Spot], name: str, load: Load, trail: tuple[str, ...]
) -> Spot:
    at = services[name]
    asked = at.get("extends")
    if asked is None or not isinstance(at.node, MapNode):
        return at
    base = asked if asked.is_text else asked.get("service")
    if base is None:
        raise asked.error("cannot extend a service without its name: write `service`")
    others, file = services, None if asked.is_text else asked.get("file")
    if file is not None:
        found = Spot(node=load(beside(file), file)).get("services")
        others = found.fields() if found is not None else {}
    if base.text() not in others:
        known = ", ".join(sorted(others)) or "none"
        raise base.error(f"cannot find service {base.text()!r}; known: {known}")
    mark = f"{others[base.text()].node.file}: {base.text()}"
    if mark in trail:
        raise asked.error(f"cannot extend {base.text()}: it extends this one")
    below = _extended(others, base.text(), load, (*trail, mark))
    return Spot(node=merged(below.node, at.node), path=at.path)


def merged(base: YamlNode, over: YamlNode, key: str = "") -> YamlNode:
    """Return ``over`` on top of ``base``, by the rules for ``key``."""
    if over.tag == "!reset":
        empty = ScalarNode(text="", is_plain=True, file=over.file, line=over.line)
        return replace(empty, tag=over.tag)
    if over.tag == "!override" or key in REPLACED:
        return over
    if key in PAIRED:
        base, over = _paired(base), _paired(over)
    if isinstance(base, MapNode) and isinstance(over, MapNode):
        entries = dict(base.entries)
        for name, node in over.entries.items():
            known = entries.get(name)
            entries[name] = node if known is None else merged(known, node, name)
        return replace(over, entries=entries)
    if isinstance(base, ListNode) and isinstance(over, ListNode):
        return replace(over, items=_joined(base.items, over.items, key))
    return over


def _paired(node: YamlNode) -> YamlNode:
    if not isinstance(node, ListNode):
        return node
    found = {key: each.node for key, each in pairs(Spot(node=node)).items()}
    return MapNode(entries=found, file=node.file, line=node.line)


def _joined(
    base: tuple[YamlNode, ...], over: tuple[YamlNode, ...], key: str
) -> tuple[YamlNode, ...]:
    """Return both lists as one, without what stands in both."""
    taken = {_mark(each, key) for each in over}
    return (*(each for each in base if _mark(each, key) not in taken), *over)


def _mark(node: YamlNode, key: str) -> object:
    """Return what two entries of a list have in common when they mean the same."""
    if isinstance(node, ScalarNode):
        parts = node.text.split(":")
        return parts[1] if key in MOUNTED and len(parts) > 1 else node.text
    if isinstance(node, MapNode) and key in MOUNTED:
        target = node.entries.get("target")
        return target.text if isinstance(target, ScalarNode) else id(node)
    return id(node)


def included(root: MapNode, load: Load) -> MapNode:
    """Return a file with what it includes."""
    return _included(root, load, [])


def _included(root: MapNode, load: Load, trail: list[str]) -> MapNode:
    include = Spot(node=root).get("include")
    if include is None:
        return root
    entries = {key: node for key, node in root.entries.items() if key != "include"}
    for each in include.texts():
        paths = each if each.is_text else each.get("path")
        if paths is None:
            raise each.error("cannot include a file without its name: write `path`")
        other: YamlNode | None = None
        for path in paths.texts():
            name = beside(path)
            if name in trail or len(trail) > FILES_MAX:
                raise path.error(f"cannot include {posixpath.basename(name)} twice")
            trail.append(name)
            found = _included(load(name, path), load, trail)
            other = found if other is None else merged(other, found)
        if isinstance(other, MapNode):
            entries = _beside(entries, other, each)
    return replace(root, entries=entries)


def _beside(
    entries: Mapping[str, YamlNode], other: MapNode, at: Spot
) -> dict[str, YamlNode]:
    """Return a file's entries and those of another; a name means one of them."""
    found = dict(entries)
    for section in SECTIONS:
        more, ours = other.entries.get(section), found.get(section)
        if not isinstance(more, MapNode):
            continue
        if not isinstance(ours, MapNode):
            found[section] = more
            continue
        twice = sorted(ours.entries.keys() & more.entries.keys())
        if twice and section == "services":
            problem = f"cannot include a second service {twice[0]!r}"
            raise at.error(f"{problem}: call one of them otherwise")
        found[section] = replace(ours, entries={**more.entries, **ours.entries})
    return found
