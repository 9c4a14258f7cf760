"""The congestion window fills a fast link, and keeps the queue of a slow one short."""

from collections import deque

import pytest

from edge.remote.channel import CHUNK_BYTES_MAX
from edge.remote.congestion import QUEUE_DELAY, CongestionWindow

CHUNKS = 1000
MBIT = 125_000


def transfer(window, rate, round_trip):
    """Return a transfer's seconds, and the longest wait of a message that is sent during it."""
    greeting = window.add(100, -round_trip)
    window.adapt(greeting, 0.0)
    window.remove(greeting)
    now = idle_at = longest_wait = 0.0
    pending = deque()
    for _ in range(CHUNKS):
        while not window.has_room:
            now, frame = pending.popleft()
            window.adapt(frame, now)
            window.remove(frame)
        idle_at = max(idle_at, now) + CHUNK_BYTES_MAX / rate
        longest_wait = max(longest_wait, idle_at - now)
        pending.append((idle_at + round_trip, window.add(CHUNK_BYTES_MAX, now)))
    for _, frame in pending:
        window.remove(frame)
    return idle_at, longest_wait


@pytest.mark.parametrize("round_trip", [0.001, 0.05, 0.1])
@pytest.mark.parametrize("rate", [5 * MBIT, 20 * MBIT])
def test_a_fast_link_is_filled_with_a_short_queue(rate, round_trip):
    seconds, wait = transfer(CongestionWindow(minimum=1), rate, round_trip)
    assert seconds < 1.2 * CHUNKS * CHUNK_BYTES_MAX / rate
    assert wait < QUEUE_DELAY + 2 * CHUNK_BYTES_MAX / rate


@pytest.mark.parametrize("rate", [MBIT / 16, MBIT])
def test_a_slow_link_queues_one_chunk_even_if_it_was_fast_before(rate):
    window = CongestionWindow(minimum=1)
    transfer(window, 100 * MBIT, 0.05)
    assert transfer(window, rate, 0.05)[1] == pytest.approx(CHUNK_BYTES_MAX / rate)
