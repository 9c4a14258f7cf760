"""What voters write down of a job."""

import pytest

from node.runs import voter_notes
from node.runs.voter_notes import VoterNote

RUN = "night/backup@2026-12-18T02:00Z"


def test_a_note_is_read_as_it_was_written():
    """Begun, or over for good."""
    assert voter_notes.parse_note(voter_notes.started_note(RUN, 2)) == VoterNote(
        RUN, 2, is_over=False
    )
    assert voter_notes.parse_note(voter_notes.finished_note(RUN, 3)) == VoterNote(
        RUN, 3, is_over=True
    )


@pytest.mark.parametrize("text", ["", "!", "#1", "a", "a#", "a#b", "a#²"])
def test_other_words_are_no_note(text):
    """Voters of another release, or none at all."""
    assert voter_notes.parse_note(text) is None
