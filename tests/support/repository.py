"""The files that git tracks in this checkout, and the modules and statements in them."""

import ast
import subprocess
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("edge", "hub", "netmesh", "node")


def committed() -> list[Path]:
    """Return all files tracked by git, even if another user owns the clone."""
    listed = subprocess.run(
        ["git", "-c", "safe.directory=*", "ls-files", "-z"],
        cwd=ROOT,
        capture_output=True,
        check=True,
        text=True,
    ).stdout
    paths = (ROOT / name for name in listed.split("\0") if name)
    return sorted(path for path in paths if path.is_file())


FILES = committed()
SOURCES = [path for path in FILES if path.suffix == ".py"]


def syntax_tree(path: Path) -> ast.Module:
    """Parse a file. Keeping all trees in memory would be slower than parsing again."""
    return ast.parse(path.read_text())


def dotted(path: Path) -> str:
    """Return the file's module name."""
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def own_modules() -> list[str]:
    """Modules of the four packages that hold code; migrations are data."""
    return [
        dotted(path)
        for path in SOURCES
        if path.relative_to(ROOT).parts[0] in PACKAGES
        and "migrations" not in path.parts
        and (path.name != "__init__.py" or has_code(path))
    ]


def has_code(path: Path) -> bool:
    """Return whether a package's __init__ defines a function or class."""
    body = syntax_tree(path).body
    return any(isinstance(node, ast.FunctionDef | ast.ClassDef) for node in body)


def statements(inside: ast.AST) -> Iterator[ast.AST]:
    """Each statement at any depth; nothing here looks into expressions."""
    for field in ("body", "handlers", "orelse", "finalbody", "cases"):
        for node in getattr(inside, field, ()):
            yield node
            yield from statements(node)


def imported_names(tree: ast.Module) -> Iterator[str]:
    """Yield every dotted name that a module imports."""
    for node in statements(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
