"""Fifty drains of a real PostgreSQL under load lose no committed row."""

import os
from collections.abc import Iterator
from itertools import pairwise

import pytest

from tests.support import postgres_image
from tests.support.labs import Lab
from tests.support.loaded_database import NAMED_VOLUME, LoadedDatabase

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
DRAINS_PER_CASE = int(os.environ.get("TUTTI_DRAINS", "50")) // 5
REPLICATE = 'replicate = { every = "10s" }\n'
CASES = {
    "anonymous": 'failover = "none"\n',
    "named": NAMED_VOLUME,
    "replicated-none": NAMED_VOLUME + REPLICATE + 'failover = "none"\n',
    "replicated": NAMED_VOLUME + REPLICATE + 'failover = "available"\n',
    "replicated-strict": NAMED_VOLUME + REPLICATE + 'failover = "strict"\n',
}


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=3) as lab:
        postgres_image.push(lab)
        lab.edgectl("node", "approve", "n1", "n2", "n3")
        yield lab


@pytest.mark.parametrize("case", CASES)
def test_drains_under_load_lose_no_committed_row(lab: Lab, case: str) -> None:
    database = LoadedDatabase(lab, case, 5440 + list(CASES).index(case)).create(CASES[case])
    with database.under_load():
        for _ in range(DRAINS_PER_CASE):
            node = database.node()
            lab.edgectl("node", "drain", node, "--wait")
            database.wait_for_commit()
            assert database.node() != node
            assert not database.missing_rows()
            lab.edgectl("node", "uncordon", node)
    times = sorted(database.committed.values())
    gaps = sorted((b - a for a, b in pairwise(times)), reverse=True)
    print(f"{len(times)} rows; longest gaps: {[round(e, 1) for e in gaps[:DRAINS_PER_CASE]]} s")
    assert {state for _, state in database.volumes()} <= {"in-use", "copy"}
    lab.edgectl("delete", case)
