"""The voters' note about a strict job."""

import pytest

from edge.model.handovers import RunAttempts
from node.runs import voter_notes
from node.runs.voter_notes import LastJobAttempt

RUN = "night/backup@2026-12-18T02:00Z"


def test_note_round_trips():
    assert voter_notes.parse_last_attempt(
        voter_notes.encode_attempt_started(RUN, 2)
    ) == LastJobAttempt(RUN, 2, is_over=False)
    assert voter_notes.parse_last_attempt(
        voter_notes.encode_run_finished(RUN, 3)
    ) == LastJobAttempt(RUN, 3, is_over=True)


@pytest.mark.parametrize("text", ["", "!", "#1", "a", "a#", "a#b", "a#²"])
def test_invalid_text_is_no_note(text):
    assert voter_notes.parse_last_attempt(text) is None


def test_other_runs_follow_the_nine_digits_that_older_releases_read():
    others = [RunAttempts(run=number, attempts=101, is_done=number == 2) for number in range(1, 9)]
    text = voter_notes.encode_attempt_started(RUN, 2, others)
    run, _, number = text.rpartition("#")
    assert (run, number.isdecimal(), int(number[:9])) == (RUN, True, 2)
    assert voter_notes.parse_last_attempt(text).others == (others[1], *others[-3:])
