"""Garbage collection, damaged files and a follower's copy, with a real API and worker."""

import io
import os
from pathlib import Path

import pytest

from edge.api.blobs import FOLLOWER_LOGIN, FollowerReport
from edge.blobs import hub_client
from edge.blobs.image_index import sha256_digest
from edge.blobs.packs import PIECE_BYTES
from edge.errors import RequestError
from edge.util.units import DAY
from hub.api import blob_maintenance
from hub.blobs import inventory, retention
from hub.blobs.collector import GarbageCollector
from hub.blobs.replication import ImageReplicator
from hub.blobs.retention import ImageReference
from hub.blobs.scrub import ScrubSchedule
from hub.blobs.store import BlobStore
from hub.fleet.revisions import HISTORY_LIMIT
from tests.support import builders, health, offline_hub
from tests.support.blob_hub import blob_hub, deployment, download, layer, noise, push
from tests.support.builders import Device

N1 = Device("n1")


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    with blob_hub(tmp_path_factory.mktemp("hub"), N1) as running:
        yield running


def collect(hub, *periods, collector=None):
    collector = collector or hub.api.blobs.maintenance.collector
    hub.run(collector.collect(hub.writer.state, pytest.fail))
    for each in periods:
        collector.sweep(each)


def missing_images(hub):
    problems = health.detected(health.hub(), "image-missing", image_store=describe(hub))
    return [each.subject for each in problems]


def describe(hub, scope=""):
    return hub.run(hub.api.blobs.maintenance.describe(scope))


def follower_client(hub, key=None):
    return hub.client(
        hub_client.device_login(FOLLOWER_LOGIN, (key or hub.writer.identity.key).sign)
    )


def test_only_unused_files_go_and_only_after_a_day(hub):
    store, base, top = hub.writer.blobs, layer(b"base"), layer(b"unused")
    used, unused = push(hub.operator(), base), push(hub.operator(), base, top)
    assert not hub.submit(deployment("used", 1, used))
    leftovers = [store.upload_path(used, 1, ""), store.pack_path(sha256_digest(b"no record"))]
    for path in leftovers:
        path.write_bytes(b"x")
        os.utime(path, (0, 0))  # as if the clock had jumped
    collect(hub, DAY - 60)
    assert store.has_image(unused)
    assert all(map(Path.exists, leftovers))
    collect(hub, 60)
    assert store.has_image(used)
    gone = (*leftovers, store.index_path(unused), store.pack_path(sha256_digest(top)))
    assert not any(map(Path.exists, gone))


def test_what_a_query_reported_stays_for_another_day(hub):
    single = layer(b"single")
    image_id = push(hub.operator(), layer(b"queried"))
    hub.operator().upload_blob(sha256_digest(single), io.BytesIO(single))
    collect(hub, DAY - 60)
    hub.operator().query([image_id], [sha256_digest(single)])
    collect(hub, DAY - 60)
    assert hub.writer.blobs.has_image(image_id)
    assert hub.writer.blobs.find_blob(sha256_digest(single))


def test_an_old_revision_stays_while_a_device_reports_it(hub):
    old, new = (push(hub.operator(), layer(each)) for each in (b"old", b"new"))
    assert not hub.submit(deployment("web", 1, old))
    collect(hub)
    offline_hub.report(hub.writer, N1, replicas=(builders.status("web/web.1"),))
    for revision in range(2, HISTORY_LIMIT + 2):
        assert not hub.submit(deployment("web", revision, new))
    collect(hub, DAY, collector=GarbageCollector(hub.writer.blobs))  # as after a restart
    assert hub.writer.blobs.has_image(old)
    offline_hub.report(hub.writer, N1, 2)
    assert not hub.submit(deployment("web", HISTORY_LIMIT + 2, new))  # prunes the history
    collect(hub, DAY)
    assert not hub.writer.blobs.has_image(old)
    assert not hub.submit(builders.tombstone("web", HISTORY_LIMIT + 3))
    collect(hub, DAY)
    assert not hub.writer.blobs.has_image(new)


def test_revisions_that_a_restored_database_lacks_are_kept(hub):
    image_id = push(hub.operator(), layer(b"restored"))
    assert not hub.submit(deployment("restored", 1, image_id))
    lost = frozenset(ImageReference(e, 2, image_id, "", "", "") for e in ("restored", "unknown"))
    assert lost <= retention.needed_references(hub.writer.state, lost)


@pytest.mark.parametrize("damage", ["flip", "truncate", "index"])
def test_a_damaged_file_counts_as_missing_until_it_is_pushed_again(hub, damage):
    store, blob = hub.writer.blobs, layer(noise(damage, 50_000))
    image_id = push(hub.operator(), blob)
    assert not hub.submit(deployment(damage, 1, image_id))
    assert hub.operator().query([image_id], verify=True).images
    path = store.index_path(image_id) if damage == "index" else store.pack_path(sha256_digest(blob))
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content[:100] if damage == "truncate" else content)
    assert not hub.operator().query([image_id], verify=True).images
    assert missing_images(hub) == [image_id[7:19]]
    collect(hub, DAY)
    assert bool(store.find_blob(sha256_digest(blob))) == (damage == "index")
    push(hub.operator(), blob)
    download(hub.device(N1), image_id, blob)
    assert not missing_images(hub)


def test_every_file_is_verified_in_turn_and_a_downloaded_one_sooner(hub):
    image_id, store = push(hub.operator(), layer(b"scrub")), hub.writer.blobs
    digests, schedule = (
        store.list_digests("images") + store.list_digests("layers"),
        ScrubSchedule(store),
    )
    assert [schedule.take_due(0.0) for _ in digests] == [[each] for each in digests]
    assert not schedule.take_due(DAY)
    schedule.downloaded.add(image_id)
    assert schedule.take_due(DAY) == [image_id]
    assert schedule.take_due(8 * DAY)


def test_a_scope_lists_only_its_own_images(hub):
    red = push(hub.operator("red"), layer(b"red"))
    assert [each.image_id for each in describe(hub, "red").images] == [red]
    assert not hub.ask("GET", "/v1/images", authorization=hub.bearer("blue")).json["images"]


def test_a_follower_copies_images_with_their_scopes(hub, tmp_path, monkeypatch):
    monkeypatch.setattr(blob_maintenance, "FOLLOWER_WAIT", 0.0)
    layers = (layer(noise("large", PIECE_BYTES)), b"")
    image_id, store = push(hub.operator("red"), *layers), BlobStore(str(tmp_path / "blobs"))
    replicator = ImageReplicator(store, "b:1", pytest.fail)
    replicator.copy_images(follower_client(hub))
    assert inventory.complete_images(store) == inventory.complete_images(hub.writer.blobs)
    assert not store.has_image(image_id, "blue")
    push(hub.operator("blue"), *layers)
    replicator.copy_images(follower_client(hub))
    assert store.has_image(image_id, "blue")


def test_only_the_key_of_the_hub_logs_in_as_a_follower(hub):
    for client in (hub.operator(), hub.device(N1), follower_client(hub, N1.sign)):
        with pytest.raises(RequestError) as refused:
            client.report_follower(FollowerReport(address="b:1", images={}))
        assert refused.value.status in {401, 403}
