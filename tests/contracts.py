"""A custom import-linter contract that keeps I/O out of pure modules."""

import tomllib
from pathlib import Path

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output

LAYOUT = Path(__file__).with_name("layout.toml")


class PureContract(Contract):
    """Pure modules import no I/O module and none of ``libraries``.

    Every module that is not listed under [shells] in tests/layout.toml counts as pure.
    """

    type_name = "pure"
    libraries = fields.SetField(subfield=fields.StringField())

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:  # noqa: ARG002
        """Check the direct imports of each pure module, which covers indirect ones too."""
        shells = set(tomllib.loads(LAYOUT.read_text())["shells"])
        barred = shells | set(self.libraries)
        pure = (m for m in graph.modules if not graph.is_module_squashed(m))
        broken = [
            f"{module} -> {imported}"
            for module in sorted(pure)
            if not is_among(module, shells)
            for imported in sorted(graph.find_modules_directly_imported_by(module))
            if is_among(imported, barred)
        ]
        return ContractCheck(kept=not broken, metadata={"broken": broken})

    def render_broken_contract(self, check: ContractCheck) -> None:
        """Print each forbidden import and the remedy."""
        for each in check.metadata["broken"]:
            output.print_error(each)
        output.print("Import less, or name the module in tests/layout.toml with its reason.")


def is_among(module: str, names: set[str]) -> bool:
    """Return whether the module, or one of its parent packages, is in ``names``."""
    while module and module not in names:
        module = module.rpartition(".")[0]
    return bool(module)
