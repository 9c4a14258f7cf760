"""Keeps the layer cache of Podman and Buildah from returning outdated layers."""

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from edge import files
from edge.errors import StoreError

CACHE_TTL_VERSION = (1, 27)
"""The first Buildah with ``--cache-ttl``, which is that of Podman 4.2."""
CORRECTED_VERSION = (1, 43)
"""The Buildah of Podman 5.8. It prefers the newest layer, and notices changes to mounted files."""
_COMMENT = re.compile(r"^[ \t]*#.*\n", re.MULTILINE)
_CONTINUATION = re.compile(r"\\[ \t]*\n")
_MOUNT = re.compile(r"\s--mount=(\S+)")


def has_untracked_mount(dockerfile: str, buildah_version: tuple[int, ...]) -> bool:
    """Return whether the cache may miss a change to something that a ``RUN`` step mounts.

    Even new versions miss a mounted stage, and a mount without a type (Buildah's 6609 and 6957).
    """
    for mount in _MOUNT.findall(_CONTINUATION.sub("", _COMMENT.sub("", dockerfile))):
        options = dict(re.findall(r"(\w+)=([^,\"']*)", mount))
        if options.get("type") in {"cache", "secret", "ssh", "tmpfs"}:
            continue
        is_from_context = options.get("type") == "bind" and "from" not in options
        if not is_from_context or buildah_version < CORRECTED_VERSION:
            return True
    return False


@contextmanager
def cache_options(
    record: Path | None, buildah_version: tuple[int, ...], *, no_cache: bool
) -> Iterator[list[str]]:
    """Yield the cache options for the build in this block.

    Podman 4.3 takes the oldest matching layer, so the next build would undo a ``--no-cache``.
    ``record`` therefore holds two times: that up to which the image's layers are outdated (0 if
    none are), and the end of its last build.
    """
    options = ["--no-cache"] if no_cache else []
    if record is None or not CACHE_TTL_VERSION <= buildah_version < CORRECTED_VERSION:
        yield options
        return
    now = time.time()
    outdated_at = 0.0
    built_at = now
    with suppress(OSError, ValueError):
        outdated_at, built_at = (min(float(each), now) for each in record.read_text().split())
    if no_cache:
        outdated_at = built_at
    elif outdated_at:
        options.append(f"--cache-ttl={now - outdated_at:.3f}s")
    yield options
    with suppress(OSError, StoreError):  # a read-only home folder must not fail the build
        files.write(record, f"{outdated_at} {time.time()}\n".encode())
