"""The revision history of each deployment, for `edgectl` and for rollbacks.

It keeps as many revisions as the database does (`edge.documents.kinds`), plus the
latest revision's rollback target, however old that is.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from edge.documents import Deployment, Tombstone, kinds

KEPT = kinds.KINDS["deployment"].versions
"""Revisions kept per deployment, including tombstones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Revision:
    """One signed revision: a deployment, or the tombstone that deleted it."""

    document: Deployment | Tombstone
    envelope: bytes = field(repr=False)
    digest: str


@dataclass(slots=True)
class Lineage:
    """Deployment → revision number → signed revision; only `put` modifies it."""

    kept: dict[str, dict[int, Revision]] = field(default_factory=dict)

    def put(self, document: Deployment | Tombstone, digest: str, data: bytes) -> None:
        """Add an accepted revision and drop the oldest ones."""
        by_number = self.kept.setdefault(document.name, {})
        by_number[document.version] = Revision(
            document=document, digest=digest, envelope=data
        )
        pinned = spared_by(document)
        for version in [each for each in by_number if each <= document.version - KEPT]:
            if version != pinned:
                del by_number[version]

    def deployment(self, name: str, version: int) -> Deployment | None:
        """Return a revision's deployment; None if it is dropped or a tombstone."""
        revision = self.kept.get(name, {}).get(version)
        document = revision.document if revision else None
        return document if isinstance(document, Deployment) else None

    def revision(self, name: str, version: int) -> Revision | None:
        """Return one signed revision, if it is kept."""
        return self.kept.get(name, {}).get(version)

    def revisions(self, name: str) -> Iterable[Revision]:
        """Return a deployment's kept revisions, oldest first."""
        by_number = self.kept.get(name, {})
        return [by_number[version] for version in sorted(by_number)]


def spared_by(document: object) -> int:
    """Return the older revision that a document needs for rollback, or 0."""
    return document.fallback if isinstance(document, Deployment) else 0
