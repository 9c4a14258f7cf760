"""Decides which unsent events may wait, and summarises the runs that the hub would drop."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from edge.events.details import SUMMARY_CAUSE, rate_limit_group
from edge.util.rate_limit import RateLimit
from edge.util.text_utils import pluralise
from node.device.event import Event

EVENT_BATCH_SIZE = 100
"""The most successful runs that wait, and the most other events that are sent between reports."""
SUCCESS_RATE_LIMIT = RateLimit(burst=150.0, per_second=0.15)
"""The successful runs that are sent singly from a batch.

It is three quarters of the hub's limit, which leaves room for failures and summaries.
"""


class EventGroup(Struct, frozen=True):
    """Events to send. Afterwards the event log counts as sent up to ``last_seq``."""

    events: tuple[Event, ...]
    last_seq: int


def can_wait(unsent: Sequence[Event]) -> bool:
    return len(unsent) < EVENT_BATCH_SIZE and all(map(_is_function_success, unsent))


def plan_batch(
    unsent: Sequence[Event], sent_seq: int, take_token: Callable[[], bool]
) -> Iterator[EventGroup]:
    """Yield what to send, in order. ``take_token`` applies `SUCCESS_RATE_LIMIT`."""
    if unsent and unsent[0].seq > sent_seq + 1:
        yield EventGroup((_describe_gap(unsent, sent_seq),), unsent[0].seq - 1)
    others = 0
    for is_success, events in groupby(unsent, _is_function_success):
        excess: list[Event] = []
        for event in events:
            others += not is_success
            if others > EVENT_BATCH_SIZE:
                return
            if is_success and (excess or not take_token()):
                excess.append(event)
            else:
                yield EventGroup((event,), event.seq)
        if excess:
            yield EventGroup(tuple(_summarise(excess)), excess[-1].seq)


def _is_function_success(event: Event) -> bool:
    """Exclude the success of a retry, because the hub shows that run as failing until then."""
    is_function = rate_limit_group(event.kind, event.run) == "function"
    return is_function and event.outcome == "done" and event.attempt == 1


def _summarise(successes: Iterable[Event]) -> Iterator[Event]:
    """Yield each function's last run, with the number of runs before it."""
    by_function: dict[str, list[Event]] = {}
    for event in successes:
        by_function.setdefault(event.subject, []).append(event)
    for *earlier, last in by_function.values():
        if earlier:
            count = pluralise(len(earlier), "earlier run")
            text = f"{last.run} and {count} succeeded, starting with {earlier[0].run}"
            yield replace(last, text=text, cause=f"{SUMMARY_CAUSE} {len(earlier) + 1}")
        else:
            yield last


def _describe_gap(unsent: Sequence[Event], sent_seq: int) -> Event:
    """Return the event for those that the event log dropped before they were sent."""
    first = unsent[0]
    count = pluralise(first.seq - sent_seq - 1, "event")
    return Event(
        seq=first.seq - 1,
        at=first.at,
        kind="cut",
        subject="",
        text=f"{count} not sent, because the device's event log or disk was full",
        cause="run" if any(each.kind == "run" for each in unsent) else "",
    )
