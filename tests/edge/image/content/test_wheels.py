"""The Python environment of a device image."""

import subprocess
import zipfile
from pathlib import Path

import pytest

from edge.errors import ImageError
from edge.image.content import pruning, recipe, wheels

ROOT = Path(__file__).parents[4]
NOT_ON_DEVICES = ("hub", "edge/ctl", "edge/lab", "edge/image", "edge/manifest")

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def venv(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return an arm64 environment, built on any machine."""
    folder = tmp_path_factory.mktemp("wheels") / "payload"
    lock = folder.parent / "lock"
    # One dependency is enough: installing more would only test uv.
    text = (ROOT / "requirements.lock").read_text()
    start = text.index("ifaddr==")
    lock.write_text(text[start : text.index("\nimport-linter==", start)])
    wheels.create_venv(ROOT, lock, "arm64", folder)
    return folder / wheels.VENV_DIR


def test_contains_the_daemon_and_its_dependencies(venv):
    for name in ("node/cli.py", "edge/trust", "netmesh", "ifaddr"):
        assert (venv / wheels.SITE_PACKAGES / name).exists()


def test_omits_hub_and_operator_modules(venv):
    for name in NOT_ON_DEVICES:
        assert not (venv / wheels.SITE_PACKAGES / name).exists()


def test_contains_no_build_paths(venv):
    """They would make the build depend on its directory."""
    matches = subprocess.run(
        ["grep", "-rl", str(venv.parent), str(venv)], capture_output=True, check=False
    )
    assert matches.stdout == b""
    assert not list(venv.rglob("direct_url.json"))


def test_has_the_python_link_and_the_edge_node_script(venv):
    assert (venv / "bin" / "python").readlink() == Path("/usr/bin/python3.11")
    assert (venv / "bin" / "edge-node").stat().st_mode & 0o777 == 0o755
    script = (venv / "bin" / "edge-node").read_text()
    assert "from node.entry_point import main" in script


def test_installs_from_site_packages_without_a_clone(tmp_path):
    installed, target = tmp_path / "site-packages", tmp_path / "target"
    with zipfile.ZipFile(wheels.build_wheel(ROOT, tmp_path)) as wheel:
        wheel.extractall(installed)
    wheels.install_tutti(installed, target)
    pruning.prune_unused_modules(target, "node")
    assert (target / "node" / "cli.py").read_bytes() == (ROOT / "node" / "cli.py").read_bytes()
    assert list(target.glob("tutti_edge-*.dist-info/METADATA"))
    assert not any((target / each).exists() for each in NOT_ON_DEVICES)
    assert recipe.list_image_recipes(
        installed / "edge" / "image" / "recipes"
    ) == recipe.list_image_recipes(ROOT / "firmware-images")


def test_rejects_an_oversized_wheel(tmp_path, monkeypatch):
    with zipfile.ZipFile(tmp_path / "a.whl", "w") as archive:
        archive.writestr("node/a.py", "x" * 100)
    monkeypatch.setattr(wheels, "MAX_UNPACKED_WHEEL_BYTES", 10)
    with pytest.raises(ImageError, match="larger than"):
        wheels.unpack_wheel(tmp_path / "a.whl", tmp_path / "out")
