"""A shop with a strict PostgreSQL in a lab, and the check that it never has two writers."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support import postgres_image
from tests.support.labs import Lab, wait
from tests.support.loaded_database import LoadedDatabase
from tests.support.writer_log import TIMEOUT, WriterLog

NODES = ("n1", "n2", "n3")
LEASE = 10
TIMED_OUT = 7
REPLICATED = f"""
volumes = ["data:{postgres_image.DATA}"]
replicate = {{ every = "10s", failover_after = "{LEASE}s", max_lag = "10m" }}
"""
TILL = """
[workload.till]
image = "REGISTRY/web:1"
every = "*"
"""
CANARY = """
[rollout]
waves = ["role=canary", "100%"]
max_unavailable = "100%"
healthy_for = "20m"
progress_deadline = "30m"
"""


def write_manifest(lab: Lab, settings: str, name: str = "db", release: int = 1) -> str:
    text = f"""name = "shop"
[workload.{name}]
image = "REGISTRY/database:{release}"
ports = ["5432:5432"]
health = {{ tcp = ":5432", every = "2s", start_period = "2m" }}
failover = "strict"
lease = "{LEASE}s"
{settings}"""
    return lab.manifest("shop", text)


def deploy(lab: Lab, settings: str, name: str = "db") -> None:
    lab.edgectl("deploy", "--yes", "--timeout=3m", write_manifest(lab, settings, name))


def begin_rollout(lab: Lab, canary: str) -> None:
    """Give one device the release that migrates the data, with a bake time longer than the test."""
    lab.edgectl("node", "label", canary, "role=canary")
    manifest = write_manifest(lab, REPLICATED + TILL + CANARY, release=2)
    lab.edgectl("deploy", "--yes", "--timeout=5s", manifest, code=TIMED_OUT)


@contextmanager
def checked_writers(lab: Lab) -> Iterator[WriterLog]:
    """Log the writers, and check the log when the block ends."""
    log = WriterLog(LoadedDatabase(lab, "shop", postgres_image.PORT))
    try:
        with log.recording():
            yield log
    finally:
        for command in ("ps", "volumes", "events"):
            print(lab.edgectl(command, code=None).stdout)
    assert len(log.last_writes) > 1
    assert not log.overlaps()
    assert not log.outdated_programs()


def wait_for_replicas(lab: Lab, expected: set[tuple[str, int]]) -> None:
    """Wait until all devices report, with only these workloads and revisions, all healthy."""

    def is_settled() -> bool:
        rows = lab.rows_or_none("ps", "shop")
        return (
            {(each["workload"], each["revision"]) for each in rows} == expected
            and all(each["healthy"] for each in rows)
            and {each["state"] for each in lab.rows_or_none("get", "nodes")} == {"ready"}
        )

    wait(is_settled, f"{expected} to be healthy", within=TIMEOUT, every=2)
