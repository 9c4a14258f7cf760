"""Limits the disk space that a deploy key's uploads take."""

from contextlib import suppress

from edge.util.units import KIB, format_size
from hub.blobs.store import BlobStore, hub_full_error

FILE_OVERHEAD_BYTES = 64 * KIB
"""Counted for each file, so that the quota also limits the number of tiny files."""


def check_quota(store: BlobStore, scope: str, quota: int | None, needed: int) -> None:
    """Raise if a scope's layers, indexes and unfinished uploads would exceed its quota."""
    if quota is None:
        return
    paths = [
        *(store.pack_path(e) for e in store.list_digests("layers") if store.find_blob(e, scope)),
        *(store.index_path(e) for e in store.list_digests("images") if store.find_image(e, scope)),
        *store.upload_paths(scope),
    ]
    for path in paths:
        with suppress(FileNotFoundError):  # the garbage collector has deleted it
            needed += path.stat().st_size + FILE_OVERHEAD_BYTES
    if needed > quota:
        total = format_size(needed)
        limit = format_size(quota)
        problem = f"the deploy key's uploads would take {total}, and its quota is {limit}"
        advice = "raise it with `edgectl deploy-key renew NAME --quota SIZE`"
        raise hub_full_error(f"{problem}; {advice}")
