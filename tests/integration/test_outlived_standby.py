"""Two devices that are switched off one after the other, and switched on in the same order."""

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import manual_node, postgres_image
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import (
    FAILOVER_AFTER,
    TIMEOUT,
    Database,
    deployed,
    end_boot_wait,
    write_and_sync,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def database(lab_pool) -> Iterator[Database]:
    with lab_pool.lease(__file__, nodes=2) as lab:
        postgres_image.push(lab)
        database = Database(lab, "clinic", 5432)
        with deployed(lab, database):
            yield database


def shut_down(lab: Lab, node: str) -> None:
    """Stop the daemon without a handover, and then cut the power."""
    daemon = manual_node.daemon(lab, node)
    os.kill(daemon, signal.SIGTERM)
    wait(lambda: not Path(f"/proc/{daemon}/fd/0").exists(), "the daemon's exit", every=0.02)
    lab.lab("kill", node)


def alerts(lab: Lab) -> str:
    return lab.edgectl("alerts", "-o", "json", code=None).stdout


def assert_stays_down(database: Database) -> None:
    end_boot_wait(database.lab, "n2")
    deadline = time.monotonic() + FAILOVER_AFTER + 20
    while time.monotonic() < deadline:
        assert database.connect(("n2",)) is None
        time.sleep(1)


def test_standby_that_lost_power_learns_from_the_hub_to_wait(database: Database) -> None:
    lab = database.lab
    lab.lab("kill", "n2")
    database.wait_for_ps("cannot copy its data to n2")
    database.write()
    lab.lab("kill", "n1")
    lab.lab("boot", "n2")
    assert_stays_down(database)
    wait(lambda: "volumes promote clinic/data@n2" in alerts(lab), "the alert", within=TIMEOUT)
    print(lab.edgectl("ps", code=None).stdout, lab.edgectl("alerts", code=None).stdout)
    lab.lab("boot", "n1")
    assert not database.missing_rows()


def test_standby_that_shut_down_waits_without_the_hub(database: Database) -> None:
    lab = database.lab
    write_and_sync("n2", database)
    lab.cut_hub_and_broker()
    shut_down(lab, "n2")
    database.write()
    lab.lab("kill", "n1")
    lab.lab("boot", "n2")
    assert_stays_down(database)
    lab.lab("boot", "n1")
    lab.lab("heal")
    assert not database.missing_rows()


def test_takeover_raises_an_alert_until_the_loss_is_accepted(database: Database) -> None:
    lab = database.lab
    write_and_sync("n2", database)
    lab.lab("kill", "n1")
    database.node("n2")
    command = "volumes accept-loss clinic/data@n2"
    wait(lambda: command in alerts(lab), "the alert", within=TIMEOUT, every=1)
    print(lab.edgectl("alerts", code=None).stdout)
    lab.edgectl(*command.split())
    wait(lambda: command not in alerts(lab), "the end of the alert", within=TIMEOUT, every=1)
