"""Build a program's Python environment: the interpreter, the locked libraries and Tutti's modules.

Each Debian package has one, and a firmware image has that of `tutti-node`. The argument ``source``
is Tutti's wheel, or a site-packages folder in which it is installed, so that an `edgectl` without a
clone can build images.
"""

from collections.abc import Iterator
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory

from edge.errors import ImageError
from edge.install.extras import TUTTI_PACKAGES
from edge.install.steps import DEFAULT_VENV
from edge.tools.image.content import docstrings, payload, pruning, sbom, signatures, wheels
from edge.tools.image.content.parts import Architecture
from edge.tools.image.content.recipe import ImageRecipe
from edge.tools.image.content.sbom import SbomEntry
from edge.tools.image.own_python import SITE_PACKAGES
from edge.tools.image.package import conda, libraries, locks, runtime
from edge.tools.image.package.debian import EDGECTL_PACKAGE, NODE_PACKAGE, DebianPackage
from edge.tools.image.package.dependency_list import OWN_DISTRIBUTION

LOCK_FILE = "edge/tools/image/package/requirements.lock"
"""Where the wheel has the repository's lock file; see pyproject.toml."""


def create(
    package: DebianPackage, arch: Architecture, source: Path, root: Path, prefix: str
) -> list[SbomEntry]:
    """Create the environment below ``root``, and return what it bundles.

    ``prefix`` is its absolute path on the target machine.

    Raises:
        ImageError: micromamba, a wheel or a build tool is missing, or a hash differs.
    """
    home = root / prefix[1:]
    bundled = runtime.install(arch, home)
    if package is EDGECTL_PACKAGE:
        runtime.unpack_startup_modules(home)
    requirements, lock = read_requirements(package, source)
    libraries.install(package, arch, requirements, lock, home / SITE_PACKAGES)
    add_modules_and_launcher(package, source, home, prefix)
    return [*bundled, *list_python_libraries(home), *list_openssl_copies(home)]


def create_for_image(recipe: ImageRecipe, root: Path) -> list[SbomEntry]:
    """Create the environment of `tutti-node` in ``root``/opt/tutti, as `create` does."""
    conda.find_micromamba()  # before the wheel is built
    source = payload.tutti_source_dir(recipe.common)
    with TemporaryDirectory() as name:
        if (source / "pyproject.toml").is_file():
            source = wheels.build_wheel(source, Path(name))
        bundled = create(NODE_PACKAGE, recipe.architecture, source, root, DEFAULT_VENV)
    payload.normalise_modes_and_mtimes(root, payload.image_epoch())
    return bundled


def read_requirements(package: DebianPackage, source: Path) -> tuple[str, str]:
    """Return the text of a package's requirements file, and of the lock file that completes it."""
    for tutti in metadata.distributions(name=OWN_DISTRIBUTION, path=[str(source)]):
        with suppress(FileNotFoundError):
            lock = tutti.locate_file(LOCK_FILE).read_text()
            extras = package.extra.split(",")
            return locks.pin_requirements(tutti.requires or (), extras, lock), lock
    problem = f"cannot find {LOCK_FILE} in {source}"
    raise ImageError(f"{problem}; reinstall tutti-edge, or build from a clone of this release")


def add_modules_and_launcher(package: DebianPackage, source: Path, home: Path, prefix: str) -> None:
    """Add Tutti's modules and the launcher to the environment in ``home``."""
    site = home / SITE_PACKAGES
    wheels.install_tutti(source, site)
    # edgectl needs everything: it runs hubs and devices in labs, and builds images.
    if package is not EDGECTL_PACKAGE:
        pruning.prune_unused_modules(site, package.source)
        signatures.strip_own_modules(site)
    # The hub describes its API with docstrings.
    if package is NODE_PACKAGE:
        docstrings.remove_from_folders(site / name for name in TUTTI_PACKAGES)
    (home / "bin").mkdir(exist_ok=True)
    wheels.write_launcher(home / "bin" / package.program, prefix, site)


def list_python_libraries(home: Path) -> list[SbomEntry]:
    """Return the libraries that are installed in an environment.

    The lock file would not do: it also pins the versions for other programs and platforms.
    """
    installed = metadata.distributions(path=[str(home / SITE_PACKAGES)])
    others = (each for each in installed if each.name != OWN_DISTRIBUTION)
    pins = "".join(f"{locks.canonical_name(each.name)}=={each.version}\n" for each in others)
    return sbom.parse_requirements(pins)


def list_openssl_copies(home: Path) -> Iterator[SbomEntry]:
    """Yield the copies of OpenSSL that wheels bring. Not every wheel's own SBOM lists its copy."""
    for folder in sorted((home / SITE_PACKAGES).glob("*/")):
        binaries = (path.read_bytes() for path in folder.rglob("*.so*") if path.is_file())
        yield from sbom.find_openssl(folder.stem, binaries)
