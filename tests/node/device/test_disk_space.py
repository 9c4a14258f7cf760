"""Whether there is room before anything is fetched."""

from msgspec.structs import replace

from edge.model import MIB, Resources
from node.device import disk_space
from node.device.disk_space import FreeSpace
from tests.support.replicas import a_workload

WIDE = FreeSpace(disk_free=2048 * MIB, memory_total=1024 * MIB, memory_available=512 * MIB)


def test_enough_room_is_no_problem():
    """The usual case says nothing."""
    assert disk_space.pull_blocker(WIDE, a_workload()) == ""


def test_a_reserve_of_disk_is_always_left():
    """Podman's database and our state need to be written."""
    tight = replace(WIDE, disk_free=disk_space.DISK_RESERVE + 1)
    assert "of disk" in disk_space.pull_blocker(tight, a_workload())


def test_a_disk_is_full_when_no_image_is_fetched_any_more():
    """However large it is; a device that does not know its disk says nothing."""
    least = disk_space.DISK_RESERVE
    assert "63 MiB free" in disk_space.disk_full_warning(least - MIB, 2 * least)
    assert not disk_space.disk_full_warning(least, 2 * least)
    assert not disk_space.disk_full_warning(0, 0)


def test_a_known_size_leaves_the_reserve_untouched():
    """With all three figures."""
    room = replace(WIDE, disk_free=disk_space.DISK_RESERVE + 300 * MIB)
    assert disk_space.pull_blocker(room, a_workload(), 300 * MIB) == ""
    said = disk_space.pull_blocker(room, a_workload(), 301 * MIB)
    assert "301 MiB" in said
    assert "364 MiB are free" in said
    assert "64 MiB are reserved" in said


def test_a_limit_may_exceed_what_is_free_now():
    """The old revision still runs and gives its memory back."""
    big = a_workload(resources=Resources(memory=900 * MIB))
    assert disk_space.pull_blocker(WIDE, big) == ""


def test_a_limit_beyond_the_device_is_refused():
    """With both figures and what to change."""
    huge = a_workload(resources=Resources(memory=2048 * MIB))
    assert "2048 MiB" in disk_space.pull_blocker(WIDE, huge)


def test_no_free_memory_delays_the_pull():
    """Unpacking would bring the out-of-memory killer to what runs."""
    full = replace(WIDE, memory_available=1 * MIB)
    assert "unpack" in disk_space.pull_blocker(full, a_workload())
