"""Keeps the code for ``node reboot`` and ``logs --system`` in memory, in case the disk fails.

The daemon imports that code only when it needs it. But after an ext4 error, Linux 6.12 fails every
open and read on the file system, and not only the writes. Importing the modules at the start would
take several times as much memory as these compressed copies.
"""

import asyncio
import marshal
import os
import sys
import zlib
from collections.abc import Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import cache_from_source, find_spec, spec_from_file_location
from pathlib import Path
from types import CodeType
from zipimport import zipimporter

from msgspec import Struct

from edge.util import syscalls

PACKAGES = (
    "edge.remote",
    "node.logs",
    "node.reboot",
    "node.remote",
    "node.remote.podman",
    "node.remote.volumes",
)
MODULES = (
    "edge.events.audit",
    "edge.services.explanations",
    "edge.util.xattrs",
    "node.containers.host_folders",
    "node.containers.podman_stream",
    "node.device.http_messages",
    "node.failover.downtime",
    "node.failover.downtime_exchange",
    "node.failover.handover",
    "node.upgrade.reboot_call",
)
LIBRARIES = ("h11",)
STANDARD_MODULES = ("secrets", "tarfile")
BYTECODE_HEADER_BYTES = 16


class ModuleCopy(Struct, frozen=True, gc=False):
    """Where a module is on the disk, and where its copy is in the memory file."""

    source: str
    offset: int
    size: int
    is_bytecode: bool


class ModuleCopies:
    """An import finder that uses in-memory copies of modules if the disk cannot be read."""

    def __init__(self) -> None:
        self._copies: dict[str, ModuleCopy] = {}
        self._descriptor = syscalls.memfd_create("module-copies")

    async def install(self) -> None:
        """Copy the modules that are not loaded yet into memory, and register this finder."""
        sys.meta_path.insert(0, self)
        for name, source in _list_modules():
            if name not in sys.modules:
                with suppress(OSError, ImportError):  # the disk has already failed
                    self._copies[name] = self._copy(source)
                await asyncio.sleep(0)

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        """Return an import spec that falls back to a module's in-memory copy, or None."""
        if (copy := self._copies.get(name)) is None:
            return None
        loader = FallbackLoader(name, copy, self._descriptor)
        # typeshed still requires `load_module`, which Python has removed.
        return spec_from_file_location(name, copy.source, loader=loader)  # type: ignore[arg-type]

    def _copy(self, source: Path) -> ModuleCopy:
        code, is_bytecode = _read_module(source)
        content = zlib.compress(code)
        offset = os.lseek(self._descriptor, 0, os.SEEK_END)
        return ModuleCopy(str(source), offset, os.write(self._descriptor, content), is_bytecode)


class FallbackLoader(SourceFileLoader):
    """Loads a module from the disk, or else from its copy."""

    def __init__(self, name: str, copy: ModuleCopy, descriptor: int) -> None:
        super().__init__(name, copy.source)
        self._copy = copy
        self._descriptor = descriptor

    def get_code(self, fullname: str) -> CodeType | None:
        with suppress(OSError):
            return super().get_code(fullname)
        content = zlib.decompress(os.pread(self._descriptor, self._copy.size, self._copy.offset))
        if not self._copy.is_bytecode:
            return self.source_to_code(content, self.path)
        code: CodeType = marshal.loads(content[BYTECODE_HEADER_BYTES:])  # noqa: S302 - our own code
        return code


def _read_module(source: Path) -> tuple[bytes, bool]:
    """Return a module's code, and whether that is bytecode.

    Bytecode is preferred, because a small board takes seconds to compile the modules.
    """
    if source.parent.suffix == ".zip":  # the packages' standard library, which has no sources
        return zipimporter(str(source.parent)).get_data(str(source)), True
    bytecode = Path(cache_from_source(str(source)))
    is_bytecode = bytecode.exists() and bytecode.stat().st_mtime >= source.stat().st_mtime
    return (bytecode if is_bytecode else source).read_bytes(), is_bytecode


def _list_modules() -> Iterator[tuple[str, Path]]:
    """Yield the name and source file of each module to copy, without importing any package."""
    root = Path(__file__).parents[2]
    folders = {package: root.joinpath(*package.split(".")) for package in PACKAGES}
    for library in LIBRARIES:
        with suppress(OSError):
            if (found := find_spec(library)) and found.origin:
                folders[library] = Path(found.origin).parent
    for package, folder in folders.items():
        with suppress(OSError):
            for path in folder.glob("*.py"):
                yield f"{package}.{path.stem}".removesuffix(".__init__"), path
    for name in MODULES:
        yield name, root.joinpath(*name.split(".")).with_suffix(".py")
    for name in STANDARD_MODULES:
        with suppress(OSError, ImportError):
            if (spec := find_spec(name)) and spec.origin:
                yield name, Path(spec.origin)
