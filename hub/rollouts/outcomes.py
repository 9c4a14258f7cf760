"""Remembers which revisions were rolled back, since each deploy replaces the rollout's record."""

from collections.abc import Collection

import msgspec

from edge.util import decoding
from hub.fleet.revisions import RevisionHistory, RevisionSet
from hub.rollouts.manager import RolloutRecords

ROLLED_BACK_META_KEY = "rolled-back"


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
