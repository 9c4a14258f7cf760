"""The requests and responses of the hub's blob store."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc

QUERY_DIGESTS_MAX = 1024
UPLOAD_PIECES_MAX = 16
"""The most pieces in one upload request. It bounds the hub's work and memory for a request."""
UPLOAD_BODY_MAX_BYTES = 5 << 20
DEVICE_AUTH_SCHEME = "Tutti-Device"
FOLLOWER_LOGIN = "follower"
"""Stands for the device ID in the login of a follower hub, which signs with the hub's key."""
Digest = Annotated[str, Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]
_Digests = Annotated[tuple[Digest, ...], Meta(max_length=QUERY_DIGESTS_MAX)]


class BlobQuery(Struct, frozen=True, kw_only=True):
    """Asks which images and blobs the hub has."""

    images: Annotated[_Digests, doc("image IDs")] = ()
    blobs: Annotated[_Digests, doc("diff IDs")] = ()
    bases: Annotated[_Digests, doc("the diff IDs that a reader has, for `pack_sizes`")] = ()
    verify: Annotated[bool, doc("first read them, and delete what is damaged")] = False


class BlobQueryResult(Struct, frozen=True, kw_only=True):
    """The queried images and blobs that the hub has and that the operator may use."""

    images: Annotated[tuple[str, ...], doc("the images that are stored with all layers")] = ()
    pack_sizes: Annotated[
        dict[str, int], doc("for each stored blob, the bytes of its smallest existing pack")
    ] = {}
    sizes: Annotated[dict[str, int], doc("for each stored blob, its uncompressed bytes")] = {}
    single_copy: Annotated[
        tuple[str, ...], doc("the images that no follower has; empty for a hub with SQLite")
    ] = ()
    replicating: Annotated[bool, doc("whether a follower is able to copy images")] = False


class FollowerReport(Struct, frozen=True, kw_only=True):
    """The images that a follower hub has copied."""

    address: Annotated[str, Meta(max_length=300)]
    images: Annotated[dict[Digest, frozenset[str]], doc("the scopes that may use each image")]
    failing: Annotated[bool, doc("whether its last attempt to copy failed")] = False


class LeaderImages(Struct, frozen=True, kw_only=True):
    """The images that a follower hub should copy."""

    images: Annotated[dict[Digest, frozenset[str]], doc("the scopes that may use each image")]


UPGRADE_USER = "(upgrade)"
FALLBACK_USER = "(fallback)"
DEVICES_USER = "(devices)"
RELEASE_USERS = {
    UPGRADE_USER: "upgrade {}",
    FALLBACK_USER: "fallback of upgrade {}",
    DEVICES_USER: "running devices",
}
"""What stands for the deployment in the `ImageRevision` of a release, and its text for people."""


class ImageRevision(Struct, frozen=True):
    """A revision of a deployment that uses an image, or an upgrade that uses a release."""

    deployment: str
    revision: int

    def describe(self) -> str:
        """Return the text for people."""
        text = RELEASE_USERS.get(self.deployment, f"{self.deployment} (revision {{}})")
        return text.format(self.revision)


class ImageRow(Struct, frozen=True, kw_only=True):
    """An image that the hub stores, or should store."""

    image_id: Digest
    image: Annotated[str, doc("its name; empty if nothing uses it")] = ""
    architecture: str = ""
    size: Annotated[int, doc("compressed bytes, including layers shared with other images")] = 0
    stored: Annotated[bool, doc("false if the leader lacks a part of it")] = False
    current: Annotated[bool, doc("whether the newest revision of a deployment uses it")] = False
    copies: Annotated[int, doc("the number of hubs that have it")] = 0
    used_by: tuple[ImageRevision, ...] = ()


class ImageStore(Struct, frozen=True, kw_only=True):
    """The hub's images, and how full its store is."""

    images: tuple[ImageRow, ...] = ()
    used: Annotated[int, doc("bytes in use, without cached deltas")] = 0
    free: Annotated[int, doc("bytes that still fit, within the limit and on the disk")] = 0
    limit: Annotated[int, doc("the setting `blobs_max`, in bytes")] = 0


class UploadStatus(Struct, frozen=True, kw_only=True):
    """The progress of an upload."""

    pieces: Annotated[int, doc("the number of pieces received; the upload continues there")] = 0
    stored: Annotated[bool, doc("whether the upload is complete and verified")] = False


def device_login_message(hub: str, nonce: str) -> bytes:
    """Return the bytes that a device signs to read blobs. No signed document begins like this."""
    return f"tutti-blobs-v1 {hub} {nonce}".encode()


def abbreviate(digest: str) -> str:
    """Return the 16 hexadecimal digits by which a download request offers a base."""
    return digest.removeprefix("sha256:")[:16]
