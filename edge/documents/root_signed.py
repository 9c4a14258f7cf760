"""The fleet's list of authorised operator and hub keys, signed by its root key."""

from typing import Annotated

from msgspec import Meta

from edge import model
from edge.documents.base import PEM_MAX, Document, Threshold
from edge.names import Counter, KeyText, Labels, Name, Seconds, Short, Text


class KeySet(model.Value, frozen=True):
    """A set of public keys, and how many of them must sign a document."""

    keys: Annotated[tuple[KeyText, ...], Meta(min_length=1, max_length=16)]
    threshold: Threshold = 1


class Scope(model.Value, frozen=True):
    """An operator's permission scope: the sites and labels they may use. Empty means unlimited."""

    name: Short = ""
    sites: Annotated[tuple[Name, ...], Meta(max_length=256)] = ()
    labels: Labels = {}
    host: bool = False
    """Whether the operator's workloads may access a device's folders, hardware and network.

    This includes its kernel (`edge.trust.host_access`). Fleet-wide operators always have that
    access. The field has no `Since` marker, because documents with it were already signed as schema
    version 1.
    """


class Operator(model.Value, frozen=True):
    """A person authorised to deploy: signing key, encryption key, permissions and expiry."""

    name: Short
    key: KeyText
    seal: KeyText
    expires_at: Seconds
    scope: Scope = Scope()


class HubSite(model.Value, frozen=True):
    """A trusted hub: its signing key, its URL and its broker's URL."""

    key: KeyText
    url: Text
    broker: Text


class Trust(Document, frozen=True, tag="trust"):
    """The fleet's authorised keys; the previous version's root keys must sign each update."""

    version: Counter
    issued_at: Seconds
    root: KeySet
    operators: Annotated[tuple[Operator, ...], Meta(max_length=64)]
    operator_threshold: Threshold = 1
    hubs: Annotated[tuple[HubSite, ...], Meta(max_length=16)] = ()
    hub_threshold: Threshold = 1
    generation: Counter = 1
    """The hub generation, which is increased when a hub is restored from a backup.

    That invalidates the documents that the hub signed earlier.
    """
    ca: Annotated[str, Meta(max_length=PEM_MAX)] = ""
    """The TLS CA certificate in PEM.

    It may be followed by a backup of the hub's private keys, encrypted for the root key
    (`edge.trust.hubkeys`).
    """

    @property
    def stream(self) -> str:
        """Return the name of the revision history of the fleet's list of authorised keys."""
        return "trust"
