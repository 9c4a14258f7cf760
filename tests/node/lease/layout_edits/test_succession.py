"""What a voter does with the outlines of revisions. `test_search` checks the invariant."""

import pytest
from msgspec.structs import replace

from edge.model import Run
from edge.model.replication import MAX_COPIES
from edge.names import workload_of
from edge.placement.layout_edits.renames import outline_revision
from netmesh.wire import APP_MESSAGE_BYTES_MAX
from node.device.state_files import RunFolder, StateFolder
from node.failover.state_store import FailoverStore
from node.lease import protocol
from node.lease.copy_notes import CopyList, CopyNote, CurrentCopy
from node.lease.protocol import JobRunRecord, LeaseGranted, LeaseRequest, Voter
from tests.support import builders

LEASE = 8.0


def request(slot: str, *siblings: str, **settings) -> LeaseRequest:
    own = builders.workload(workload_of(slot), **settings)
    revision = builders.deployment(workloads=(own, *map(builders.workload, siblings)))
    return LeaseRequest(slot, 1, LEASE, 1, 1, outline=outline_revision(revision, own))


OLD = request("shop/db.1", "web")
NEW = request("shop/store.1", "web")


def grants(voter: Voter, message: LeaseRequest, now: float) -> bool:
    return isinstance(
        voter.receive(protocol.decode(protocol.encode(message)), "a", now), LeaseGranted
    )


@pytest.fixture
def voter() -> Voter:
    voter = Voter(me="v", version=1, voters=frozenset("v"))
    assert grants(voter, OLD, 0)
    return voter


@pytest.mark.parametrize("successor", [NEW, request("shop/db~a.2", every="site")])
def test_a_successor_waits_for_the_promise_even_if_the_hub_plans_both(voter, successor):
    voter.planned = frozenset({OLD.slot, successor.slot})
    assert not grants(voter, successor, LEASE - 1)
    assert grants(voter, successor, LEASE)
    assert not grants(voter, OLD, LEASE)


@pytest.mark.parametrize(
    "other",
    [
        request("shop/web.1"),
        request("shop/added.1", "db"),
        request("shop/store.2"),
        request("shop/job.1", run=Run()),
        request("other/store.1"),
    ],
)
def test_an_unrelated_replica_does_not_wait(voter, other):
    assert grants(voter, other, 1)


def test_a_lease_that_the_plan_omits_is_renewed_but_does_not_begin_again(voter):
    voter.planned = frozenset()
    assert grants(voter, OLD, 1)
    assert not grants(voter, OLD, 1 + LEASE)
    voter.is_plan_ahead = True
    assert grants(voter, OLD, 1 + LEASE)


def test_a_restart_of_the_daemon_keeps_the_outline(voter, tmp_path):
    FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path)).write_lease_votes(voter.promises)
    store = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path))
    assert store.read_lease_votes() == voter.promises


def test_a_request_for_the_largest_revision_fits_into_one_message():
    slot = f"{'d' * 63}/{'w' * 63}.99999"
    copies = CopyList(60.0, (CurrentCopy(2**32 - 1, (999, 999, 2**31)),) * MAX_COPIES)
    largest = replace(
        request(slot, *(f"w{number}" for number in range(63))),
        round=2**40,
        note=JobRunRecord(999, 2**20, "r" * 140),
        copy_note=CopyNote(999, 999, 9, copies),
    )
    assert len(protocol.encode(largest)) <= APP_MESSAGE_BYTES_MAX
