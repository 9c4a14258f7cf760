"""The voters' note about a strict job."""

import pytest

from node.runs import voter_notes
from node.runs.voter_notes import VoterNote

RUN = "night/backup@2026-12-18T02:00Z"


def test_note_round_trips():
    assert voter_notes.parse_note(voter_notes.started_note(RUN, 2)) == VoterNote(
        RUN, 2, is_over=False
    )
    assert voter_notes.parse_note(voter_notes.finished_note(RUN, 3)) == VoterNote(
        RUN, 3, is_over=True
    )


@pytest.mark.parametrize("text", ["", "!", "#1", "a", "a#", "a#b", "a#²"])
def test_invalid_text_is_no_note(text):
    assert voter_notes.parse_note(text) is None
