"""Print how long a service address takes to follow a replica that fails over.

Run as ``python follow.py SERVICE PORT ADDRESS…`` on one device while another one fails. The
published ports show when the new replica responds; the service address shows when clients reach it.
"""

import sys
import threading
import time
from itertools import pairwise

from caller import answered  # beside this file

DURATION = 12.0
"""Seconds; failover takes less than two."""
RESPONSE_TIMEOUT = 0.05
"""Seconds per response; requests sent to the failed device never return."""


def main(service: str, port: int, others: list[str]) -> None:
    """Print the seconds from the first direct response to the first one via the service."""
    until = time.monotonic() + DURATION
    via_service: list[float] = []
    direct: list[float] = []

    def poll(address: str, target_port: int, times: list[float]) -> None:
        while time.monotonic() < until:
            if answered(address, target_port, RESPONSE_TIMEOUT):
                times.append(time.monotonic())
            time.sleep(0.005)

    threads = [
        threading.Thread(target=poll, args=(service, 80, via_service)),
        *(threading.Thread(target=poll, args=(each, port, direct)) for each in others),
    ]
    for each in threads:
        each.start()
    for each in threads:
        each.join()
    gaps = [(after - before, after) for before, after in pairwise(via_service)]
    print(max(gaps)[1] - min(direct))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3:])
