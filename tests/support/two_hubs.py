"""Two real hubs on loopback that share PostgreSQL, for repeated leader failover."""

import http.client
import itertools
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from random import Random

from tests.support import hubs, real_hub
from tests.support.real_hub import RealHub

NAMES = tuple(f"d{number}" for number in range(5))
DIES_WITHIN = 0.4  # seconds: some dozen documents


@contextmanager
def pair(folder: Path, database: str) -> Iterator[tuple[RealHub, RealHub]]:
    """Give a leader and a follower, of a fleet that began on SQLite."""
    backup = str(folder / "backup")
    with real_hub.real_hub(folder / "a") as first, hubs.site(folder / "b") as site:
        first.adopt()
        first.site.stop()
        second = replace(first, site=site)
        own = (f"--listen=127.0.0.1:{site.port}", f"--broker-listen=127.0.0.1:{site.broker_port}")
        for hub, *words in (
            (first, "move-database", database),
            (first, "backup", backup),
            (second, "restore", backup, *own),
        ):
            code, output = real_hub.run(hub, *words)
            assert code == 0, output
        for hub in (first, second):
            hub.site.start()
            hub.log_in()
        yield first, second


def kill_leader_repeatedly(
    both: tuple[RealHub, RealHub], count: int, rng: Random
) -> Iterator[tuple[int, int]]:
    """Kill the leader during submissions; yield the accepted and lost counts each time."""
    (leader, follower), versions = both, dict.fromkeys(NAMES, 0)
    for _ in range(count):
        asked, taken, process = rng.choice(both), 0, leader.site.process
        threading.Timer(rng.uniform(0, DIES_WITHIN), process.kill).start()
        with suppress(OSError, http.client.HTTPException):
            for name in itertools.takewhile(
                lambda _, dying=process: dying.poll() is None, itertools.cycle(NAMES)
            ):
                asked.accept(real_hub.deployment(name, versions[name] + 1))
                versions[name] += 1
                taken += 1
        process.wait(hubs.PATIENCE)
        follower.log_in()
        rows = follower.ask("GET", "/v1/deployments")[1]["deployments"]
        kept = dict.fromkeys(NAMES, 0) | {row["name"]: row["version"] for row in rows}
        yield taken, sum(max(0, versions[name] - kept[name]) for name in NAMES)
        versions = kept  # a document may have been stored without being acknowledged
        leader.site.start()
        leader.log_in()
        leader, follower = follower, leader
