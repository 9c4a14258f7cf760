"""The documents of deploy keys: the list of restricted keys, grants and released images.

A *release* is a revision that a deploy key signed. It embeds the operator's grant and one
`ReleasedImage` for each changed workload, so a device can verify it without any earlier revision.
"""

from typing import Annotated, Literal

from msgspec import Meta

from edge import model
from edge.documents.base import Document
from edge.model import Since
from edge.names import Counter, Digest, KeyText, Name, ReleaseTarget, Seconds, Short

RESTRICTED_KEYS_STREAM = "restricted-keys"
RESTRICTED_KEYS_MAX = 1024
KeyRole = Literal["deploy", "read-only"]
SUPPORT_QUOTA = 1
"""The `RestrictedKey.quota` that makes a read-only operator's key a support key.

Release 0.4.0 rejects a list with a new role or field, and would then miss every later removal.
It ignores the quota of a read-only operator, and keeps it when it signs the list again.
"""


class RestrictedKey(model.Value, frozen=True):
    """A deploy key, a read-only operator or a support key. None of them can decrypt secrets."""

    name: Short
    role: KeyRole
    key: KeyText
    expires_at: Seconds
    quota: Counter = 0
    """The bytes of images that a deploy key may store on the hub."""
    is_removed: bool = False
    """Removed keys stay listed, so that stored releases and the audit log can be verified."""

    @property
    def is_support(self) -> bool:
        """Return whether this is a support key.

        Such a key is read-only, but may also read logs, restart replicas, reboot devices and run
        scheduled jobs (`edge.remote.support`).
        """
        return self.role == "read-only" and self.quota == SUPPORT_QUOTA

    @property
    def title(self) -> str:
        """Return the role and name for messages, such as ``deploy key ci``."""
        if self.is_support:
            return f"support key {self.name}"
        return f"{'deploy key' if self.role == 'deploy' else 'read-only operator'} {self.name}"


class RestrictedKeys(Document, frozen=True, tag="restricted-keys"):
    """The fleet's deploy keys and read-only operators, signed by its root key.

    They are not in `Trust`, because a device must be able to read that after a downgrade.
    """

    version: Annotated[Counter, Since(11, called="deploy keys and read-only operators")]
    issued_at: Seconds
    keys: Annotated[tuple[RestrictedKey, ...], Meta(max_length=RESTRICTED_KEYS_MAX)] = ()

    @property
    def stream(self) -> str:
        """Return the name of the list's revision history."""
        return RESTRICTED_KEYS_STREAM


class Grant(Document, frozen=True, tag="release-grant"):
    """An operator's permission for deploy keys to sign one revision again with other images."""

    name: Name
    revision: Annotated[Counter, Since(11, called="deploy_keys")]
    issued_at: Seconds
    template: Digest
    """The digest of everything in the revision that a release must keep."""
    images: Annotated[dict[ReleaseTarget, model.Image], Meta(max_length=64)]
    """The revision's images, for the workloads and mounts that name deploy keys."""
    fallback: Counter = 0
    """The revision's rollback target."""


class ReleasedImage(Document, frozen=True, tag="released-image"):
    """A deploy key's choice of an image for one workload. Releases by other keys carry it on."""

    name: Name
    workload: ReleaseTarget
    revision: Annotated[Counter, Since(11, called="deploy_keys")]
    """The release that first had the image."""
    image: Digest
    """The digest of the whole `edge.model.Image`."""
