"""Downtime notices, and which replicas wait for their device."""

from types import SimpleNamespace

import msgspec
import pytest

from edge.model import Volume
from edge.placement import Ask
from netmesh import wire
from netmesh.view import MeshView, Peer
from node.desired.site_config import MovableReplica
from node.failover import claims, downtime, handover
from node.failover.claims import OwnershipClaim
from node.failover.downtime import DowntimeNotice, DowntimeTracker, GossipBody
from node.failover.models import DOWNTIME_GOSSIP_KEY, FailoverInput, replica_hash
from tests.support import builders

DATA = (Volume(source="data", target="/data"),)


def view(body: bytes) -> MeshView:
    peer = Peer(device="n2", name="n2", state="alive", since=0.0)
    return MeshView(at=0.0, peers={"n2": peer}, gossip={"n2": {DOWNTIME_GOSSIP_KEY: body}})


def replica(*beside, **changes) -> MovableReplica:
    asks = tuple(Ask(deployment="a", workload=each) for each in beside)
    workload = builders.workload("app", **changes)
    return MovableReplica(
        slot="a/app.1", deployment="a", version=1, workload=workload, co_located=asks
    )


def test_data_is_a_writable_mount_or_an_image_volume_of_the_replica_or_its_group():
    assert handover.has_data(replica(volumes=DATA))
    assert handover.has_data(replica(builders.workload("db", volumes=DATA)))
    assert handover.has_data(replica(), (replica_hash("a/app.1"),))
    assert not handover.has_data(
        replica(volumes=(Volume(source="/etc", target="/e", read_only=True),))
    )


def test_an_expired_notice_does_not_start_again_while_it_is_still_gossiped():
    tracker, gossip = (
        DowntimeTracker(me="n1"),
        view(msgspec.msgpack.encode(GossipBody(DowntimeNotice(7, 60)))),
    )
    active = []
    for now in (10, 69, 70, 71):
        tracker.update(gossip, now, are_replicas_healthy=True)
        active.append("n2" in tracker.active)
    assert active == [True, True, False, False]


def test_a_replica_without_data_waits_only_during_the_grace_period():
    tracker = DowntimeTracker(me="n1")
    gossip = view(msgspec.msgpack.encode(GossipBody(DowntimeNotice(7, 300, grace=45))))
    inputs = FailoverInput(view=gossip, movable={"a/app.1": replica()}, nodes={})
    ownership = SimpleNamespace(owner_device_id=lambda _: "n2")
    held = []
    for now in (10, 54, 55):
        tracker.update(gossip, now, are_replicas_healthy=True)
        held.append(tracker.apply(inputs, ownership, now).held)
    assert held == [{"a/app.1"}, {"a/app.1"}, set()]


@pytest.mark.parametrize("notice", [(1, float("inf")), (1, float("nan")), (1, -1), "x", (1,)])
def test_ignores_a_malformed_or_endless_notice(notice):
    tracker = DowntimeTracker(me="n1")
    tracker.update(view(msgspec.msgpack.encode((notice, ()))), 0, are_replicas_healthy=True)
    assert not tracker.active


def test_the_largest_notice_fits_a_gossip_entry():
    largest = 2**32 - 1
    notice = DowntimeNotice(
        largest, 0.1, (largest,) * downtime.MAX_IMAGE_VOLUMES, downtime.MAX_GRACE
    )
    body = GossipBody(notice, (largest,) * downtime.MAX_ACKS)
    assert len(msgspec.msgpack.encode(body)) <= wire.GOSSIP_BODY_MAX


def test_an_offer_only_appends_to_the_claim_that_older_releases_read():
    claim = OwnershipClaim(slot="a/app.1", device="n2", term=2, version=3, ended=4)
    offer = msgspec.structs.replace(claim, is_offered=True)
    assert claims.decode("n2", "a/app.1", claims.encode(offer)) == offer
    old, new = (msgspec.msgpack.decode(claims.encode(each)) for each in (claim, offer))
    assert new[:-1] == old
