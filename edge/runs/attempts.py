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
    """Return the number under which the attempts of a job run are counted, given the run's name.

    It is the revision of a run-once job (3 for ``shop/migrate@r3``), or the Unix time of a
    scheduled run. It is 0 for any other run, such as one that a message has triggered.
    """
    suffix = name.partition("@")[2]
    is_revision = suffix.startswith("r") and suffix[1:].isdecimal()
    number = int(suffix[1:] if is_revision else schedule.parse_run_time(suffix))
    return number if 0 < number < RUN_ID_LIMIT else 0


def merge(counts: Iterable[RunAttempts]) -> tuple[RunAttempts, ...]:
    """Merge several lists of a job's attempt counts, keeping one count for each run.

    A count that records the run as done wins, and otherwise the highest. Only runs that a device
    might start again are kept: the last scheduled run, and the runs of the revisions to which a
    rollback is likely to return. Those are the last one that succeeded, and the newest ones.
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
    """Encode a job's attempt counts as names, for the hub to send to the job's new device.

    The names go into `Assignment.former_deployments`, because older releases would reject a new
    field. Each has a reserved prefix with a hash of the replica ID ``slot``.
    """
    return [_name_prefix(slot) + encode_digits([each]) for each in merge(counts)]


def decode_names(slot: str, names: Iterable[str]) -> tuple[RunAttempts, ...]:
    prefix = _name_prefix(slot)
    texts = (each.removeprefix(prefix) for each in names if each.startswith(prefix))
    return tuple(run for text in texts for run in decode_digits(text))


def _name_prefix(slot: str) -> str:
    return f"tutti-run-{crc32(slot.encode()):08x}-"
