"""What the voters' notes prove about the copies of a replica's data."""

import pytest
from msgspec.structs import replace

from node.lease import copy_notes
from node.lease.copy_notes import NO_COPY_NOTE, CopyList, CopyNote, CurrentCopy

CURRENT = CopyNote(2, 4, 1, CopyList(600.0, (CurrentCopy(7, (1, 1, 1)),)))
BEHIND = CopyNote(2, 5, 1, CopyList(600.0, is_behind=True))


@pytest.mark.parametrize(
    ("stored", "received", "kept"),
    [
        (CURRENT, BEHIND, BEHIND),
        (BEHIND, CURRENT, BEHIND),
        (CURRENT, NO_COPY_NOTE, CURRENT),
        (None, NO_COPY_NOTE, None),
        (CURRENT, None, None),
    ],
)
def test_voter_keeps_the_newest_note_unless_the_holder_is_too_old(stored, received, kept):
    assert copy_notes.note_to_keep(stored, received) == kept


def test_newest_note_of_a_majority_counts():
    assert copy_notes.recorded_copies([CURRENT, BEHIND], 2, 1) == BEHIND.copies


@pytest.mark.parametrize(
    ("returned", "voters"),
    [([CURRENT], 1), ([CURRENT, CURRENT], 2), ([CURRENT, replace(BEHIND, serial=4)], 1)],
)
def test_minority_another_voter_list_or_a_contradiction_proves_nothing(returned, voters):
    assert copy_notes.recorded_copies(returned, 2, voters) is None


def test_holder_outbids_its_note_from_before_a_restart_once():
    wanted = replace(BEHIND, serial=0)
    first = copy_notes.next_note(NO_COPY_NOTE, wanted, ())
    second = copy_notes.next_note(first, wanted, [CURRENT])
    assert copy_notes.note_to_keep(CURRENT, second).copies == BEHIND.copies
    assert copy_notes.next_note(second, wanted, [second, CURRENT]) == second
