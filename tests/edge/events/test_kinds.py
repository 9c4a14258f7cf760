"""One table of kinds, that the code, the documents and other programs agree on."""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

from edge.events import kinds
from edge.events.kinds import EVENT_KINDS
from netmesh.view import PeerState

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs/observability.md"
TELLERS = {"tell", "_tell"}
SUSPICION = {"suspect"}  # most pass unseen, so no event is made of them


def told_in(package: str) -> set[str]:
    """The kinds that a package spells out where it tells of something."""
    files = (ROOT / package).rglob("*.py")
    return {kind for each in files for kind in _told(ast.parse(each.read_text()))}


def _told(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        if not isinstance(node, ast.Call):
            continue
        name = getattr(node.func, "attr", getattr(node.func, "id", ""))
        word: ast.expr | None = None
        if name in TELLERS and len(node.args) >= 3:
            word = node.args[0]
        elif name in {"Told", "News", "Event"}:
            word = next((k.value for k in node.keywords if k.arg == "kind"), None)
        yield from _words(word)


def _words(word: ast.expr | None) -> Iterator[str]:
    """One, or one of two."""
    if isinstance(word, ast.IfExp):
        yield from _words(word.body)
        yield from _words(word.orelse)
    elif isinstance(word, ast.Constant):
        yield str(word.value)


def test_every_kind_that_is_told_has_its_row():
    """And every row is told by whom it says."""
    by_device = told_in("node") | (set(get_args(PeerState)) - SUSPICION)
    tellers = {"device": by_device, "hub": told_in("hub")}
    for name, told in tellers.items():
        known = {kind for kind, row in EVENT_KINDS.items() if row.source in {name, "both"}}
        assert told == known, name


def test_the_page_has_the_same_table():
    """If not, the failure shows the table to copy."""
    assert kinds.markdown_table() in PAGE.read_text()
