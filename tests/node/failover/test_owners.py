"""The ownership table: the highest term wins, and terms never decrease."""

from hypothesis import given
from hypothesis import strategies as st

from edge.names import Slot
from node.failover.owners import OwnershipTable, ReplicaOwner

SLOT = Slot("web/web.1")


def test_only_a_higher_term_changes_the_owner() -> None:
    table = OwnershipTable()
    assert table.update_owner(SLOT, "d-a", 2)
    assert not table.update_owner(SLOT, "d-b", 2)
    assert not table.update_owner(SLOT, "d-b", 1)
    assert table.owner_device_id(SLOT) == "d-a"


def test_rejects_an_implausible_jump_in_terms() -> None:
    """One false claim could use up all terms."""
    table = OwnershipTable()
    assert not table.update_owner(SLOT, "d-2", 10**6 + 1)
    assert table.update_owner(SLOT, "d-2", 10**6)
    assert table.update_owner(SLOT, "d-3", 2 * 10**6)


def test_takeover_records_the_original_owner() -> None:
    table = OwnershipTable()
    table.update_owner(SLOT, "d-a", 1)
    assert table.take_over(SLOT, "d-b", 10.0) == 2
    assert table.owners[SLOT].original == "d-a"
    assert table.since[SLOT] == 10.0
    table.raise_term(SLOT, 5)
    assert table.owners[SLOT] == ReplicaOwner(device="d-b", term=5, original="d-a")


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 9)), max_size=20))
def test_terms_never_decrease(updates: list[tuple[str, int]]) -> None:
    table, before = OwnershipTable(), 0
    for device, term in updates:
        table.update_owner(SLOT, device, term)
        assert table.current_term(SLOT) >= before
        before = table.current_term(SLOT)


def test_forgets_slots_without_a_deployment() -> None:
    table = OwnershipTable()
    table.take_over(SLOT, "d-a", 1.0)
    table.prune_removed_replicas(())
    assert not table.owners
    assert not table.since


def test_a_copy_has_every_field_and_shares_nothing():
    slot = Slot("web/web.1")
    table = OwnershipTable(rivals={slot: {"b"}}, versions={slot: 3}, ended={slot: 7})
    copy = table.copy()
    assert copy == table
    table.versions.clear()
    table.rivals[slot].clear()
    assert (copy.versions, copy.rivals) == ({slot: 3}, {slot: {"b"}})
