"""The cache of image IDs for images signed only by manifest digest."""

import msgspec

from edge.placement import platforms
from node.desired.image_ids import IMAGE_IDS_FILE, MAX_CACHED_IDS, ImageIdCache
from node.device import checksum
from tests.support.replicas import a_replica, a_workload, image, image_id

MANIFEST = image().platforms[0].manifest
LATER = msgspec.structs.replace(
    image(), platforms=(platforms.platform_without_image_id("amd64", MANIFEST),)
)


def test_cache_survives_a_restart(tmp_path):
    ImageIdCache(tmp_path).add(MANIFEST, image_id())
    cache = ImageIdCache(tmp_path)
    replica = a_replica(workload=a_workload(image=LATER))
    assert cache.fill_in_image_ids([replica]) == (a_replica(),)
    assert (cache.resolve(MANIFEST), cache.resolve(image_id())) == (image_id(), image_id())


def test_damaged_file_counts_as_empty(tmp_path):
    ImageIdCache(tmp_path).add(MANIFEST, image_id())
    (path,) = tmp_path.iterdir()
    path.write_bytes(path.read_bytes().replace(b"a", b"b"))
    assert ImageIdCache(tmp_path).resolve(MANIFEST) == MANIFEST


def test_full_cache_drops_the_oldest_entry(tmp_path):
    full = {f"sha256:{number:064x}": image_id() for number in range(MAX_CACHED_IDS)}
    checksum.write(tmp_path / IMAGE_IDS_FILE.name, msgspec.json.encode(full))
    ImageIdCache(tmp_path).add(f"sha256:{MAX_CACHED_IDS:064x}", image_id())
    cache = ImageIdCache(tmp_path)
    assert cache.resolve(f"sha256:{0:064x}") != image_id()
    assert {cache.resolve(f"sha256:{n:064x}") for n in (1, MAX_CACHED_IDS)} == {image_id()}


def test_id_that_a_deploy_key_left_out_never_comes_from_the_hub(tmp_path):
    cache = ImageIdCache(tmp_path)
    cache.add(MANIFEST, image_id())
    workload = a_workload(image=msgspec.structs.replace(LATER, on_hub=True), deploy_keys=("ci",))
    (replica,) = cache.fill_in_image_ids([a_replica(workload=workload)])
    assert replica.workload.image == image()
