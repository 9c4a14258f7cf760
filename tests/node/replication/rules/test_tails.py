"""However many tails a device has, what it stores and sends about them is bounded."""

from edge.documents.voices import REPORTED_VOLUMES_MAX
from edge.model import VolumeStatus
from edge.model.replication import REPORTED_TAILS_MAX
from netmesh.wire import GOSSIP_BODY_MAX
from node.containers.set_aside import Tail
from node.containers.stored_volumes import StoredVolume
from node.desired.volume_inventory import volume_statuses
from node.replication.model import notices
from node.replication.model.lineage import Takeover
from node.replication.model.models import Unit
from node.replication.rules import tails
from node.replication.rules.tails import TailLog

FORK = StoredVolume("till", "data-diverged-999")


def tail(number: int, name: str = "", since: int = 0) -> StoredVolume:
    name = name or f"data-diverged-{number}"
    return StoredVolume("till", name, tail=Tail(f"id{number}", number, 10, since))


def test_tails_are_ordered_by_neither_name_nor_clock_and_keep_their_volumes_together():
    stored = [tail(2, "a-diverged-1", 5), tail(1, "a-diverged-2", 9), FORK, tail(1, "b-diverged-1")]
    volumes = [each.volumes for each in tails.find_tails(stored)]
    assert volumes == [("a-diverged-2", "b-diverged-1"), ("a-diverged-1",)]


def test_report_counts_all_volumes_of_a_tail_although_the_first_listing_had_one():
    stored = [tail(1, f"{each}-diverged-1") for each in "abcdef"]
    log = TailLog().with_tails(tails.find_tails(stored[:1])).with_tails(tails.find_tails(stored))
    (status,) = log.statuses(stored)
    assert (status.others[0], len(status.others), status.unnamed) == ("b-diverged-1", 3, 2)


def test_tails_hide_no_fork_and_no_live_volume_in_a_report():
    stored = [*map(tail, range(1, 900)), FORK, StoredVolume("till", "logs")]
    reported = [each.volume for each in volume_statuses(stored, (), {}, ())]
    assert reported[:3] == ["logs", FORK.volume, "data-diverged-899"]
    assert len(reported) < REPORTED_VOLUMES_MAX / 4


def test_tail_that_a_replica_has_used_is_reported_as_a_fork():
    used = VolumeStatus(deployment="till", volume="data-diverged-1", slot="till/db.1")
    reported = volume_statuses([tail(1), tail(2)], [used], {}, ())
    assert [each.divergence for each in reported] == ["", "tail"]


def test_log_keeps_a_tail_that_was_removed_for_space_and_never_repeats_an_old_one():
    stored = [*map(tail, range(1, 100))]
    log = TailLog().with_tails(tails.find_tails(stored))
    assert len(log.statuses(stored)) == REPORTED_TAILS_MAX
    log = log.with_removal("id99").with_tails(tails.find_tails(stored[:10]))
    assert [(each.id, each.is_removed) for each in log.statuses(stored[:10])] == [("id99", True)]
    assert (log.last_number, log.removed_numbers("till")) == (99, {99})


def test_gossip_keeps_the_newest_takeovers_that_fit():
    unit = Unit(id="till/db.1", slots=("till/db.1",), volumes=tuple(f"v{n}" for n in range(16)))
    takeovers = tuple(Takeover(2**31 + number, 2**40, 600, 2**31) for number in range(6))
    details = notices.NoticeDetails(notices.volume_hashes(unit), takeovers=takeovers)
    entries = notices.encode_entries(unit, notices.Notice("primary", keeps_points=True), details)
    assert max(map(len, entries.values())) <= GOSSIP_BODY_MAX
    (announced,) = notices.decode_gossip({"n1": entries})
    assert announced.details.takeovers[-1] == takeovers[-1]
