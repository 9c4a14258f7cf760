"""Which deleted deployments a device lists."""

import pytest

from node.desired import deletions
from node.uplink.neighbours import sync_server
from tests.node.desired.ledgers import N1, device
from tests.support import builders as a

NAMES = [f"p{number}" for number in range(60)]
DELETED = [a.tombstone(name, issued_at=a.NOW - 100 + at) for at, name in enumerate(NAMES)]


def listed(ledger, *arguments):
    unlisted = deletions.unlisted_documents(ledger, *arguments)
    return [name for name in NAMES if f"deployment/{name}" not in unlisted]


def test_hub_and_neighbours_get_only_the_newest():
    ledger = device(*reversed(DELETED))
    assert listed(ledger) == NAMES[-16:]
    synced = dict(sync_server.documents_to_sync(ledger, set()))
    assert [name for name in NAMES if f"deployment/{name}" in synced] == NAMES[-16:]


@pytest.mark.parametrize(
    "document",
    [
        a.assignment(N1, replicas=(a.place("p0/web.1"),)),
        a.plan(N1, slots=(a.plan_slot("p0/web.1", N1),)),
        a.secret("p0/key", N1),
        a.deployment("p0", 3),
    ],
)
def test_name_that_is_in_use_stays_listed(document):
    assert "p0" in listed(device(*DELETED, document))


def test_deletion_of_a_running_replica_stays_listed():
    assert "p0" in listed(device(*DELETED), ["p0"])


def test_restored_hub_is_led_to_every_lost_deletion(monkeypatch):
    monkeypatch.setattr(deletions, "RECOVERY_PAGE_LENGTH", 20)
    ledger = device(*DELETED)
    page = deletions.RecoveryPage()
    lost = set(NAMES[3:])
    while asked := lost.intersection(listed(ledger, (), page.current(0))):
        page.record_request([f"deployment/{name}" for name in asked], ledger, 0)
        lost -= asked
    assert not lost
    assert listed(ledger, (), page.current(600)) == NAMES[-16:]
