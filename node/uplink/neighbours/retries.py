"""Paces and repeats the requests of a chunked transfer, because the mesh may lose any message."""

from collections.abc import Callable

from msgspec import Struct

REPLY_TIMEOUT = 1.0
"""Seconds before a request is repeated."""
MAX_TRIES = 4
REQUEST_INTERVAL = 0.02
"""Seconds between requests, to stay below a peer's limit of 150 datagrams per second."""


class RequestRetrier(Struct, kw_only=True):
    """Sends one request at a time, until the caller reports its reply with `stop`."""

    send: Callable[[str, bytes], None]
    call_later: Callable[[float, Callable[[], None]], object]
    on_timeout: Callable[[], None]
    """Called when the last try has got no reply."""
    _generation: int = 0
    """Identifies the open request, so that the timers of earlier ones do nothing."""

    def start(self, device: str, body: bytes, *, is_first: bool) -> None:
        """Replace the open request. Only the first of a transfer is sent without a pause."""
        self.stop()
        generation = self._generation

        def attempt(tries: int = 0) -> None:
            if generation != self._generation:
                return
            if tries == MAX_TRIES:
                self.on_timeout()
            else:
                self.send(device, body)
                self.call_later(REPLY_TIMEOUT, lambda: attempt(tries + 1))

        if is_first:
            attempt()
        else:
            self.call_later(REQUEST_INTERVAL, attempt)

    def stop(self) -> None:
        self._generation += 1
