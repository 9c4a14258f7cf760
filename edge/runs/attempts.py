"""Merges the counts of a job's attempts, and encodes them for fields that older releases accept."""

from binascii import crc32
from collections.abc import Iterable, Iterator

from edge.model.handovers import COUNTED_RUNS_MAX, RUN_ID_LIMIT, RunAttempts
from edge.runs import schedule

FIRST_SCHEDULED_RUN = 10**9
"""The year 2001. A lower `RunAttempts.run` is a revision."""
NEWEST_REVISIONS = COUNTED_RUNS_MAX - 2
DIGITS_PER_RUN = 14


def run_id(name: str) -> int:
    """Return the number that identifies a job run: its revision or its scheduled time.

    Return 0 for a run that never becomes due again.
    """
    suffix = name.partition("@")[2]
    is_revision = suffix.startswith("r") and suffix[1:].isdecimal()
    number = int(suffix[1:] if is_revision else schedule.parse_run_time(suffix))
    return number if 0 < number < RUN_ID_LIMIT else 0


def merge(counts: Iterable[RunAttempts]) -> tuple[RunAttempts, ...]:
    """Merge attempt counts, keeping the highest for each job run that may become due again.

    These are the last scheduled run, and the likely targets of a rollback: the last revision that
    succeeded, and the newest revisions.
    """
    ordered = sorted(counts, key=lambda each: (each.run, each.is_done, each.attempts))
    runs = {each.run: each for each in ordered if each.run and each.attempts}.values()
    revisions = [each for each in runs if each.run < FIRST_SCHEDULED_RUN]
    scheduled = [each for each in runs if each.run >= FIRST_SCHEDULED_RUN]
    done = [each for each in revisions if each.is_done]
    return tuple(dict.fromkeys((*done[-1:], *revisions[-NEWEST_REVISIONS:], *scheduled[-1:])))


def encode_digits(counts: Iterable[RunAttempts]) -> str:
    return "".join(f"{each.run:010}{each.attempts:03}{each.is_done:d}" for each in counts)


def decode_digits(text: str) -> Iterator[RunAttempts]:
    if not (text.isascii() and text.isdecimal()) or len(text) % DIGITS_PER_RUN:
        return
    for start in range(0, len(text), DIGITS_PER_RUN):
        entry = text[start : start + DIGITS_PER_RUN]
        yield RunAttempts(run=int(entry[:10]), attempts=int(entry[10:13]), is_done=entry[13] == "1")


def encode_names(slot: str, counts: Iterable[RunAttempts]) -> list[str]:
    """Encode a job's attempt counts as reserved entries of `Assignment.former_deployments`."""
    return [_name_prefix(slot) + encode_digits([each]) for each in merge(counts)]


def decode_names(slot: str, names: Iterable[str]) -> tuple[RunAttempts, ...]:
    prefix = _name_prefix(slot)
    texts = (each.removeprefix(prefix) for each in names if each.startswith(prefix))
    return tuple(run for text in texts for run in decode_digits(text))


def _name_prefix(slot: str) -> str:
    return f"tutti-run-{crc32(slot.encode()):08x}-"
