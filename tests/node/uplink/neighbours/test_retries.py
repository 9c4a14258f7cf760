"""A request is repeated until it is answered, replaced or timed out."""

import asyncio

import pytest

from node.uplink.neighbours.retries import MAX_TRIES, RequestRetrier
from tests.support import virtual_time


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        (lambda _: None, [b"first"] * MAX_TRIES + ["timeout"]),
        (RequestRetrier.stop, [b"first"]),
        (
            lambda retrier: retrier.start("n2", b"next", is_first=False),
            [b"first", *[b"next"] * MAX_TRIES, "timeout"],
        ),
    ],
)
def test_only_the_open_request_is_repeated(action, expected):
    log = []

    async def transfer():
        retrier = RequestRetrier(
            send=lambda _, body: log.append(body),
            call_later=asyncio.get_running_loop().call_later,
            on_timeout=lambda: log.append("timeout"),
        )
        retrier.start("n2", b"first", is_first=True)
        action(retrier)
        assert log == [b"first"]
        await asyncio.sleep(60)

    virtual_time.run(transfer())
    assert log == expected
