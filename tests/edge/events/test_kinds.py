"""The table of event kinds matches the code that emits events."""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

from edge.events.kinds import EVENT_KINDS
from netmesh.view import PeerState

ROOT = Path(__file__).parents[3]
EMITTERS = {"emit_event", "emit", "_emit", "add_event", "_node_event"}
EVENT_TYPES = {"Event", "FailoverEvent", "JobEvent", "PendingEvent"}
UNREPORTED_STATES = {"suspect"}  # most suspicions are refuted, so they cause no event


def emitted_kinds(package: str) -> set[str]:
    """Return the literal event kinds that a package passes to `EMITTERS` and `EVENT_TYPES`."""
    texts = (path.read_text() for path in (ROOT / package).rglob("*.py"))
    names = EMITTERS | EVENT_TYPES
    trees = (ast.parse(text) for text in texts if any(f"{name}(" in text for name in names))
    calls = (node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Call))
    return {kind for call in calls for kind in _literals(_kind_argument(call))}


def _kind_argument(call: ast.Call) -> ast.expr | None:
    name = getattr(call.func, "attr", getattr(call.func, "id", ""))
    if name in EMITTERS and len(call.args) >= 3:
        return call.args[0]
    if name in EVENT_TYPES:
        return next((each.value for each in call.keywords if each.arg == "kind"), None)
    return None


def _literals(expression: ast.expr | None) -> Iterator[str]:
    """Yield a constant, or the constants in both branches of a conditional expression."""
    if isinstance(expression, ast.IfExp):
        yield from _literals(expression.body)
        yield from _literals(expression.orelse)
    elif isinstance(expression, ast.Constant):
        yield str(expression.value)


def test_the_table_lists_exactly_the_kinds_that_each_program_emits():
    by_device = emitted_kinds("node") | (set(get_args(PeerState)) - UNREPORTED_STATES)
    for source, emitted in {"device": by_device, "hub": emitted_kinds("hub")}.items():
        listed = {kind for kind, row in EVENT_KINDS.items() if row.source in {source, "both"}}
        assert emitted == listed, source
