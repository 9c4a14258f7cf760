"""The images in Podman's store: fetched by digest, checked, removed without force."""

from collections.abc import Mapping
from urllib.parse import quote

import msgspec

from edge.errors import RuntimeFailure, TrustError
from edge.model import Image, PlatformImage
from edge.placement import platforms
from node.containers import runtime
from node.containers.podman_api import NOT_FOUND, Call, PodmanApi, Reply
from node.containers.runtime import Detour

PULL_AFTER = 7 * 24 * 3600.0
"""Seconds of silence in a pull. Podman says nothing until all is here, over the slowest
uplink; that a registry is silent is noticed in `node.images.relay`."""
SHA256 = "sha256:"


class ImageStore:
    """Podman's images; what was seen once is not asked for again."""

    def __init__(self, api: PodmanApi) -> None:
        """Know none yet."""
        self._api = api
        self._seen: set[str] = set()
        self._volume_paths: dict[str, tuple[str, ...]] = {}

    def has(self, image_id: str) -> bool:
        """Return whether an image is here, as far as is known."""
        if image_id in self._seen:
            return True
        if self.has_now(image_id):
            self._seen.add(image_id)
        return image_id in self._seen

    def has_now(self, image_id: str) -> bool:
        """Return whether an image is here at this moment, whoever brought it."""
        request = Call("GET", f"/images/{bare(image_id)}/exists")
        return self._api.call(request, missing_is_fine=True).status != NOT_FOUND

    def doubt(self, image_id: str) -> None:
        """Have an image asked for again: it may be gone."""
        self._seen.discard(image_id)

    def pull(self, image: Image, platform: PlatformImage, detour: Detour | None) -> str:
        """Fetch what was signed for this device; refuse and remove anything else.

        Returns its ID, which is not signed where only its manifest is.
        """
        name = f"{detour.source if detour else image.reference}@{platform.manifest}"
        query = {"reference": name, "quiet": "true"}
        if detour:
            query["tlsVerify"] = "false"  # it is on this device
        answer = self._api.call(
            Call("POST", "/images/pull", query=query, within=PULL_AFTER)
        )
        # A pull that fails halfway is still a 200: the last line tells.
        lines = answer.body.splitlines()
        last = Reply(answer.status, lines[-1] if lines else b"{}").json()
        if last.get("error"):
            raise RuntimeFailure(f"cannot pull {image.pinned}: {last['error']}")
        image_id = self._checked(image, platform, name)
        if detour:
            self._rename(image_id, name, detour)
        self._seen.add(image_id)
        return image_id

    def volume_paths(self, image_id: str) -> tuple[str, ...]:
        """Return the `VOLUME` paths that an image declares; Podman is asked once."""
        if (paths := self._volume_paths.get(image_id)) is None:
            shown = self._api.call(Call("GET", f"/images/{bare(image_id)}/json")).json()
            paths = tuple((shown.get("Config") or {}).get("Volumes") or ())
            self._volume_paths[image_id] = paths
        return paths

    def discard(self, image_id: str, repositories: frozenset[str]) -> bool:
        """Take an image's names away but for one, then remove it by its ID.

        Podman itself refuses by ID what has a second name by then, and what a
        container uses.
        """
        names = self._names(image_id)
        known = {_repository(each) for each in names if not runtime.is_detour(each)}
        if not known <= repositories:
            return False
        self._seen.discard(image_id)
        self._volume_paths.pop(image_id, None)
        for path in (*map(quote, names[1:]), bare(image_id)):
            request = Call("DELETE", f"/images/{path}")
            self._api.call(request, missing_is_fine=True)
        return True

    def _checked(self, image: Image, platform: PlatformImage, name: str) -> str:
        path = f"/images/{quote(name, safe='/:@')}"
        shown = self._api.call(Call("GET", f"{path}/json")).json()
        image_id = with_prefix(str(shown["Id"]))
        is_right = image_id == platform.image_id or platforms.is_unread(platform)
        if is_right and platform.manifest in _digests(shown):
            return image_id
        self._api.call(Call("DELETE", path), missing_is_fine=True)
        problem = f"cannot use {image.pinned}: it came as image {image_id}, and "
        problem += f"{platform.image_id} was signed for {platform.architecture}"
        raise TrustError("image-differs", problem)

    def _rename(self, image_id: str, name: str, detour: Detour) -> None:
        """Call an image by where it is from, no longer by where it was read."""
        repository, _, tag = detour.name.rpartition(":")
        path = f"/images/{bare(image_id)}/tag"
        self._api.call(Call("POST", path, {"repo": repository, "tag": tag}))
        path = f"/images/{quote(name, safe='/:@')}"
        self._api.call(Call("DELETE", path), missing_is_fine=True)

    def _names(self, image_id: str) -> list[str]:
        """Return the names of an image: ``registry/name:tag``, or with its digest."""
        filters = msgspec.json.encode({"id": [bare(image_id)]}).decode()
        request = Call("GET", "/images/json", query={"filters": filters})
        listed = self._api.call(request).json()
        return sorted(name for each in listed or () for name in each.get("Names") or ())


def with_prefix(image_id: str) -> str:
    """Return an image ID as signed documents spell it."""
    return image_id if image_id.startswith(SHA256) else f"{SHA256}{image_id}"


def bare(image_id: str) -> str:
    """Return an image ID as paths of the API spell it."""
    return image_id.removeprefix(SHA256)


def _digests(shown: Mapping[str, object]) -> frozenset[object]:
    """Return the digests of the manifests that an image is known by."""
    names = shown.get("RepoDigests")
    listed = names if isinstance(names, list) else []
    # What is behind the name in ``registry/name@sha256:…``.
    return frozenset({shown.get("Digest"), *(e.rpartition("@")[2] for e in listed)})


def _repository(reference: str) -> str:
    """Return what is before the digest in ``registry/name@sha256:…``."""
    return reference.partition("@")[0]
