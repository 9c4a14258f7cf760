"""The state and the last backup of a site."""

import pytest

from edge.api.nodes import NodeRow, ReplicaRow
from edge.health.site_summaries import summarise_sites
from edge.model import conditions
from edge.trust import Ledger

LEDGER = Ledger(fleet="test", anchor="")


def replica(site, *backup):
    row = ReplicaRow(
        deployment="shop",
        workload="db",
        replica="db.1",
        revision=1,
        node="n1",
        site=site,
        state="running",
        healthy=True,
    )
    if not backup:
        return row
    code, since = backup
    return row.with_note("", conditions.create(conditions.BACKUP, code, since=str(since)))


@pytest.mark.parametrize(
    ("backups", "expected"),
    [
        ([()], None),
        ([(), ("stored", 200), ("stored", 100)], 100),
        ([("stored", 200), ("none", 300)], 0),
    ],
)
def test_one_recent_backup_does_not_hide_an_older_or_missing_one(backups, expected):
    rows = [replica("south", "stored", 5), *(replica("north", *each) for each in backups)]
    (north,) = summarise_sites(LEDGER, ["north"], (), rows)
    assert north.last_backup_at == expected


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        (["revoked"], "no devices"),
        (["pending"], "pending"),
        (["pending", "offline"], "offline"),
        (["closed", "closed"], "closed"),
        (["closed", "ready"], "online"),
    ],
)
def test_the_state_follows_the_approved_devices(states, expected):
    nodes = [
        NodeRow(
            name=f"n{n}",
            id="",
            site="north",
            labels={},
            state=e,
            reporting=e in {"ready", "pending"},
        )
        for n, e in enumerate(states)
    ]
    (north,) = summarise_sites(LEDGER, ["north"], nodes, ())
    assert north.state == expected
