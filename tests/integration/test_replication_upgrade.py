"""Replicated databases on devices that change between the real 0.3.0 daemon and the current one."""

from pathlib import Path

import pytest

from edge.lab.layout import HUB_MACHINE_NAME
from node.replication.engine.points.catalogue import BASE_CHANGED
from node.replication.model.problem_codes import NO_POINT
from tests.support import mixed_releases, mixed_replication
from tests.support.labs import wait
from tests.support.mixed_releases import Mixed
from tests.support.mixed_replication import received_bytes, upgrade
from tests.support.release_commits import RELEASE_0_3
from tests.support.replicated_databases import (
    NODES,
    TIMEOUT,
    Database,
    deployed,
    events,
    write_and_sync,
)
from tests.support.replication import change_times

mixed = mixed_replication.mixed
release = mixed_releases.release
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.parametrize("release", [RELEASE_0_3], indirect=True),
]
HOUR = 3600
IN_SYNC = (("n1", "in-use"), ("n2", "copy"))
TEMPLATE = "base/4"
"""The folder of template0, which PostgreSQL never changes. It is a fifth of the volume."""


def template_files(*databases: Database) -> dict[Path, tuple[int, int]]:
    """Return the inodes and change times of the standby's files that no sync has to write."""
    folders = (copy / TEMPLATE for each in databases for copy in each.copies("n2"))
    return {path: stamp for each in folders for path, stamp in change_times(each).items()}


@pytest.mark.parametrize("order", [NODES, NODES[::-1]], ids=["primary_first", "standby_first"])
def test_upgrade_reuses_copies_and_repairs_two_histories(mixed: Mixed, order) -> None:
    lab = mixed.lab
    plain = Database(lab, "plain", 5432)
    renamed = Database(lab, "renamed", 5433)
    with deployed(lab, plain, renamed):
        mixed.before("deploy", "--yes", renamed.manifest("store"))
        write_and_sync("n2", renamed)
        wait(lambda: len(renamed.copies("n2")) == 2, "the second history")
        files = template_files(plain, renamed)
        received = received_bytes(lab, "n2")
        containers = lab.run("n1", "podman ps -q")

        upgrade(mixed, HUB_MACHINE_NAME)
        for node in order:
            upgrade(mixed, node)
            write_and_sync("n2", plain, renamed)
        wait(lambda: len(renamed.copies("n2")) == 1, "a single copy", within=TIMEOUT)
        assert template_files(plain, renamed).items() <= files.items()
        template_bytes = sum(each.stat().st_size for each in template_files(plain))
        assert received_bytes(lab, "n2") - received < template_bytes
        assert lab.run("n1", "podman ps -q") == containers
        for database in (plain, renamed):
            database.wait_for_versions(*IN_SYNC)

        lab.lab("kill", "n1")
        assert not plain.missing_rows("n2")
        assert not renamed.missing_rows("n2")
        renamed.write()
        lab.edgectl("rollout", "undo", "renamed", "--yes")
        assert not renamed.missing_rows("n2")
        lab.lab("boot", "n1")
        write_and_sync("n1", plain, renamed)
        assert len(renamed.copies("n1")) == 1
        assert not renamed.missing_rows()


def test_mixed_pair_fails_over_in_both_directions(mixed: Mixed) -> None:
    lab = mixed.lab
    database = Database(lab, "till", 5432)
    upgrade(mixed, HUB_MACHINE_NAME, "n1")
    with deployed(lab, database):
        lab.lab("kill", "n1")
        assert not database.missing_rows("n2")
        database.write()
        lab.lab("boot", "n1")
        write_and_sync("n1", database)
        assert not database.missing_rows("n2")

        lab.lab("kill", "n2")
        assert not database.missing_rows("n1")
        database.write()
        mixed.before("lab", "boot", "n2", "--name", lab.name)
        write_and_sync("n2", database)
        assert not database.missing_rows("n1")


def test_renames_in_a_mixed_pair_lose_nothing(mixed: Mixed) -> None:
    """The undo follows the upgrade, because 0.3.0 would start from its copy with the old name."""
    lab = mixed.lab
    undone = Database(lab, "undone", 5432)
    renamed = Database(lab, "renamed", 5433)
    upgrade(mixed, HUB_MACHINE_NAME, "n1")
    with deployed(lab, undone, renamed):
        lab.edgectl("deploy", "--yes", undone.manifest("store"))
        lab.edgectl("deploy", "--yes", renamed.manifest("cache"))
        write_and_sync("n2", undone, renamed)
        lab.lab("kill", "n1")
        assert not undone.missing_rows("n2")
        assert not renamed.missing_rows("n2")
        lab.lab("boot", "n1")
        write_and_sync("n1", undone, renamed)

        lab.edgectl("deploy", "--yes", renamed.manifest("store"))
        write_and_sync("n1", renamed)
        upgrade(mixed, "n2")
        lab.edgectl("rollout", "undo", "undone", "--yes")
        assert not undone.missing_rows("n2")
        write_and_sync("n1", undone, renamed)
        lab.lab("kill", "n2")
        assert not undone.missing_rows("n1")
        assert not renamed.missing_rows("n1")


def test_old_standby_gets_data_after_a_boot_once_it_is_healthy_or_drained(mixed: Mixed) -> None:
    lab = mixed.lab
    check = 'command = ["sh", "-c", "test ! -e $PGDATA/unhealthy"]'
    healed = Database(lab, "healed", 5432, failover_after=HOUR, health_check=check)
    drained = Database(lab, "drained", 5433, failover_after=HOUR, health_check=check)
    upgrade(mixed, HUB_MACHINE_NAME, "n1")
    with deployed(lab, healed, drained):
        lab.lab("kill", "n1")
        for database in (healed, drained):
            (database.original("n1") / "unhealthy").touch()
        lab.lab("boot", "n1")
        for database in (healed, drained):
            database.write()
            database.wait_for_ps(NO_POINT)
            assert not database.has_copied("n2", "unhealthy")

        (healed.original("n1") / "unhealthy").unlink()
        write_and_sync("n2", healed)
        assert not drained.has_copied("n2", "unhealthy")
        lab.edgectl("node", "drain", "n1")
        assert not drained.missing_rows("n2")
        assert not healed.missing_rows("n2")


def test_rollback_and_second_upgrade_keep_all_rows_and_drop_a_stale_point(mixed: Mixed) -> None:
    lab = mixed.lab
    database = Database(lab, "till", 5432)

    def is_reported() -> bool:
        return any(BASE_CHANGED in each["text"] for each in events(lab))

    with deployed(lab, database):
        files = template_files(database)
        upgrade(mixed, HUB_MACHINE_NAME, *NODES)
        lab.edgectl("deploy", "--yes", database.manifest(release=2))
        write_and_sync("n2", database)
        (point,) = database.points()
        assert (point["before"], point["dropped"]) == ("update", "")

        for node in NODES:
            mixed.downgrade(node)
        write_and_sync("n2", database)
        upgrade(mixed, *NODES)
        write_and_sync("n2", database)
        wait(is_reported, "an event about the point", within=TIMEOUT, every=1)
        assert [(e["id"], e["dropped"]) for e in database.points()] == [(point["id"], BASE_CHANGED)]
        promotion = ("volumes", "promote", "till/data", "--from", point["id"], "--yes")
        assert lab.edgectl(*promotion, code=None).returncode
        database.wait_for_versions(*IN_SYNC)
        assert template_files(database) == files
        assert not database.missing_rows("n1")
        lab.lab("kill", "n1")
        assert not database.missing_rows("n2")
