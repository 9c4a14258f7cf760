"""Remembers which revisions failed, and where, since each deploy replaces the rollout's record."""

from collections.abc import Collection, Mapping

import msgspec

from edge.util import decoding
from hub.fleet.revisions import RevisionHistory, RevisionSet, SiteFailures
from hub.rollouts.manager import RolloutRecords, RolloutState

ROLLED_BACK_META_KEY = "rolled-back"
SITE_FAILURES_META_KEY = "site-failures"


def update_rolled_back(
    history: RevisionHistory, records: RolloutRecords, deployments: Collection[str]
) -> RevisionSet | None:
    """Return the stored revisions of these deployments that were rolled back; None if unchanged."""
    failed = {(name, each.version) for name, each in records.items() if each.memory.is_rollback}
    updated = frozenset(
        (name, number)
        for name, number in history.rolled_back | failed
        if name in deployments and history.revision(name, number)
    )
    return None if updated == history.rolled_back else updated


def encode_rolled_back(revisions: RevisionSet | None) -> dict[str, str]:
    """Return the database entries to write for the result of `update_rolled_back`."""
    if revisions is None:
        return {}
    return {ROLLED_BACK_META_KEY: msgspec.json.encode(sorted(revisions)).decode()}


def decode_rolled_back(text: str) -> RevisionSet:
    """Decode the database entry. It only labels the history, so corrupt data counts as empty."""
    return decoding.try_decode(text, RevisionSet) or frozenset()


def update_site_failures(
    history: RevisionHistory, states: Mapping[str, RolloutState], deployments: Collection[str]
) -> SiteFailures | None:
    """Return where the stored revisions of these deployments have failed; None if unchanged."""
    failed = {
        (name, each.spec.newest.version, unit.site)
        for name, each in states.items()
        if not each.is_rollback
        for unit in each.scope.units
        if unit.bad and unit.site
    }
    updated = frozenset(
        (name, number, site)
        for name, number, site in history.site_failures | failed
        if name in deployments and history.revision(name, number)
    )
    return None if updated == history.site_failures else updated


def encode_site_failures(failures: SiteFailures | None) -> dict[str, str]:
    if failures is None:
        return {}
    return {SITE_FAILURES_META_KEY: msgspec.json.encode(sorted(failures)).decode()}


def decode_site_failures(text: str) -> SiteFailures:
    return decoding.try_decode(text, SiteFailures) or frozenset()
