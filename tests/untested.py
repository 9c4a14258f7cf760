"""List the modules that no test imports directly. This is a report and never fails.

Such a module runs only through its importers or in a lab, if at all.
"""

import sys

from tests.support.repository import ROOT, SOURCES, imported_names, own_modules, syntax_tree


def main() -> None:
    """Print the modules, one on each line."""
    tests = (path for path in SOURCES if path.is_relative_to(ROOT / "tests"))
    imported = {name for path in tests for name in imported_names(syntax_tree(path))}
    modules = sorted(set(own_modules()) - imported)
    lines = (*modules, f"{len(modules)} modules are not imported by any test")
    sys.stdout.writelines(f"{line}\n" for line in lines)


if __name__ == "__main__":
    main()
