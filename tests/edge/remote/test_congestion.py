"""The congestion window fills a fast link, and keeps the queue of a slow one short."""

from collections import deque

import pytest

from edge.remote.channel import CHUNK_BYTES_MAX, CHUNK_BYTES_MIN
from edge.remote.congestion import CHUNKS_IN_FLIGHT_MAX, QUEUE_DELAY, CongestionWindow

SIZE = 20_000_000
MBIT = 125_000


def transfer(window, rate, round_trip):
    """Return a transfer's seconds, and how long a message would wait behind each of its chunks."""
    greeting = window.add(100, -round_trip)
    window.adapt(greeting, 0.0)
    window.remove(greeting)
    now = idle_at = 0.0
    waits = []
    pending = deque()
    sent = 0
    while sent < SIZE:
        while not window.has_room:
            now, frame = pending.popleft()
            window.adapt(frame, now)
            window.remove(frame)
        size = window.chunk_bytes
        sent += size
        idle_at = max(idle_at, now) + size / rate
        waits.append(idle_at - now)
        pending.append((idle_at + round_trip, window.add(size, now)))
    for _, frame in pending:
        window.remove(frame)
    return idle_at, waits


@pytest.mark.parametrize("round_trip", [0.001, 0.05, 0.1, 0.15])
@pytest.mark.parametrize("rate", [5 * MBIT, 10 * MBIT, 20 * MBIT])
def test_a_fast_link_is_filled_with_a_short_queue(rate, round_trip):
    seconds, waits = transfer(CongestionWindow(minimum=1), rate, round_trip)
    assert seconds < 1.2 * SIZE / rate
    assert max(waits) < QUEUE_DELAY + 2 * CHUNK_BYTES_MIN / rate


def test_on_a_mobile_link_a_message_waits_for_at_most_one_chunk_of_half_the_size():
    """Only the round trips in which the window grows are exempt."""
    rate = 20 * MBIT
    _, waits = transfer(CongestionWindow(minimum=1), rate, 0.15)
    assert max(waits[len(waits) // 5 :]) == pytest.approx(CHUNK_BYTES_MAX / 2 / rate)


def test_a_long_and_fast_link_leaves_some_of_the_brokers_messages_unused():
    window = CongestionWindow(minimum=1)
    transfer(window, 1000 * MBIT, 0.15)
    for _ in range(CHUNKS_IN_FLIGHT_MAX):
        assert window.has_room
        window.add(window.chunk_bytes, 0.0)
    assert not window.has_room


@pytest.mark.parametrize("rate", [MBIT / 16, MBIT])
def test_a_slow_link_queues_one_small_chunk_even_if_it_was_fast_before(rate):
    window = CongestionWindow(minimum=1)
    transfer(window, 100 * MBIT, 0.05)
    assert window.chunk_bytes == CHUNK_BYTES_MAX
    assert max(transfer(window, rate, 0.05)[1]) == pytest.approx(CHUNK_BYTES_MIN / rate)
