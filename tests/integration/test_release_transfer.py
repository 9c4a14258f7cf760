"""Devices download releases from a real hub and from each other."""

import asyncio
import os
import subprocess

import pytest

from edge.blobs.packs import PIECE_BYTES
from edge.errors import RequestError, TemporaryError
from edge.upgrades.releases import release_id
from hub.blobs import retention
from node.upgrade import local_blobs
from node.upgrade.messages import Record
from tests.support import builders
from tests.support.blob_hub import blob_hub, deployment, download, layer, noise, push
from tests.support.builders import Device
from tests.support.labs import wait
from tests.support.release_site import build, open_site, report_running, sign_upgrade, upload

pytestmark = pytest.mark.long
DEVICES = tuple(map(Device, ("n1", "n2", "n3")))
SIZE, SMALL = 4 * PIECE_BYTES, 60_000
ROOT, KERNEL, INITRD = noise("root", SIZE), noise("kernel", 300_000), noise("initrd", 200_000)
OLD = build(root=ROOT, kernel=KERNEL, initrd=INITRD)
NEW = build(
    root=ROOT[SIZE // 2 :] + b"new" + ROOT[: SIZE // 2], kernel=KERNEL, initrd=b"new" + INITRD
)
OLD_PACKAGE, NEW_PACKAGE = (build(data=layer(noise("data", SIZE) + e)) for e in (b"old", b"new"))


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    with blob_hub(tmp_path_factory.mktemp("hub"), *DEVICES) as running:
        upload(running, OLD, NEW, OLD_PACKAGE, NEW_PACKAGE)
        yield running


@pytest.fixture
async def site(hub, tmp_path):
    async with open_site(hub, tmp_path / "site", *DEVICES) as opened:
        sign_upgrade(hub, NEW.release)
        yield opened


def flip_byte(path, offset=100):
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


def stored_files(device):
    return {each.name for each in device.exchange.blob_file("any").parent.iterdir()}


@pytest.mark.parametrize(
    ("old", "new"), [(OLD, NEW), (OLD_PACKAGE, NEW_PACKAGE)], ids=["image", "package"]
)
async def test_a_site_downloads_one_delta(site, old, new):
    for device in site.devices:
        device.install(old)
    sign_upgrade(site.hub, new.release)
    await asyncio.gather(*(each.download(new) for each in site.devices))
    assert site.uplink.used < SMALL
    assert not any(each.events for each in site.devices)


async def test_a_site_downloads_a_whole_release_once(site):
    await asyncio.gather(*(each.download(NEW) for each in site.devices))
    assert SIZE < site.uplink.used < 1.2 * SIZE


async def test_a_later_wave_copies_from_the_slot_of_an_upgraded_device(site):
    first, second, _ = site.devices
    await first.download(NEW)
    first.install(NEW, "b")
    first.exchange.write_record(Record(system="shop", running=NEW.release, phase="committed"))
    local_blobs.remove_unused(first.exchange, site.hub.writer.state.ledger.upgrade)
    assert not stored_files(first)
    site.uplink.used = 0
    await second.download(NEW)
    assert not site.uplink.used


async def test_a_release_in_the_other_slot_is_not_downloaded(site):
    device = site.devices[0]
    device.install(NEW, "b")
    device.install(OLD, "a")
    await device.download(NEW)
    assert not site.uplink.used


async def test_a_root_is_read_from_a_block_device(site):
    device = site.devices[0]
    device.install(OLD)
    partition = device.partitions / "tutti-root-a"
    backing = partition.rename(partition.with_name("backing"))
    os.truncate(backing, 2 * SIZE)
    attach = ("losetup", "--find", "--show", "--read-only", backing)
    loop = (await asyncio.to_thread(subprocess.check_output, attach, text=True)).strip()
    try:
        partition.symlink_to(loop)
        await device.download(NEW)
    finally:
        await asyncio.to_thread(subprocess.check_call, ("losetup", "--detach", loop))
    assert site.uplink.used < SMALL


async def test_a_damaged_base_is_replaced_by_the_whole_blob(site):
    device = site.devices[0]
    device.install(OLD)
    flip_byte(device.partitions / "tutti-root-a")
    flip_byte(site.boot / "a" / "kernel")
    await device.download(NEW)
    assert set(device.events) == {"damaged"}


async def test_damaged_data_from_a_neighbour_is_refused_and_a_damaged_file_replaced(site):
    first, second, _ = site.devices
    await first.download(NEW)
    flip_byte(first.exchange.blob_file(NEW.release.blobs[0].digest))
    await second.download(NEW)
    assert set(second.events) == {"refused"}
    site.uplink.used = 0
    await first.download(NEW)
    assert not site.uplink.used


async def test_damaged_data_from_the_hub_is_refused(site):
    built, device = build(data=noise("damaged", 5000)), site.devices[0]
    upload(site.hub, built)
    # Damage it first: after the signature, the hub may prepare an intact delta and serve that.
    flip_byte(site.hub.writer.blobs.pack_path(built.release.blobs[0].digest))
    sign_upgrade(site.hub, built.release)
    with pytest.raises(TemporaryError):
        await device.download(built)
    assert (device.events, stored_files(device)) == (["refused"], set())


@pytest.mark.parametrize("is_torn", [False, True])
async def test_a_killed_download_resumes(site, is_torn):
    device, uplink = site.devices[0], site.uplink
    uplink.stalls_at = 3.5 * PIECE_BYTES
    task = asyncio.create_task(device.download(NEW))
    pieces = device.exchange.blob_file(NEW.release.blobs[0].digest).with_suffix(".pieces")
    while not [each for each in pieces.glob("*piece2") if each.stat().st_size > PIECE_BYTES]:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    task.cancel()
    await asyncio.wait([task])
    if is_torn:
        flip_byte(next(pieces.glob("*piece1")), 5000)
    uplink.used, uplink.stalls_at = 0, float("inf")
    await device.download(NEW)
    assert is_torn or uplink.used < 1.5 * PIECE_BYTES
    assert len(stored_files(device)) == len(NEW.blobs)


async def test_a_full_disk_is_reported_before_any_download(site, monkeypatch):
    monkeypatch.setattr("node.upgrade.download.DISK_RESERVE", 1 << 50)
    with pytest.raises(TemporaryError, match="disk space"):
        await site.devices[0].download(NEW)
    assert not site.uplink.used


async def test_a_device_without_an_uplink_uses_a_neighbours_hub_proxy(site):
    device, gateway, _ = site.devices
    device.hub_port = gateway.port
    await device.downloader.check(NEW.release)
    await device.download(NEW)


async def test_the_check_fails_only_if_the_hub_cannot_be_used(site):
    device = site.devices[0]
    await device.downloader.check(NEW.release)
    assert site.uplink.used < 10_000
    await device.downloader.check(None)
    device.hub_port = site.devices[1].port + 1  # the proxy for the broker, of which there is none
    with pytest.raises(TemporaryError):
        await device.downloader.check(NEW.release)


def test_a_device_reads_only_the_newest_upgrade_and_its_fallback(hub):
    client = hub.device(DEVICES[0])
    report_running(hub, DEVICES[0], release_id(OLD_PACKAGE.release), "package")
    sign_upgrade(hub, NEW.release, OLD.release)
    for built in (NEW, OLD):
        client.fetch_index(release_id(built.release))
    for built in (NEW_PACKAGE, OLD_PACKAGE):
        with pytest.raises(RequestError):
            client.fetch_index(release_id(built.release))


def test_a_workloads_image_is_no_base_for_a_device_that_reports_it(hub):
    private = OLD_PACKAGE.blobs["data"]
    image_id = push(hub.operator(), private)
    assert not hub.submit(deployment("private", 1, image_id, sites=("away",)))
    report_running(hub, DEVICES[0], image_id, "package")
    sign_upgrade(hub, NEW_PACKAGE.release)
    wanted = release_id(NEW_PACKAGE.release), NEW_PACKAGE.blobs["data"]
    assert download(hub.device(DEVICES[0]), *wanted, private) > SIZE


def test_the_hub_prepares_deltas_and_keeps_only_needed_releases(tmp_path):
    built = [build(data=layer(noise("kept", 9000) + b"%d" % each)) for each in range(4)]
    unused, running, fallback, newest = (release_id(each.release) for each in built)
    with blob_hub(tmp_path, *DEVICES) as hub:
        upload(hub, *built)
        store, maintenance = hub.writer.blobs, hub.api.blobs.maintenance
        report_running(hub, DEVICES[0], running, "package")
        report_running(hub, DEVICES[1], builders.MANIFEST, "package")  # never uploaded
        sign_upgrade(hub, built[0].release)
        hub.run(maintenance.collector.collect(hub.writer.state, print))
        sign_upgrade(hub, built[3].release, built[2].release)
        wait(lambda: store.delta_paths(built[3].release.blobs[0].digest), "the delta")
        hub.run(maintenance.collector.collect(hub.writer.state, print))
        for _ in range(2):
            maintenance.collector.sweep(retention.UNUSED_LIFETIME)
        rows = hub.run(maintenance.describe()).images
        expected = {running: (True, False), fallback: (True, False), newest: (True, True)}
        assert {each.image_id: (each.stored, each.current) for each in rows} == expected
        assert not store.has_image(unused)
        assert not hub.run(maintenance.describe("red")).images
