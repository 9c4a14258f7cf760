"""A contract of our own for import-linter: who may touch the world."""

import tomllib
from pathlib import Path

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output

LAYOUT = Path(__file__).with_name("layout.toml")


class PureContract(Contract):
    """A module that is no shell imports no shell, and none of ``libraries``.

    So purity needs no list: what [shells] in tests/layout.toml does not name is pure.
    """

    type_name = "pure"
    libraries = fields.SetField(subfield=fields.StringField())

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:  # noqa: ARG002
        """Look at what each pure module imports itself; the rest follows."""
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
        """Name each import, and the way out."""
        for each in check.metadata["broken"]:
            output.print_error(each)
        output.print("Import less, or name the module in tests/layout.toml with its reason.")


def is_among(module: str, names: set[str]) -> bool:
    """Whether the names hold the module, or a package around it."""
    while module and module not in names:
        module = module.rpartition(".")[0]
    return bool(module)
