"""The revision history of each deployment, for `edgectl` and for rollbacks.

It keeps the same revisions as the database (`obsolete_revisions`).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise

from edge.documents import Deployment, SiteStop, Tombstone, kinds, schemas
from edge.model import Workload
from edge.placement.replica_counts import with_ordered_counts
from edge.placement.replica_revisions import replica_spec
from edge.status.running_revisions import find_noted_revision

HISTORY_LIMIT = kinds.STORED_KINDS["deployment"].versions
"""Revisions kept per deployment, including deletion records."""
TEMPORARY_HISTORY_LIMIT = 2
"""Revisions from `deploy --watch` that are kept in addition."""
RevisionSet = frozenset[tuple[str, int]]
"""Pairs of a deployment's name and a revision number."""
SiteFailures = frozenset[tuple[str, int, str]]
"""Triples of a deployment's name, a revision number, and a site at which that revision failed."""


@dataclass(frozen=True, kw_only=True)
class SignedRevision:
    """One signed revision of a deployment: its specification, or the record of its deletion."""

    document: Deployment | Tombstone
    envelope: bytes = field(repr=False)
    digest: str

    @cached_property
    def schema(self) -> int:
        """Return the schema version needed to read it, which each device's messages ask for."""
        return schemas.required_schema(self.document)[0]


@dataclass(slots=True)
class RevisionHistory:
    """The recent signed revisions of each deployment; only `put` adds and drops them."""

    by_deployment: dict[str, dict[int, SignedRevision]] = field(default_factory=dict)
    handovers: dict[str, tuple[int, ...]] = field(default_factory=dict)
    """Deployment name → the revisions before and after its handover to its current scope.

    A device or operator that missed the second rejects all that the scope signs, so it is never
    pruned. The first is kept so that a restarted hub finds the handover again.
    """
    in_use: dict[str, Collection[int]] = field(default_factory=dict)
    """Deployment name → the revisions that devices ran when its newest revision arrived.

    They are not pruned, so that a site which waits can still fail over, roll back and be held.
    """
    rolled_back: RevisionSet = frozenset()
    """The revisions whose rollout failed or was aborted (`hub.rollouts.outcomes`)."""
    site_failures: SiteFailures = frozenset()
    fleet_orders: dict[str, SiteStop] = field(default_factory=dict)
    """Deployment name → its order for all sites, whose replica counts `deployment` applies."""

    def put(self, document: Deployment | Tombstone, digest: str, data: bytes) -> None:
        """Add an accepted revision and drop the oldest ones."""
        by_number = self.by_deployment.setdefault(document.name, {})
        revision = SignedRevision(document=document, digest=digest, envelope=data)
        by_number[document.version] = revision
        known = {number: is_temporary(each.document) for number, each in by_number.items()}
        self.handovers[document.name] = _last_handover(self.revisions(document.name))
        pinned = self.pinned_revisions(document.name)
        for version in obsolete_revisions(known, revision_kept_for_rollback(document), *pinned):
            del by_number[version]

    def pinned_revisions(self, name: str) -> tuple[int, ...]:
        """Return the numbers of a deployment's revisions that the hub must not prune.

        These are the revisions that devices run, and the two around the deployment's last handover
        to a scope. So are earlier revisions whose note still describes a running revision or the
        newest one. The rollback target is protected separately.
        """
        in_use = self.in_use.get(name, ())
        kept = self.deployments(name)
        noted = (find_noted_revision(kept, each) for each in (*in_use, max(kept, default=0)))
        return (*self.handovers.get(name, ()), *in_use, *(each.version for each in noted if each))

    def deployments(self, name: str) -> dict[int, Deployment]:
        """Return a deployment's kept revisions by number, without its deletions."""
        documents = (each.document for each in self.by_deployment.get(name, {}).values())
        return {each.version: each for each in documents if isinstance(each, Deployment)}

    def deployment(self, name: str, version: int) -> Deployment | None:
        """Return a revision with the counts of `edgectl scale`; None if pruned or a deletion."""
        revision = self.revision(name, version)
        document = revision.document if revision else None
        if not isinstance(document, Deployment):
            return None
        return with_ordered_counts(document, self.fleet_orders.get(name))

    def newest(self, name: str) -> Deployment | None:
        """Return a deployment's newest revision; None if that is a deletion."""
        return self.deployment(name, max(self.by_deployment.get(name, ()), default=0))

    def find_spec(self, name: str, version: int, slot: str) -> tuple[Deployment, Workload] | None:
        """Return a replica's deployment and workload in exactly this revision.

        Return None if the revision was pruned, is a deletion or does not have the replica.
        """
        return replica_spec(slot, 0, {}, self.deployment(name, version))

    def revision(self, name: str, version: int) -> SignedRevision | None:
        """Return one signed revision of a deployment, if it is still in the history."""
        return self.by_deployment.get(name, {}).get(version)

    def revisions(self, name: str) -> list[SignedRevision]:
        """Return a deployment's kept revisions, oldest first."""
        by_number = self.by_deployment.get(name, {})
        return [by_number[version] for version in sorted(by_number)]


def _last_handover(revisions: Iterable[SignedRevision]) -> tuple[int, ...]:
    for old, new in reversed(list(pairwise(each.document for each in revisions))):
        if old.scope != new.scope:
            return (old.version, new.version) if new.scope else ()
    return ()


def obsolete_revisions(is_temporary_by_number: Mapping[int, bool], *pinned: int) -> list[int]:
    """Return the revisions to drop; the ``pinned`` ones, such as a rollback target, stay."""
    numbers = sorted(is_temporary_by_number)
    regular = [each for each in numbers if not is_temporary_by_number[each]]
    temporary = [each for each in numbers if is_temporary_by_number[each]]
    return sorted({*regular[:-HISTORY_LIMIT], *temporary[:-TEMPORARY_HISTORY_LIMIT]} - {*pinned})


def is_temporary(document: object) -> bool:
    """Return whether a document is a revision from `deploy --watch`."""
    return isinstance(document, Deployment) and document.temporary


def revision_kept_for_rollback(document: object) -> int:
    """Return the older revision that a deployment needs kept for rollback, or 0."""
    return document.fallback if isinstance(document, Deployment) else 0
