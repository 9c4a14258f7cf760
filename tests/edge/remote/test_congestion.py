"""The congestion window fills a fast link, and keeps the queue of a slow one short."""

from collections import deque

import pytest

from edge.remote.channel import CHUNK_BYTES_MAX, CHUNK_BYTES_MIN
from edge.remote.congestion import CHUNKS_PER_WINDOW, QUEUE_DELAY, CongestionWindow

SIZE = 20_000_000
MBIT = 125_000


def transfer(window, rate, round_trip):
    """Return a transfer's seconds, and the longest wait of a message that is sent during it."""
    greeting = window.add(100, -round_trip)
    window.adapt(greeting, 0.0)
    window.remove(greeting)
    now = idle_at = longest_wait = 0.0
    pending = deque()
    sent = 0
    while sent < SIZE:
        while not window.has_room or len(pending) >= 2 * CHUNKS_PER_WINDOW:
            now, frame = pending.popleft()
            window.adapt(frame, now)
            window.remove(frame)
        size = window.chunk_bytes
        sent += size
        idle_at = max(idle_at, now) + size / rate
        longest_wait = max(longest_wait, idle_at - now)
        pending.append((idle_at + round_trip, window.add(size, now)))
    for _, frame in pending:
        window.remove(frame)
    return idle_at, longest_wait


@pytest.mark.parametrize("round_trip", [0.001, 0.05, 0.1, 0.15])
@pytest.mark.parametrize("rate", [5 * MBIT, 10 * MBIT, 20 * MBIT])
def test_a_fast_link_is_filled_with_a_short_queue(rate, round_trip):
    seconds, wait = transfer(CongestionWindow(minimum=1), rate, round_trip)
    assert seconds < 1.2 * SIZE / rate
    assert wait < QUEUE_DELAY + 2 * CHUNK_BYTES_MIN / rate


@pytest.mark.parametrize("rate", [MBIT / 16, MBIT])
def test_a_slow_link_queues_one_small_chunk_even_if_it_was_fast_before(rate):
    window = CongestionWindow(minimum=1)
    transfer(window, 100 * MBIT, 0.05)
    assert window.chunk_bytes == CHUNK_BYTES_MAX
    assert transfer(window, rate, 0.05)[1] == pytest.approx(CHUNK_BYTES_MIN / rate)
