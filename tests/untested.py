"""List the modules that no test imports directly. This is a report and never fails.

Such a module runs only through its importers or in a lab, if at all.
"""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.test_layout import ROOT, SOURCES, own_modules, statements, syntax_tree


def imported_names(path: Path) -> Iterator[str]:
    """Yield every dotted name that a file imports."""
    for node in statements(syntax_tree(path)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def main() -> None:
    """Print the modules, one on each line."""
    tests = (path for path in SOURCES if path.is_relative_to(ROOT / "tests"))
    imported = {name for path in tests for name in imported_names(path)}
    modules = sorted(set(own_modules()) - imported)
    lines = (*modules, f"{len(modules)} modules are not imported by any test")
    sys.stdout.writelines(f"{line}\n" for line in lines)


if __name__ == "__main__":
    main()
