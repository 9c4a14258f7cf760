"""A `strict` PostgreSQL through edits and faults at the same time, as outside clients see it."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support import labs, postgres_image, writer_log
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import events
from tests.support.strict_shop import (
    LEASE,
    NODES,
    REPLICATED,
    TILL,
    begin_rollout,
    checked_writers,
    deploy,
    wait_for_replicas,
    write_manifest,
)
from tests.support.writer_log import TIMEOUT, WriterLog

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

MOVE_FAILED = 6
CACHE = f'volumes = ["data:{postgres_image.DATA}:cache"]\n'


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Lab]:
    with labs.lab(tmp_path, "--nodes", "3") as lab:
        lab.edgectl("node", "approve", *NODES)
        writer_log.push_releases(lab)
        yield lab


@pytest.mark.parametrize("has_data", [False, True], ids=["without_uplink", "isolated_with_data"])
def test_rename_during_a_split_has_one_writer(site: Lab, has_data: bool) -> None:
    settings = REPLICATED if has_data else CACHE
    deploy(site, settings)
    with checked_writers(site) as log:
        owner = log.wait_for_write().node
        if has_data:
            log.database.standby()
            site.lab("partition", owner, ",".join({"hub", "broker", *NODES} - {owner}))
        else:
            site.lab("partition", owner, "hub,broker")
            wait(lambda: any(e["kind"] == "silent" for e in events(site)), "a lost link", every=2)
        renamed = write_manifest(site, settings, "store")
        site.edgectl("deploy", "--yes", "--timeout=3m", "--now", renamed)
        log.wait_for_write(besides=owner if has_data else "")
        time.sleep(LEASE)
        site.lab("heal")
        wait_for_replicas(site, {("store", 2)})
        time.sleep(LEASE)
        log.wait_for_write()


def test_canary_that_loses_its_device_after_a_migration_keeps_its_revision(site: Lab) -> None:
    deploy(site, REPLICATED + TILL)
    with checked_writers(site) as log:
        canary = log.wait_for_write().node
        begin_rollout(site, canary)
        log.wait_for_write(release=2)
        log.database.standby()
        site.cut_hub_and_broker()
        site.lab("kill", canary)
        successor = log.wait_for_write(besides=canary)
        assert (successor.program_release, successor.data_release) == (2, 2)
        site.lab("heal")
        site.lab("boot", canary)
        wait_for_replicas(site, {("db", 2), ("till", 1), ("till", 2)})
        assert log.wait_for_write() == successor


def test_drain_loses_nothing_although_each_daemon_restarts(site: Lab) -> None:
    """Restarts during the last sync can cancel the move, which the command must report."""
    deploy(site, REPLICATED)
    with checked_writers(site) as log, ThreadPoolExecutor() as pool:
        for first in range(3):
            source = log.wait_for_write().node
            target = log.database.standby()
            command = ("node", "drain", source, "--wait", "--timeout=4m")
            drain = pool.submit(site.edgectl, *command, code=None)
            wait_for_shutdown(log, source)
            assert not drain.done()
            machines = [source, target, "hub", *(set(NODES) - {source, target})]
            for machine in machines[first:] + machines[:first]:
                site.lab("restart", machine)
            code = drain.result().returncode
            has_moved = log.wait_for_write().node != source
            assert code == (0 if has_moved else MOVE_FAILED)
            assert bool(site.containers(source, "shop")) != has_moved
            assert not log.database.missing_rows()
            site.edgectl("node", "uncordon", source)
    assert len({each.node for each in log.last_writes}) > 1


def wait_for_shutdown(log: WriterLog, node: str) -> None:
    def is_refused() -> bool:
        if connected := log.database.connect((node,)):
            connected[1].close()
        return connected is None

    wait(is_refused, f"the database on {node} to stop", within=TIMEOUT)
