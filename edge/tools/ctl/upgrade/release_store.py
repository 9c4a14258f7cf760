"""Uploads releases to the hub, and caches them here so that the next one is sent as a delta."""

import io
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from edge.blobs import deltas, image_index, packs
from edge.blobs.hub_client import BlobClient
from edge.documents.upgrades import Release
from edge.errors import EdgeError
from edge.tools.ctl.build import folder_cache
from edge.tools.ctl.deploy.previews.download_sizes import ESTIMATE_LEVEL
from edge.tools.ctl.home import contexts
from edge.tools.ctl.output import progress_bar
from edge.tools.ctl.output.interface import Notify
from edge.tools.image.releases import find_cached_release
from edge.upgrades.releases import PACKAGE_SYSTEM, ROOT_BLOB, release_index
from edge.util import decoding
from edge.util.units import format_size

CACHE_FOLDER = "packages"


class LocalRelease(NamedTuple):
    """A release with the file of each of its blobs, by name."""

    release: Release
    files: Mapping[str, Path]


class _Config(msgspec.Struct, frozen=True):
    release: Release


def add_to_cache(local: LocalRelease) -> None:
    """Copy a package's release into the cache. Images are cached when they are built."""
    if local.release.system != PACKAGE_SYSTEM:
        return
    cache = contexts.home_folder() / CACHE_FOLDER
    index = release_index(local.release)
    for blob in local.release.blobs:
        if (path := local.files[blob.name]).parent != cache:
            with suppress(OSError), path.open("rb") as file:
                folder_cache.store(cache, blob.digest, file)
    folder_cache.store(cache, index.image_id, io.BytesIO(index.config))


def find_in_cache(release_id: str) -> LocalRelease | None:
    """Return a release if the cache has all of it."""
    if built := find_cached_release(release_id):
        return LocalRelease(built.release, built.files)
    cache = contexts.home_folder() / CACHE_FOLDER
    with suppress(OSError, *decoding.DECODE_ERRORS):
        if image_index.is_digest(release_id):  # it may come from the hub
            config = (cache / release_id.removeprefix("sha256:")).read_bytes()
            release = msgspec.json.decode(config, type=_Config).release
            files = {e.name: cache / e.digest.removeprefix("sha256:") for e in release.blobs}
            is_complete = all(files[e.name].stat().st_size == e.size for e in release.blobs)
            if is_complete and release_index(release).image_id == release_id:
                return LocalRelease(release, files)
    return None


def estimate_download(local: LocalRelease, base: LocalRelease | None) -> int:
    """Return about how many bytes a device downloads that runs ``base``."""
    total = 0
    for blob in local.release.blobs:
        with ExitStack() as stack:
            file = stack.enter_context(local.files[blob.name].open("rb"))
            if bases := _open_bases(stack, base, blob.name):
                records = deltas.pack_delta(file, bases)
            else:
                records = packs.pack_whole(deltas.file_reader(file), blob.size, ESTIMATE_LEVEL)
            total += 0 if blob.digest in bases else sum(map(len, records))
    return total


def changed_packages(old: LocalRelease, new: LocalRelease) -> tuple[str, ...]:
    """Return the names of the packages that differ between two images."""
    with suppress(OSError, KeyError):
        lists = (each.files[ROOT_BLOB].with_name("purls").read_text() for each in (old, new))
        before, after = ({e.partition("?")[0] for e in each.split()} for each in lists)
        return tuple(sorted({e.partition("@")[0].rpartition("/")[2] for e in before ^ after}))
    return ()


def upload_bases(hub: BlobClient, running: Iterable[str], notify: Notify) -> None:
    """Upload the cached releases that devices run, so that the hub can make deltas from them."""
    for local in filter(None, map(find_in_cache, running)):
        try:
            upload(hub, local, None, notify)
        except (EdgeError, OSError) as error:
            problem = f"cannot upload the running release of {local.release.system}: {error}"
            notify(f"warning: {problem}; devices will download more")


def upload(hub: BlobClient, local: LocalRelease, base: LocalRelease | None, notify: Notify) -> None:
    """Upload the blobs that the hub lacks, as deltas against ``base`` if the hub has that."""
    release = local.release
    index = release_index(local.release)
    sent = 0
    if hub.query(images=[index.image_id], verify=True).images:
        return
    label = f"{release.system} {release.version} ({release.architecture})"
    blobs = (*release.blobs, *(base.release.blobs if base else ()))
    stored = hub.query(blobs=[each.digest for each in blobs], verify=True).pack_sizes
    for blob in (each for each in release.blobs if each.digest not in stored):
        with ExitStack() as stack:
            report = stack.enter_context(progress_bar.show_progress(label))
            file = stack.enter_context(local.files[blob.name].open("rb"))
            bases = {k: v for k, v in _open_bases(stack, base, blob.name).items() if k in stored}
            step = f"uploading {blob.name}"
            size = max(blob.size, 1)
            sent += hub.upload_blob(blob.digest, file, bases, lambda n: report(step, n / size))  # noqa: B023
    hub.upload_index(index)
    notify(f"{label}: {format_size(sent)} uploaded")


def _open_bases(stack: ExitStack, base: LocalRelease | None, name: str) -> dict[str, BinaryIO]:
    if base is None:
        return {}
    digests = (each.digest for each in base.release.blobs if each.name == name)
    return {each: stack.enter_context(base.files[name].open("rb")) for each in digests}
