"""A running database with `replicate` changes from `available` to the default mode."""

from collections.abc import Iterator

import pytest

from tests.support import postgres_image
from tests.support.labs import Lab
from tests.support.loaded_database import NAMED_VOLUME, LoadedDatabase

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
NODES = ("n1", "n2", "n3")
AVAILABLE = 'failover = "available"\n'
REPLICATED = NAMED_VOLUME + 'replicate = { every = "10s", failover_after = "15s" }\n'


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=3) as lab:
        postgres_image.push(lab)
        yield lab


def test_a_replicated_database_has_one_writer_in_a_split(lab: Lab) -> None:
    shop = LoadedDatabase(lab, "shop", 5432).create(REPLICATED + AVAILABLE)
    with shop.under_load():
        shop.deploy(REPLICATED + 'env = { TZ = "UTC" }\n')
        shop.wait_for_commit()
    assert not shop.missing_rows()

    shop.standby()
    primary = shop.node()
    others = tuple(each for each in NODES if each != primary)
    lab.lab("partition", primary, ",".join((*others, "hub", "broker")))
    try:
        successor = shop.node(*others)
        assert shop.connect((primary,)) is None
        assert not shop.missing_rows(successor)
    finally:
        lab.lab("heal")
    lab.edgectl("delete", "shop")
