"""The base class of all documents, and the field types that they share."""

from functools import cache
from typing import Annotated, Literal

from msgspec import Meta, structs

from edge import envelope, model
from edge.model import Since
from edge.names import KEY_SPELLING, Name

Scheduling = Literal["active", "cordoned", "drained"]
PEM_MAX = 16 * 1024
Id = Annotated[str, Meta(pattern=r"\A[a-z0-9-]{1,63}\Z")]
Recipient = Annotated[str, Meta(pattern=rf"\A([a-z0-9-]{{1,63}}|operator:{KEY_SPELLING})\Z")]
_SITE_VALUES = Since(12, text="~", called="secrets per site")
_DEVICE_VALUES = Since(12, text="@", called="secrets per device")
SecretName = Annotated[
    str,
    Meta(pattern=r"\A[a-z0-9-]{1,63}/[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?([~@][a-z0-9-]{1,63})?\Z"),
    _SITE_VALUES,
    _DEVICE_VALUES,
]
SecretNames = Annotated[tuple[SecretName, ...], Meta(max_length=1024), _SITE_VALUES, _DEVICE_VALUES]
Parent = Annotated[str, Meta(pattern=r"\A(sha256:[0-9a-f]{64})?\Z")]
Box = Annotated[str, Meta(max_length=160 * 1024)]  # a 64 KiB secret, base64-encoded three times
Ids = Annotated[tuple[Id, ...], Meta(max_length=10_000)]
Threshold = Annotated[int, Meta(ge=1, le=envelope.SIGNATURES_MAX // 2)]
"""The number of signatures required from a set of keys.

It is at most half of the signatures that a document can carry, because both the old and the new
root keys sign a key rotation.
"""
Subject = Annotated[str, Meta(pattern=r"\A(view\.)?[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\Z")]

struct_fields = cache(structs.fields)
"""A cached `msgspec.structs.fields`, which otherwise recomputes them on each call."""


class Document(model.Value, frozen=True):
    """Base class of signed documents; each names the fleet that it belongs to."""

    fleet: Name

    @property
    def stream(self) -> str:
        """Return the name shared by all versions of this document, or "" if unversioned."""
        return ""

    @property
    def counter(self) -> tuple[int, ...]:
        """Return the document's position in its revision history; larger is newer.

        It defaults to ``version``; documents signed by machines override it.
        """
        version: int | None = getattr(self, "version", None)
        return (version,) if self.stream and version is not None else ()


class SettingsDocument(Document, frozen=True):
    """Base class of operator-signed settings that a person can check from one line.

    They have a ``version`` and an ``issued_at``, and hold no code, secrets or credentials. So
    `edgectl operator countersign` can sign them again after their signer was removed.
    """

    def is_in_force(self, _now: float, /) -> bool:
        """Return whether the settings still have an effect."""
        return True
