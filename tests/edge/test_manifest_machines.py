"""What a manifest may say of a virtual machine, and how it is shown again."""

import pytest

from edge import manifest, revision_diff
from edge.ctl.apply import export
from edge.documents import schemas
from edge.errors import ManifestError
from edge.manifest import virtual_machines
from edge.model import MIB, Workload
from tests.support import builders as a
from tests.support.drafts import version

HEAD = 'name = "till"\n[workload.till]\ndisk = "r.example/shop/os:4"\n'
TILL = HEAD + 'resources = { memory = "1GiB" }\n'


def read(text: str) -> Workload:
    """Return the one workload of a manifest, as it is signed."""
    found = manifest.parse(text)
    names = {each: manifest.reference(each) for each in manifest.images(found)}
    images = {text: a.image(reference=e.name, tag=e.tag) for text, e in names.items()}
    return manifest.resolve(found, images)[0]


def test_qemu_lies_beside_the_disk_unless_it_is_named():
    """Whoever may push the one may push the other."""
    assert read(TILL).image.reference == "r.example/shop/tutti-qemu"
    assert read(TILL + 'qemu = "q.example/q:1"').image.reference == "q.example/q"


def test_a_machine_has_room_for_qemu_and_time_to_shut_down():
    """And no older device is given it."""
    found = read(TILL)
    assert (found.reserved, found.stop_after) == ((1024 + 96) * MIB, 60)
    assert schemas.required_schema(found) == (9, "disk")
    probed = read(TILL + 'health = { http = "http://:80/" }').health
    assert probed
    assert probed.start_period == 300


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        *((f'{key} = "x"', advice) for key, advice in virtual_machines.UNSUPPORTED_KEYS.items()),
        ('volumes = ["data:/data"]', "data:20GiB"),
        ('volumes = ["/srv:1GiB"]', "data:20GiB"),
        ('volumes = ["data"]', "data:20GiB"),
        ('volumes = ["data:20"]', "a size such as"),
        ('volumes = ["a,b:1GiB"]', "name is"),
        (f'volumes = ["{"a" * 21}:1GiB"]', "at most 20"),
        ('volumes = ["a:1GiB", "a:2GiB"]', "rename"),
        (f"volumes = {[f'd{n}:1GiB' for n in range(17)]}", "at most 16"),
        ('network = "host"', "`ports`"),
        ('health = { tcp = ":22" }', "write http"),
        ('health = { command = ["true"] }', "write http"),
        ('secrets = { card = "$CARD" }', "/run/secrets/card"),
        ('qemu = "qemu"', "which registry"),
    ],
)
def test_what_a_guest_cannot_have_is_refused_at_its_line(line, advice):
    """With what to write instead."""
    with pytest.raises(ManifestError) as raised:
        read(TILL + line)
    assert raised.value.line == 5
    assert advice in raised.value.problem


def test_a_guest_needs_memory_and_qemu_a_guest():
    """Neither is guessed."""
    with pytest.raises(ManifestError, match="write resources"):
        read(HEAD)
    with pytest.raises(ManifestError, match="without `disk`"):
        read(HEAD.replace("disk", "qemu"))


@pytest.mark.parametrize(
    "more",
    [
        "",
        "stop_after = 10",
        'volumes = ["a:1.5GB"]',
        'health = { http = "http://:80/", start_period = 0 }',
    ],
)
def test_what_is_shown_is_signed_the_same(more):
    """Ten seconds too, which a container would not spell out."""
    found = read(TILL + more)
    assert read(export.export_manifest(version(1, found)).text) == found


def test_differences_have_the_words_of_the_manifest():
    """It has no `image`."""
    other = read(TILL.replace(":4", ":5") + 'qemu = "q.example/q:1"')
    assert [e.path for e in revision_diff.diff_fields(read(TILL), other)] == ["disk", "qemu"]


KEPT = TILL + 'volumes = ["data:1GiB"]\n'
OTHER = KEPT.partition("\n")[2].replace("workload.till", "workload.two")
TOGETHER, EVERY = "together = true\n", 'every = "*"\n'
BOUND = 'require = ["node=n1"]\n'


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (TOGETHER + KEPT + "replicas = 2", "disk data to 2 guests"),
        (KEPT + BOUND + "replicas = 2", "disk data to 2 guests"),
        (TOGETHER + KEPT + OTHER, "share disk data with till"),
        (KEPT + EVERY + OTHER + EVERY, "share disk data with till"),
        (KEPT + BOUND + OTHER + BOUND, "share disk data with till"),
        (KEPT + '[rollout]\norder = "start-first"', "that has disk data"),
    ],
)
def test_two_guests_of_a_device_never_have_one_disk(text, problem):
    """QEMU locks it, and the second one would end at each start."""
    with pytest.raises(ManifestError, match=problem):
        manifest.parse(text)


def test_on_several_devices_each_has_a_disk_of_that_name():
    """Until a person chooses one device for all."""
    manifest.parse(KEPT + OTHER)
    manifest.parse(TOGETHER + KEPT + OTHER.replace("data:", "more:"))
    text = KEPT + "replicas = 2"
    with pytest.raises(ManifestError, match="disk data to 2 guests"):
        manifest.bound(manifest.parse(text), "n1", text)
