"""Send requests to an address for as long as a file exists, then print the outcome counts.

Run on a device as ``python caller.py ADDRESS FILE``. Each request uses a new connection.
"""

import json
import socket
import sys
import threading
from collections import Counter
from pathlib import Path

THREADS = 4
TIMEOUT = 5.0  # seconds
REQUEST = b"GET / HTTP/1.0\r\n\r\n"


def call(address: str) -> str:
    """Send one request and return "answered" or the kind of failure."""
    response = b""
    try:
        with socket.create_connection((address, 80), TIMEOUT) as connection:
            connection.sendall(REQUEST)
            while part := connection.recv(4096):
                response += part
    except OSError as error:
        return type(error).__name__
    return "answered" if b" 200 " in response.partition(b"\r\n")[0] else "cut off"


def answered(address: str, port: int, timeout: float) -> bool:
    """Return whether an HTTP 200 response starts within the timeout, in seconds."""
    try:
        with socket.create_connection((address, port), timeout) as connection:
            connection.sendall(b"GET /healthz HTTP/1.0\r\n\r\n")
            return b" 200 " in connection.recv(4096)
    except OSError:
        return False


def main(address: str, until: Path) -> None:
    """Send requests until the file is deleted."""
    counters: list[Counter[str]] = [Counter() for _ in range(THREADS)]

    def work(counted: Counter[str]) -> None:
        while until.exists():
            counted[call(address)] += 1

    threads = [threading.Thread(target=work, args=(thread,)) for thread in counters]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(json.dumps(sum(counters, Counter())))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
