"""A program's Python environment. The long tests need micromamba and the package registries."""

import shutil
import subprocess
import sysconfig
import zipfile
from pathlib import Path

import pytest
from cryptography.hazmat.backends.openssl import backend

from edge.errors import ImageError
from edge.install.steps import DEFAULT_VENV
from edge.tools.image import own_python
from edge.tools.image.content import payload, recipe, wheels
from edge.tools.image.package import build, environment, runtime
from edge.tools.image.package.debian import NODE_PACKAGE
from node.disk import module_copies
from tests.support.labs import ROOT

NOT_ON_DEVICES = ("hub", "edge/tools/ctl", "edge/tools/lab", "edge/tools/image", "edge/manifest")


def write_wheel(path: Path, files: dict[str, str]) -> Path:
    with zipfile.ZipFile(path, "w") as archive:
        fields = "Name: tutti-edge\nRequires-Dist: tomli; extra == 'node'\n"
        for name, text in {"tutti_edge-1.dist-info/METADATA": fields, **files}.items():
            archive.writestr(name, text)
    return path


def test_requirements_come_from_the_wheel_and_not_from_the_installed_metadata(tmp_path):
    lock = "other==1 \\\n    --hash=sha256:aa\ntomli==2 \\\n    --hash=sha256:bb\n"
    wheel = write_wheel(tmp_path / "tutti.whl", {environment.LOCK_FILE: lock})
    assert environment.read_requirements(NODE_PACKAGE, wheel) == ("tomli==2\n", lock)


def test_rejects_a_wheel_without_the_lock_file(tmp_path):
    with pytest.raises(ImageError, match=r"requirements\.lock"):
        environment.read_requirements(NODE_PACKAGE, write_wheel(tmp_path / "tutti.whl", {}))


def test_only_startup_modules_leave_the_archive_and_the_result_is_reproducible(tmp_path):
    unpacked = ("re/__init__.pyc", "re/_parser.pyc", "typing.pyc")
    archived = [f"{name}.pyc" for name in module_copies.STANDARD_MODULES]
    results = []
    for year in (2020, 2021):
        home = tmp_path / str(year)
        path = home / runtime.STDLIB_ARCHIVE
        path.parent.mkdir(parents=True)
        with zipfile.ZipFile(path, "w") as archive:
            for name in (*unpacked, *archived):
                archive.writestr(zipfile.ZipInfo(name, (year, 1, 1, 0, 0, 0)), name)
        runtime.unpack_startup_modules(home)
        for name in unpacked:
            assert (home / own_python.LIBRARY_FOLDER / name).read_text() == name
        with zipfile.ZipFile(path) as archive:
            assert [archive.read(name).decode() for name in archive.namelist()] == archived
        results.append(path.read_bytes())
    assert results[0] == results[1]


def test_the_sbom_has_the_openssl_that_each_wheel_brings(tmp_path):
    """A package has no `RECORD` files that would list a library's binaries."""
    for name in ("cryptography", "psycopg_binary.libs", "nacl"):
        installed = Path(sysconfig.get_path("platlib"), name)
        shutil.copytree(installed, tmp_path / own_python.SITE_PACKAGES / name)
    copies = {e.name.partition("-in-")[2]: e for e in environment.list_openssl_copies(tmp_path)}
    assert copies["cryptography"].version == backend.openssl_version_text().split()[1]
    assert copies["psycopg_binary"].cpe.startswith("cpe:2.3:a:openssl:openssl:")
    assert "nacl" not in copies


def test_an_image_build_without_micromamba_names_it(tmp_path, monkeypatch):
    spec = recipe.read_image_recipe(ROOT / "firmware-images", "debian-amd64")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ImageError, match="micromamba"):
        environment.create_for_image(spec, tmp_path)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return wheels.build_wheel(ROOT, tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def image_home(tmp_path_factory: pytest.TempPathFactory, wheel: Path) -> Path:
    """Return the environment of an image, as an edgectl without a clone builds it."""
    folder = tmp_path_factory.mktemp("image")
    installed = folder / "site-packages"
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(installed)
    recipes = installed / "edge/tools/image/recipes"
    assert recipe.list_image_recipes(recipes) == recipe.list_image_recipes(ROOT / "firmware-images")
    spec = recipe.read_image_recipe(recipes, f"debian-{runtime.native_architecture()}")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(payload, "tutti_source_dir", lambda _: installed)
        environment.create_for_image(spec, folder / "root")
    return folder / "root" / DEFAULT_VENV[1:]


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_an_image_has_the_environment_of_the_package(image_home, wheel, tmp_path):
    """Only the launcher, which names its own path, and the package's documents differ."""
    deb = build.build_deb(NODE_PACKAGE, runtime.native_architecture(), wheel)
    subprocess.run(("dpkg-deb", "--extract", deb, tmp_path), check=True)
    package_home = tmp_path / NODE_PACKAGE.venv[1:]
    launcher = package_home / "bin/edge-node"
    launcher.write_text(launcher.read_text().replace(NODE_PACKAGE.venv, DEFAULT_VENV))
    subprocess.run(("rm", "-r", "doc", "sbom.spdx.json"), cwd=package_home / "share", check=True)
    subprocess.run(("diff", "-rq", "--no-dereference", package_home, image_home), check=True)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_an_image_has_the_daemon_but_no_hub_or_operator_modules(image_home):
    site = image_home / own_python.SITE_PACKAGES
    assert all((site / name).exists() for name in ("node/cli.py", "netmesh", "podman", "ifaddr"))
    assert not any((site / name).exists() for name in (*NOT_ON_DEVICES, "sqlalchemy"))


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_an_image_has_no_build_paths(image_home):
    """They would make the build depend on its directory."""
    assert subprocess.run(("grep", "-rl", image_home.parent, image_home), check=False).returncode
    assert not list(image_home.rglob("direct_url.json"))
