"""Fills a new volume from its seed, before any container mounts it.

The daemon can read volumes but not write them, so Podman unpacks the files through a helper
container that never starts. Podman cannot rename a volume, so an empty *marker* volume exists until
the files are on disk. A volume that still has its marker is incomplete, and is removed.

Calls block, as in `podman_api`.
"""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from threading import Lock

from msgspec.structs import replace

from edge.errors import EdgeError, RuntimeFailure
from edge.model.folders import Folder
from node.containers import container_spec, folder_archives, seed_archive
from node.containers.archive_members import Member
from node.containers.layer_store import LayerStore
from node.containers.podman_api import HELPER_SUFFIX, PodmanApi, PodmanRequest
from node.containers.replica import DecryptNamedSecrets, Replica, Seed
from node.containers.stored_volumes import (
    SEED_LABEL,
    SEED_MARKER_SUFFIX,
    StoredVolume,
    VolumeListing,
)
from node.containers.volume_store import VolumeStore

MOUNT_POINT = "/.tutti-seed"
ROOT_USERS = ("", "0", "root")
UNPACK_TIMEOUT = 600.0  # seconds; a large seed on an SD card


class VolumeSeeder:
    """Seeds volumes through one Podman API socket; ``lock`` is shared by all its seeders."""

    def __init__(self, api: PodmanApi, decrypt: DecryptNamedSecrets, lock: Lock) -> None:
        self._api = api
        self._decrypt = decrypt
        self._lock = lock

    def seed_missing_volumes(
        self, replica: Replica, image: str, store: LayerStore | None = None
    ) -> None:
        """Create and fill those of a replica's seeded volumes that do not exist.

        ``store`` is Podman's storage folder, which has the large seeds.
        """
        with self._lock:
            listing = self._list_complete_volumes()
            for seed in replica.seeds:
                name = listing.podman_volume_name(replica.deployment, seed.volume)
                if name in listing.podman:
                    continue
                try:
                    self._seed(name, seed, replica, image, store)
                except (EdgeError, OSError) as error:
                    with suppress(EdgeError):  # the marker stays, so the next call tries again
                        self._list_complete_volumes()
                    raise RuntimeFailure(f"cannot seed volume {seed.volume}: {error}") from error

    def list_volumes(self, seeds: Mapping[tuple[str, str], Folder]) -> tuple[StoredVolume, ...]:
        """Return all volumes with the digests of their seeds, after removing incomplete ones.

        ``seeds`` are the current ones, by deployment and volume. A volume that has the files of its
        current seed counts as seeded from it, since an operator may have copied them there.
        """
        with self._lock:
            listing = self._list_complete_volumes()
        volumes = []
        for volume in listing.deployment_volumes():
            stored = listing.podman[volume.podman_volume_name]
            given = (stored.labels or {}).get(SEED_LABEL, "")
            current = ""
            if (folder := seeds.get((volume.deployment, volume.volume))) is not None:
                with suppress(EdgeError):  # its secrets have not arrived
                    contents = self._contents(volume.deployment, folder)
                    current = seed_archive.build_label(folder, contents)
                    can_compare = given != current and folder.archive is None
                    if can_compare and has_files(stored.mountpoint, contents):
                        given = current
            volumes.append(replace(volume, seed=seed_archive.reported_digest(given, current)))
        return tuple(volumes)

    def _contents(self, deployment: str, folder: Folder) -> dict[str, bytes]:
        names = [each.secret for each in folder.entries if each.secret]
        return seed_archive.file_contents(folder, self._decrypt(deployment, names) if names else {})

    def _list_complete_volumes(self) -> VolumeListing:
        store = VolumeStore(self._api)
        listing = store.list_volumes()
        markers = listing.seed_markers()
        for marker in markers:
            name = marker.removesuffix(SEED_MARKER_SUFFIX)
            self._api.delete(f"/containers/{marker}{HELPER_SUFFIX}", force="true")
            filters = f'{{"volume": ["{name}"]}}'
            if not self._api.get("/containers/json", all="true", filters=filters):
                self._api.delete(f"/volumes/{name}")  # else it may hold that container's data
            self._api.delete(f"/volumes/{marker}")
        return store.list_volumes() if markers else listing

    def _seed(
        self, name: str, seed: Seed, replica: Replica, image: str, store: LayerStore | None
    ) -> None:
        contents = self._contents(replica.deployment, seed.folder)
        marker = name + SEED_MARKER_SUFFIX
        helper = f"/containers/{marker}{HELPER_SUFFIX}"
        self._post("/volumes/create", {"Name": marker})
        labels = {SEED_LABEL: seed_archive.build_label(seed.folder, contents)}
        # Without an explicit owner, Podman resets the top folder's owner and mode at first use.
        options = {"o": "uid=0,gid=0"}
        volume = {"Name": name, "Label": labels, "Labels": labels, "Options": options}
        path = Path(self._post("/volumes/create", volume))
        spec = container_spec.build_helper_spec(marker + HELPER_SUFFIX, image) | {
            "user": seed.user,  # Podman gives the files to this user, or else to the image's
            "volumes": [{"Name": name, "Dest": MOUNT_POINT}],
        }
        self._post("/containers/create", spec)
        user = self._api.get(f"{helper}/json")["Config"].get("User") or ""
        # A program that starts as root may become any user.
        is_shared = seed.is_shared or user.partition(":")[0] in ROOT_USERS
        if archive := seed.folder.archive:
            members = partial(folder_archives.read_members, store, archive)
            self._unpack(helper, path, members, replica.issued_at, is_shared=is_shared)
        tar = seed_archive.build_tar(seed.folder, contents, replica.issued_at, is_shared=is_shared)
        query = {"path": MOUNT_POINT}
        self._api.send_request(PodmanRequest("PUT", f"{helper}/archive", query, tar))
        if not has_files(str(path), contents):
            raise RuntimeFailure("Podman did not write all its files; is the disk full?")
        for each in (*(path / e.path for e in seed.folder.entries), path, *path.parents[:2]):
            _sync(each)
        self._api.delete(helper, force="true")
        self._api.delete(f"/volumes/{marker}")

    def _unpack(
        self,
        helper: str,
        path: Path,
        members: Callable[[], Iterator[Member]],
        modified_at: float,
        *,
        is_shared: bool,
    ) -> None:
        def tar() -> Iterator[bytes]:
            return seed_archive.stream_tar(members(), modified_at, is_shared=is_shared)

        query = {"path": MOUNT_POINT}
        request = PodmanRequest("PUT", f"{helper}/archive", query, tar, within=UNPACK_TIMEOUT)
        self._api.send_request(request)
        for entry, size, _ in members():
            written = (path / entry.path).lstat()
            if not entry.is_folder and written.st_size != size:
                raise RuntimeFailure("Podman did not write all its files; is the disk full?")
        folder_archives.sync_files()

    def _post(self, path: str, body: Mapping[str, object]) -> str:
        """Create a container or volume; return a volume's folder."""
        reply = self._api.send_request(PodmanRequest("POST", path, body=body))
        return str(reply.json().get("Mountpoint", ""))


def has_files(top: str, contents: Mapping[str, bytes]) -> bool:
    """Return whether a folder has these files; it may have others too."""
    try:
        for path, content in contents.items():
            with _open_without_links(top, path) as descriptor:
                is_regular = S_ISREG(os.fstat(descriptor).st_mode)
                if not is_regular or os.read(descriptor, len(content) + 1) != content:
                    return False
    except OSError:
        return False
    return True


@contextmanager
def _open_without_links(top: str, path: str) -> Iterator[int]:
    """Open a path in a volume, where a container may have put a link, a pipe or a device."""
    with ExitStack() as stack:
        parent = None
        for step in (top, *path.split("/")):
            mode = os.stat(step, dir_fd=parent, follow_symlinks=False).st_mode
            if not (S_ISREG(mode) or S_ISDIR(mode)):
                raise FileNotFoundError(path)
            parent = os.open(step, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
            stack.callback(os.close, parent)
        assert parent is not None  # noqa: S101 - the loop ran
        yield parent


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
