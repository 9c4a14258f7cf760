"""Diverged volumes on devices that change between the real 0.4.0 daemon and the current one."""

import pytest

from edge.lab.layout import HUB_MACHINE_NAME
from tests.support import mixed_releases, mixed_replication
from tests.support.mixed_releases import Mixed
from tests.support.mixed_replication import upgrade, wait_for_answer
from tests.support.release_commits import RELEASE_0_4
from tests.support.replicated_databases import NODES, Database, deployed, write_and_sync

mixed = mixed_replication.mixed
release = mixed_releases.release


pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.parametrize("release", [RELEASE_0_4], indirect=True),
]


def fail_over(mixed: Mixed, database: Database, source: str, *, boots_release: bool) -> None:
    """Cut the primary's power after a sync, and boot it once its neighbour serves all rows."""
    lab = mixed.lab
    (target,) = set(NODES) - {source}
    write_and_sync(target, database)
    lab.lab("kill", source)
    (database.original(source) / "last-write").touch()
    assert not database.missing_rows(target)
    if boots_release:
        mixed.before("lab", "boot", source, "--name", lab.name)
    else:
        lab.lab("boot", source)


def classes(mixed: Mixed, node: str) -> list[str]:
    wait_for_answer(mixed.lab, node)
    rows = sorted(mixed.lab.rows("volumes", "--on", node)["volumes"], key=lambda e: e["volume"])
    return [each["divergence"] for each in rows if each["state"] == "diverged"]


def test_upgrade_alone_restarts_replication(mixed: Mixed) -> None:
    database = Database(mixed.lab, "till", 5432)
    with deployed(mixed.lab, database):
        for source in ("n1", "n2", "n1"):
            fail_over(mixed, database, source, boots_release=True)
        database.wait_for_ps("too many diverged volumes")
        assert not database.copies("n1")

        upgrade(mixed, HUB_MACHINE_NAME, *NODES)
        fail_over(mixed, database, "n2", boots_release=False)
        write_and_sync("n2", database)
        assert classes(mixed, "n1") == ["fork", "fork"]
        assert classes(mixed, "n2") == ["fork", "tail"]


def test_mixed_pair_fails_over_in_both_directions_after_a_rollback(mixed: Mixed) -> None:
    """The hub stays on the release, and reads the reports of both."""
    database = Database(mixed.lab, "till", 5432)
    with deployed(mixed.lab, database):
        upgrade(mixed, *NODES)
        fail_over(mixed, database, "n1", boots_release=False)
        write_and_sync("n1", database)
        assert classes(mixed, "n1") == ["tail"]
        assert "data-diverged-1" in mixed.before("volumes")

        mixed.downgrade("n1")
        fail_over(mixed, database, "n2", boots_release=False)
        fail_over(mixed, database, "n1", boots_release=False)
        write_and_sync("n1", database)
        assert not database.missing_rows("n2")
        # The release has announced no takeover, and has not watched for forks.
        assert classes(mixed, "n2") == ["fork"]
        assert classes(mixed, "n1") == ["tail", "fork"]
