"""Build the Python that each Debian package and firmware image carries.

It works from any folder, so a release that an upgrade has unpacked runs its own interpreter. It
uses the system's CA certificates and time zones, and the libraries in `debian.RUNTIME_DEPENDS`.
"""

import io
import platform
import shutil
import tempfile
import zipfile
from pathlib import Path

from edge.tools.image.content import pruning, tools
from edge.tools.image.content.parts import Architecture
from edge.tools.image.content.sbom import SbomEntry
from edge.tools.image.own_python import LIBRARY_FOLDER
from edge.tools.image.package import conda, libraries
from edge.tools.image.package.debian import PYTHON_VERSION

PYTHON_NAME = f"python{PYTHON_VERSION}"
STDLIB_ARCHIVE = f"lib/python{PYTHON_VERSION.replace('.', '')}.zip"
LICENCES_FOLDER = "share/licences"
SHARED_LIBRARIES = ("libcrypto.so.3", "libmpdec.so.4", "libssl.so.3", "libzstd.so.1")
UNUSED_MODULES = (
    *("__phello__", "_pyrepl", "_sysconfig_vars*", "_sysconfigdata_[ax]*", "config-*", "curses"),
    *("dbm", "ensurepip", "idlelib", "profiling", "pydoc_data", "site-packages", "test"),
    *("tkinter", "turtle*", "venv", "wsgiref", "xmlrpc"),
)
UNUSED_EXTENSIONS = (
    *("*_test", "_codecs_??", "_codecs_iso2022", "_curses*", "_elementtree", "_interp*"),
    *("_lsprof", "_multibytecodec", "_remote_debugging", "_test*", "_tkinter", "_uuid", "_xx*"),
    *("cmath", "pyexpat", "readline", "syslog", "xx*"),
)
STARTUP_MODULES = (
    *("__future__", "_opcode_metadata", "_py_warnings", "_weakrefset", "annotationlib", "ast"),
    *("base64", "collections", "contextlib", "copy", "copyreg", "dataclasses", "datetime"),
    *("decimal", "dis", "email", "encodings", "enum", "fnmatch", "functools", "gettext", "hashlib"),
    *("heapq", "hmac", "http", "importlib", "inspect", "ipaddress", "keyword", "locale", "numbers"),
    *("opcode", "operator", "pathlib", "queue", "quopri", "random", "re", "reprlib", "signal"),
    *("socket", "ssl", "string", "stringprep", "textwrap", "threading", "token", "types", "typing"),
    *("urllib", "uuid", "warnings", "weakref"),
)
"""What most `edgectl` commands import. `node.disk.module_copies` expects its modules archived."""
PYVENV_CFG = "include-system-site-packages = false\n"
"""Keeps Python from importing what a user has installed with ``pip install --user``."""
TIME_ZONE_SETTING = "\nbuild_time_vars['TZPATH'] = '/usr/share/zoneinfo'\n"
CPE_PRODUCTS = {
    "openssl": "openssl:openssl",
    "python": "python:python",
    "zstd": "facebook:zstandard",
}
"""The vendor and product under which the vulnerability databases list a package."""


def install(arch: Architecture, home: Path) -> list[SbomEntry]:
    """Put ``bin/python`` with its libraries and licences into ``home``; return what was bundled.

    Raises:
        ImageError: micromamba, a package or a build tool is missing, or a hash differs.
    """
    with tempfile.TemporaryDirectory() as name:
        prefix = Path(name, arch)
        packages = conda.install(arch, prefix)
        _copy_binaries(arch, prefix, home)
        # Only the same Python writes the right bytecode, which does not depend on the processor.
        native = Path(name, native_architecture())
        if native != prefix:
            conda.install(native_architecture(), native)
        _pack_stdlib(prefix / "lib" / PYTHON_NAME, native / "bin" / PYTHON_NAME, home)
    (home / "pyvenv.cfg").write_text(PYVENV_CFG)
    for package in packages:
        shutil.copytree(package.licence_folder, home / LICENCES_FOLDER / package.pin.name)
    return [_sbom_entry(arch, package) for package in packages]


def unpack_startup_modules(home: Path) -> None:
    """Move `STARTUP_MODULES` from the standard library's archive into files of their own.

    Python decompresses and parses an archived module twice for each import. A daemon starts too
    rarely to be worth the disk space.
    """
    path = home / STDLIB_ARCHIVE
    with zipfile.ZipFile(io.BytesIO(path.read_bytes())) as old, zipfile.ZipFile(path, "w") as new:
        for name in old.namelist():
            if name.removesuffix(".pyc").partition("/")[0] in STARTUP_MODULES:
                old.extract(name, home / LIBRARY_FOLDER)
            else:
                _add_to_archive(new, name, old.read(name))


def native_architecture() -> Architecture:
    return "arm64" if platform.machine() == "aarch64" else "amd64"


def _copy_binaries(arch: Architecture, prefix: Path, home: Path) -> None:
    extensions = home / LIBRARY_FOLDER / "lib-dynload"
    shutil.copytree(prefix / "lib" / PYTHON_NAME / "lib-dynload", extensions)
    pruning.remove_matches(extensions, (f"{name}.cpython-*" for name in UNUSED_EXTENSIONS))
    (home / "lib" / PYTHON_NAME).symlink_to(Path(LIBRARY_FOLDER).name)
    (home / "bin").mkdir(exist_ok=True)
    shutil.copy(prefix / "bin" / PYTHON_NAME, home / "bin" / "python")
    for name in SHARED_LIBRARIES:
        shutil.copy(prefix / "lib" / name, home / "lib")
    binaries = (home / "bin" / "python", *home.glob("lib/*.so.*"), *extensions.glob("*.so"))
    tools.run_command(libraries.STRIP_PROGRAMS[arch], "--strip-unneeded", *binaries)


def _pack_stdlib(stdlib: Path, python: Path, home: Path) -> None:
    """Store the standard library as bytecode in one archive.

    Bytecode beside sources would not do: the updater compiles them again, and then finds that the
    files differ from the package. Compression saves 5 MiB. It works on each module, so the delta
    between two releases has only the changed ones.
    """
    pruning.remove_matches(stdlib, UNUSED_MODULES)
    for path in stdlib.glob("_sysconfigdata_*.py"):
        path.write_text(path.read_text(encoding="utf-8") + TIME_ZONE_SETTING, encoding="utf-8")
    tools.run_command(
        python, "-IB", "-Xno_debug_ranges", "-m", "compileall", "-qb", "-o2",
        "--invalidation-mode=unchecked-hash", "-s", stdlib, "-p", PYTHON_NAME, stdlib,
    )  # fmt: skip
    with zipfile.ZipFile(home / STDLIB_ARCHIVE, "w") as archive:
        for source in sorted(stdlib.rglob("*.py")):
            bytecode = source.with_suffix(".pyc")
            _add_to_archive(archive, str(bytecode.relative_to(stdlib)), bytecode.read_bytes())


def _add_to_archive(archive: zipfile.ZipFile, name: str, content: bytes) -> None:
    member = zipfile.ZipInfo(name)  # it has a fixed date
    archive.writestr(member, content, zipfile.ZIP_DEFLATED, 9)


def _sbom_entry(arch: Architecture, package: conda.InstalledPackage) -> SbomEntry:
    pin = package.pin
    qualifiers = f"build={pin.build}&channel={conda.CHANNEL}&subdir={conda.PLATFORMS[arch]}"
    product = CPE_PRODUCTS.get(pin.name)
    return SbomEntry(
        name=pin.name,
        version=pin.version,
        url=f"pkg:conda/{pin.name}@{pin.version}?{qualifiers}",
        licence=package.licence,
        cpe=f"cpe:2.3:a:{product}:{pin.version}:*:*:*:*:*:*:*" if product else "",
    )
