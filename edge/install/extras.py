"""Detect missing Python dependencies and name the pip extra that provides them.

Each kind of machine installs only its own extra, so the others may be missing.
"""

import sys
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType

TUTTI_PACKAGES = ("edge", "hub", "netmesh", "node")
"""Tutti's own top-level packages."""
MODULES_BY_PIP_EXTRA = {
    "cli": ("click", "cryptography", "paho", "sqlalchemy", "yaml"),
    "hub": (
        *("alembic", "cryptography", "h11", "jinja2", "paho", "sqlalchemy", "starlette"),
        *("uvicorn", "zeroconf"),
    ),
    "node": ("h11", "paho", "podman", "requests", "segno", "zeroconf"),
}
"""The modules that Tutti imports from each extra."""


class MissingPipExtraHandler:
    """Context manager that exits with a pip install hint if a dependency is missing."""

    def __init__(self, program: str, extra: str) -> None:
        self._program = program
        self._extra = extra

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _tb: object) -> None:
        if isinstance(error, Exception) and (advice := explain_import_error(error, self._extra)):
            sys.exit(f"{self._program}: {advice}")


def explain_import_error(error: Exception, extra: str) -> str:
    """Return install advice if ``error`` is a missing dependency, else ""."""
    module = error.name if isinstance(error, ModuleNotFoundError) else ""
    name = (module or "").partition(".")[0]
    if not name or name in TUTTI_PACKAGES:
        return ""
    is_own = name in MODULES_BY_PIP_EXTRA[extra] or not any(
        name in each for each in MODULES_BY_PIP_EXTRA.values()
    )
    return _install_advice(name, extra if is_own else ",".join(MODULES_BY_PIP_EXTRA))


def explain_missing_pip_extras(*extras: str) -> str:
    """Return a pip install hint if a module of these pip extras is missing, else ""."""
    modules = (name for extra in extras for name in MODULES_BY_PIP_EXTRA[extra])
    name = next((each for each in modules if find_spec(each) is None), "")
    return _install_advice(name, ",".join(extras)) if name else ""


def _install_advice(name: str, extra: str) -> str:
    """Return the message for a missing Python package, with the pip command that installs it.

    The command uses this environment's own pip, because another pip would install elsewhere.
    """
    problem = f"cannot find the Python package {name}"
    spec = f"'tutti-edge[{extra}]'"
    if find_spec("pip") is not None:
        return f"{problem}; install it with: {sys.executable} -m pip install {spec}"
    advice = "create a virtual environment as in docs/guides/installation.md, then run"
    return f"{problem}; {advice}: pip install {spec}"


def import_msgspec() -> None:
    """Import msgspec, but skip the optional `typing_extensions`, and defer its JSON Schema support.

    Those imports take 10 ms, a tenth of a short command's run time.
    """
    import_with_stubs(
        "msgspec", {"typing_extensions": None, **lazy_stubs("msgspec.inspect", "textwrap")}
    )


def import_without(name: str, *optional: str) -> None:
    """Import a module as if its optional dependencies were missing; they stay importable later."""
    import_with_stubs(name, dict.fromkeys(optional))  # None fails the import


def import_with_stubs(name: str, stubs: dict[str, object]) -> None:
    """Import a module with stubs for dependencies that are not loaded yet, and remove the stubs."""
    hidden = {key: stub for key, stub in stubs.items() if key not in sys.modules}
    sys.modules.update(hidden)  # type: ignore[arg-type]
    try:
        import_module(name)
    finally:
        for key, stub in hidden.items():
            _remove_stub(key, stub)


def lazy_stubs(*names: str) -> dict[str, object]:
    """Return stubs that import the real module when it is first used."""
    return {name: _LazyModule(name) for name in names}


class _LazyModule(ModuleType):
    """Unlike with `importlib.util.LazyLoader`, an ``import`` statement does not load it."""

    def __getattr__(self, attribute: str) -> object:
        _remove_stub(self.__name__, self)
        return getattr(import_module(self.__name__), attribute)


def _remove_stub(name: str, stub: object) -> None:
    if sys.modules.get(name) is stub:
        sys.modules.pop(name, None)
