"""Where our three commands begin: they say what is not installed, and how to get it.

Each kind of machine installs an extra of its own, so one of them may be missing.
"""

import gc
import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.util import find_spec

OURS = ("edge", "hub", "netmesh", "node")
EXTRAS = {
    "cli": ("click", "cryptography", "sqlalchemy", "tomli", "yaml"),
    "hub": (
        *(
            "alembic",
            "cryptography",
            "jinja2",
            "paho",
            "sqlalchemy",
            "starlette",
            "uvicorn",
        ),
        "zeroconf",
    ),
    "node": ("paho", "podman", "requests", "segno", "zeroconf"),
}
"""What our modules import of each extra. The lab, with hub and devices, needs all."""
GARBAGE_AFTER = 50_000
"""Objects; at Python's 700 it is a twelfth of what a short command takes."""
TURNS = 0.0002
"""Seconds until a thread that loads modules gives way to one that asks the hub: at
Python's 0.005 the hub hears of a deploy 60 ms later."""


def edgectl() -> None:
    """Run `edgectl`, by the one that stands by if there is one."""
    import_module("edge.ctl.standby.client").run(sys.argv[1:])
    begin()


def begin() -> None:
    """Run what was typed for `edgectl`."""
    gc.set_threshold(GARBAGE_AFTER)
    sys.setswitchinterval(TURNS)
    start("edgectl", _load_edgectl, "cli")


def _load_edgectl() -> object:
    """Load it, and have the hub hear of a deploy or a list before all the rest."""
    if _is_deploy(sys.argv[1:]):
        import_msgspec()
        import_module("edge.ctl.fleet.early").begin_deploy(None)
    elif sys.argv[1:3] == ["get", "nodes"] and not _is_other(sys.argv[1:]):
        import_msgspec()
        import_module("edge.ctl.fleet.early").begin_nodes(None)
    return import_module("edge.ctl.main")


def _is_deploy(words: Sequence[str]) -> bool:
    """Return whether something is deployed to the fleet that is chosen."""
    has_file = any(not word.startswith("-") for word in words[1:])
    return words[:1] == ["deploy"] and has_file and not _is_other(words)


def _is_other(words: Sequence[str]) -> bool:
    return any(word.startswith(("--context", "--help", "-h")) for word in words)


def import_msgspec() -> None:
    """Import msgspec without `typing_extensions`, which it takes where there is one.

    Python 3.11 has all that it wants of that, and 8 ms are a tenth of a short command.
    """
    name = "typing_extensions"
    if name not in sys.modules:
        sys.modules[name] = None  # type: ignore[assignment]  # Python: not to be found
        import_module("msgspec")
        del sys.modules[name]


def edge_hub() -> None:
    """Run `edge-hub`."""
    start("edge-hub", lambda: import_module("hub.cli"), "hub")


def edge_node() -> None:
    """Run `edge-node`."""
    start("edge-node", lambda: import_module("node.cli"), "node")


def start(program: str, load: Callable[[], object], extra: str) -> None:
    """Run the `main` of what ``load`` returns; end with a sentence if it cannot be."""
    try:
        load().main()  # type: ignore[attr-defined]
    except ModuleNotFoundError as error:
        if not (said := missing(error, extra)):
            raise
        sys.exit(f"{program}: {said}")


def missing(error: Exception, extra: str) -> str:
    """Return what a program of ``extra`` lacks, "" where the error is another one."""
    lacks = error.name if isinstance(error, ModuleNotFoundError) else ""
    name = (lacks or "").partition(".")[0]
    if not name or name in OURS:
        return ""
    is_own = name in EXTRAS[extra] or not any(name in each for each in EXTRAS.values())
    return _advice(name, extra if is_own else ",".join(EXTRAS))


def lacking(*extras: str) -> str:
    """Return what is not here of these extras, "" if all is."""
    every = (name for extra in extras for name in EXTRAS[extra])
    name = next((each for each in every if find_spec(each) is None), "")
    return _advice(name, ",".join(extras)) if name else ""


def _advice(name: str, extra: str) -> str:
    """Return what to type: another environment's pip would not help this program."""
    problem, wanted = f"cannot find the Python package {name}", f"'tutti-edge[{extra}]'"
    if find_spec("pip") is not None:
        return f"{problem}; install its extra: {sys.executable} -m pip install {wanted}"
    advice = "have an environment with its extra (docs/install.md, With pip)"
    return f"{problem}; {advice}: pip install {wanted}"
