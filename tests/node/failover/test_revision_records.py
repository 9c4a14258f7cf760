"""Which record of a replica's revision counts, and how records are gossiped."""

import pytest

from edge.documents import PlanSlot
from edge.trust.versions import VERSION_JUMP_MAX
from netmesh.wire import GOSSIP_BODY_MAX
from node.failover import revision_records
from node.failover.models import replica_hash
from node.failover.revision_records import RevisionRecord


def planned(version: int) -> PlanSlot:
    return PlanSlot(slot="web/web.1", node="n1", device="d-a", version=version, term=1)


@pytest.mark.parametrize(
    ("heard_at", "now", "is_valid"), [(2, 2, True), (3, 3, True), (2, 3, False), (2, 1, False)]
)
def test_record_ends_if_the_plan_changes_while_it_is_not_kept_up(heard_at, now, is_valid) -> None:
    """Release 0.4.0 leaves the file alone, and so does a device that is off."""
    record = revision_records.confirmed(RevisionRecord(1, 2), planned(heard_at))
    assert (revision_records.newest_record([record], planned(now)) == record) == is_valid


def test_latest_plausible_term_wins_even_with_an_older_revision() -> None:
    records = [RevisionRecord(1, 2), RevisionRecord(2, 1), RevisionRecord(VERSION_JUMP_MAX + 2, 3)]
    assert revision_records.newest_record(records, planned(2)) == records[1]


def test_records_of_many_replicas_share_a_few_entries() -> None:
    records = {f"web/web.{each}": RevisionRecord(3, 300) for each in range(1, 151)}
    entries = revision_records.encode_gossip(records)
    assert max(map(len, entries.values())) <= GOSSIP_BODY_MAX
    expected = {replica_hash(slot): each for slot, each in records.items()}
    assert revision_records.decode_gossip(entries) == expected


@pytest.mark.parametrize("body", [b"\xc1", b"\x90", b"\x81\x01\x92\xff\x01"])
def test_malformed_entry_is_skipped(body) -> None:
    assert revision_records.decode_gossip({revision_records.GOSSIP_KEYS[0]: body}) == {}
