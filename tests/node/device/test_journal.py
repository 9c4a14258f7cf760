"""The device's event log and outbox: bounded, survives restarts."""

import json

from edge.events import details
from node.device import journal


def test_events_are_read_back(tmp_path):
    """A restart keeps the story."""
    log = journal.load(tmp_path / "events.jsonl")
    log.add("refused", "web", "not signed", 1.0)
    assert [each.text for each in journal.load(tmp_path / "events.jsonl").events] == ["not signed"]


def test_the_same_sentence_is_written_once_a_minute(tmp_path):
    """A hub that repeats itself does not wear out the flash."""
    log = journal.load(tmp_path / "events.jsonl")
    assert log.add("refused", "web", "not signed", 1.0) is not None
    assert log.add("refused", "web", "not signed", 2.0) is None
    assert log.add("refused", "web", "not signed", 100.0) is not None


def test_a_flood_is_cut_off(tmp_path):
    """An attacker's thousand different refusals do not reach the flash."""
    log = journal.load(tmp_path / "events.jsonl")
    written = [log.add("refused", "x", f"forgery {n}", 1.0) for n in range(1000)]
    assert sum(event is not None for event in written) == journal.MAX_EVENTS_PER_KIND
    assert log.add("bad", "web/web.1", "revision 2 failed", 2.0) is not None
    assert log.add("refused", "x", "one more", 3.0) is None
    assert log.add("refused", "x", "one more", 61.0) is not None


def test_the_file_is_bounded(tmp_path):
    """A year offline keeps the newest events."""
    log = journal.load(tmp_path / "events.jsonl")
    for number in range(3 * journal.MAX_EVENTS):
        log.add("k", "s", f"event {number}", 1000.0 * number)
    lines = (tmp_path / "events.jsonl").read_bytes().splitlines()
    assert len(lines) <= 2 * journal.MAX_EVENTS
    assert b"event 2999" in lines[-1]


def test_the_outbox_remembers_what_was_sent(tmp_path):
    """After a restart only the rest is sent."""
    log = journal.load(tmp_path / "events.jsonl")
    first = log.add("k", "s", "one", 1.0)
    log.add("k", "s", "two", 2.0)
    log.mark_sent(first.seq)
    log.save_sent()
    again = journal.load(tmp_path / "events.jsonl")
    assert [each.text for each in again.unsent()] == ["two"]


def test_half_a_line_is_skipped(tmp_path):
    """A power cut in the middle of a line costs that line."""
    log = journal.load(tmp_path / "events.jsonl")
    log.add("k", "s", "one", 1.0)
    with (tmp_path / "events.jsonl").open("ab") as file:
        file.write(b'{"seq": 2, "at"')
    again = journal.load(tmp_path / "events.jsonl")
    assert len(again.events) == 1
    again.add("k", "s", "two", 2.0)
    assert len(journal.load(tmp_path / "events.jsonl").events) == len(("one", "two"))


def test_a_power_cut_repeats_few_events(tmp_path):
    """How far the hub was told is written down now and then."""
    log = journal.load(tmp_path / "events.jsonl")
    for number in range(journal.EVENTS_PER_CHECKPOINT + 1):
        log.add("action", "web", str(number), number * journal.DEDUP_WINDOW)
        log.mark_sent(log.last_seq)
    assert len(journal.load(tmp_path / "events.jsonl").unsent()) == 1


def test_a_lost_log_goes_on_counting(tmp_path):
    """Or nothing new would be told until it caught up with what was."""
    log = journal.load(tmp_path / "events.jsonl")
    log.add("action", "web", "start", 1.0)
    log.mark_sent(log.last_seq)
    log.save_sent()
    (tmp_path / "events.jsonl").unlink()
    again = journal.load(tmp_path / "events.jsonl")
    again.add("action", "web", "stop", 2.0)
    assert [each.text for each in again.unsent()] == ["stop"]


def sent(event, now, *, with_parts):
    """What goes to the hub."""
    told = journal.to_hub_event(event, now, with_parts=with_parts)
    return json.loads(details.encode(told))


def test_parts_are_kept_and_go_out_with_the_age(tmp_path):
    """Whoever was away an hour says so; what just happened needs no word of it."""
    log = journal.load(tmp_path / "events.jsonl")
    log.add("takeover", "web/web.1", "n1 is dead", 1000.0, peer="n1", term=2)
    (event,) = journal.load(tmp_path / "events.jsonl").events
    assert (event.peer, event.term) == ("n1", 2)
    assert sent(event, 4600.0, with_parts=True)["ago"] == 3600.0
    assert "ago" not in sent(event, 1000.3, with_parts=True)
    assert "ago" not in sent(event, 900.0, with_parts=True)


def test_the_first_release_is_told_no_part(tmp_path):
    """Its hub refuses the whole event for one field more."""
    log = journal.load(tmp_path / "events.jsonl")
    event = log.add("takeover", "web/web.1", "n1 is dead", 1000.0, peer="n1", took=0.0)
    told = sent(event, 4600.0, with_parts=False)
    assert told.keys() == {"at", "kind", "subject", "text"}


def test_lines_of_the_release_before_and_after_are_read(tmp_path):
    """An upgrade, and the way back, keep the story."""
    line = b'{"seq":1,"at":1.0,"kind":"k","subject":"s","text":"t"%s}\n'
    path = tmp_path / "events.jsonl"
    path.write_bytes(line % b"" + line % b',"colour":"green"')
    assert [each.text for each in journal.load(path).events] == ["t", "t"]
