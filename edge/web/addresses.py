"""Connects to the first responsive address of a host name (Happy Eyeballs).

A machine without power does not respond, and the kernel of a frozen one still accepts
connections. So an address wins only when its TLS handshake completes, and the next one
is tried in parallel after a short delay (as RFC 8305 does for address families).
"""

import socket
import ssl
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue

CONNECTION_ATTEMPT_DELAY = 0.25  # seconds


def resolve(host: str, port: int) -> tuple[str, ...]:
    """Return a host's addresses, the preferred one first; raise `OSError`."""
    records = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    unique = tuple(dict.fromkeys(str(address[0]) for *_, address in records))
    return unique if len(unique) > 1 else (host,)


def connect_to_first_reachable(
    addresses: Sequence[str], connect: Callable[[str], socket.socket]
) -> socket.socket:
    """Return the first connection to succeed, or raise the most useful error."""
    results: SimpleQueue[socket.socket | OSError] = SimpleQueue()
    won = threading.Lock()
    errors = list[OSError]()

    def attempt(address: str) -> None:
        try:
            connection = connect(address)
        except OSError as error:
            results.put(error)
        else:
            if won.acquire(blocking=False):
                results.put(connection)
            else:
                connection.close()

    untried = list(addresses)
    while len(errors) < len(addresses):
        if untried:
            threading.Thread(target=attempt, args=(untried.pop(0),), daemon=True).start()
        with suppress(Empty):
            result = results.get(timeout=CONNECTION_ATTEMPT_DELAY if untried else None)
            if not isinstance(result, OSError):
                return result
            errors.append(result)
    raise max(errors, key=lambda each: isinstance(each, ssl.SSLError))
