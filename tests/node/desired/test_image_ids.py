"""What a device found out of images that were signed by their manifests alone."""

import msgspec

from edge.placement import platforms
from node.desired.image_ids import FILE, IDS_MAX, ImageIdCache
from node.device import checksum
from tests.support.replicas import a_replica, a_workload, image, image_id

MANIFEST = image().platforms[0].manifest
LATER = msgspec.structs.replace(
    image(), platforms=(platforms.unresolved_platform("amd64", MANIFEST),)
)


def test_what_was_found_out_outlives_a_restart(tmp_path):
    """A device without its hub goes on by it."""
    ImageIdCache(tmp_path).add(MANIFEST, image_id())
    known = ImageIdCache(tmp_path)
    replica = a_replica(workload=a_workload(image=LATER))
    assert known.apply_to([replica]) == (a_replica(),)
    assert (known.resolve(MANIFEST), known.resolve(image_id())) == (image_id(), image_id())


def test_a_damaged_file_is_as_good_as_none(tmp_path):
    """The registry is asked again."""
    ImageIdCache(tmp_path).add(MANIFEST, image_id())
    (path,) = tmp_path.iterdir()
    path.write_bytes(path.read_bytes().replace(b"a", b"b"))
    assert ImageIdCache(tmp_path).resolve(MANIFEST) == MANIFEST


def test_the_newest_stay(tmp_path):
    """A device never has more images."""
    full = {f"sha256:{number:064x}": image_id() for number in range(IDS_MAX)}
    checksum.write(tmp_path / FILE, msgspec.json.encode(full))
    ImageIdCache(tmp_path).add(f"sha256:{IDS_MAX:064x}", image_id())
    known = ImageIdCache(tmp_path)
    assert known.resolve(f"sha256:{0:064x}") != image_id()
    assert {known.resolve(f"sha256:{n:064x}") for n in (1, IDS_MAX)} == {image_id()}
