import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from edge.ctl.main import COMMANDS
from edge.install import extras

ROOT = Path(__file__).parents[3]
IMPORTED = {"paho-mqtt": "paho", "pyyaml": "yaml"}


def begin(lacking: str, extra: str) -> str:
    """Return how a program ends that lacks a package."""
    with pytest.raises(SystemExit) as ended, extras.MissingExtraHandler("edge-x", extra):
        raise ModuleNotFoundError(name=lacking)
    return str(ended.value)


@pytest.mark.parametrize(
    ("lacking", "extra", "wanted"),
    [
        ("click", "cli", "[cli]"),
        ("sqlalchemy.orm", "hub", "[hub]"),
        ("podman", "node", "[node]"),
        ("urllib3", "node", "[node]"),
        ("uvicorn", "cli", "[cli,hub,node]"),
    ],
)
def test_a_program_names_the_extra_it_lacks(lacking, extra, wanted):
    """A traceback tells a newcomer nothing; the lab is the one that needs all."""
    said = begin(lacking, extra)
    assert said.startswith(f"edge-x: cannot find the Python package {lacking[:5]}")
    assert f"pip install 'tutti-edge{wanted}'" in said


def test_a_lab_needs_every_extra():
    """Said before anything is made; Python without its packages lacks them all."""
    assert extras.explain_missing(*extras.EXTRA_MODULES) == ""
    call = f"{extras.explain_missing.__name__}(*{list(extras.EXTRA_MODULES)})"
    words = f"from {extras.__name__} import *; print({call})"
    bare = [sys.executable, "-S", "-c", words]
    done = subprocess.run(bare, cwd=ROOT, capture_output=True, text=True, check=True)
    assert "click" in done.stdout
    assert "tutti-edge[cli,hub,node]" in done.stdout


def test_the_operators_extra_is_enough_for_every_command():
    """Only `lab up` runs hubs and devices; the simulator plays them."""
    every = {name for names in extras.EXTRA_MODULES.values() for name in names}
    others = sorted(every - set(extras.EXTRA_MODULES["cli"]))
    places = [place.partition(":")[0] for place, _ in COMMANDS.values()]
    script = (
        "import importlib, sys\n"
        f"sys.modules.update(dict.fromkeys({others}))\n"
        f"for name in {places}: importlib.import_module(name)\n"
    )
    subprocess.run([sys.executable, "-c", script], check=True)


def test_a_missing_module_of_ours_is_a_defect():
    """Nothing that is installed from an extra would help."""
    with pytest.raises(ModuleNotFoundError), extras.MissingExtraHandler("x", "cli"):
        __import__("edge.no_such")


def test_every_package_of_an_extra_is_known():
    """What pyproject.toml asks for is what is named when it is missing."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for extra, known in extras.EXTRA_MODULES.items():
        wanted = {IMPORTED.get(each, each) for each in project["optional-dependencies"][extra]}
        assert wanted <= set(known)


@pytest.mark.parametrize("program", ["edgectl", "edge-hub", "edge-node"])
def test_each_entry_point_explains_missing_dependencies(program):
    """``python -S`` has no third-party packages at all."""
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    module, function = scripts[program].split(":")
    bare = [sys.executable, "-S", "-c", f"from {module} import *; {function}()"]
    done = subprocess.run(bare, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith(f"{program}: cannot find the Python package")
