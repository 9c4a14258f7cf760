"""A name with several addresses: whichever answers first is the server.

A machine without power says nothing, and the kernel of a frozen one still takes
connections. So an address counts when its TLS is done, and the next one is tried
beside it after a moment (as RFC 8305 does for the two families).
"""

import socket
import ssl
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue

HEAD_START = 0.25  # seconds


def of(host: str, port: int) -> tuple[str, ...]:
    """Return the addresses of a name, the likeliest first; raise `OSError`."""
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    every = tuple(dict.fromkeys(str(address[0]) for *_, address in found))
    return every if len(every) > 1 else (host,)


def first(
    addresses: Sequence[str], connect: Callable[[str], socket.socket]
) -> socket.socket:
    """Return the first connection that is made; else raise the error that says most."""
    ends: SimpleQueue[socket.socket | OSError] = SimpleQueue()
    won, errors = threading.Lock(), list[OSError]()

    def attempt(address: str) -> None:
        try:
            made = connect(address)
        except OSError as error:
            ends.put(error)
        else:
            if won.acquire(blocking=False):
                ends.put(made)
            else:
                made.close()

    left = list(addresses)
    while len(errors) < len(addresses):
        if left:
            threading.Thread(target=attempt, args=(left.pop(0),), daemon=True).start()
        with suppress(Empty):
            found = ends.get(timeout=HEAD_START if left else None)
            if not isinstance(found, OSError):
                return found
            errors.append(found)
    raise max(errors, key=lambda each: isinstance(each, ssl.SSLError))
