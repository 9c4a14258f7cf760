"""Which images may go: ours, needed by nothing, and after a while."""

from collections.abc import Mapping
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs
from msgspec.structs import replace

from edge.model import MIB
from node.device.disk_space import FreeSpace
from node.images import retention
from node.images.retention import (
    LOW_DISK_BYTES,
    LOW_DISK_TTL,
    ROLLBACK_IMAGE_TTL,
    UNUSED_TTL,
    RetainedImages,
    RetentionInput,
)
from tests.support import builders as a
from tests.support.replicas import a_replica, image, image_id

WIDE = FreeSpace(disk_free=LOW_DISK_BYTES, memory_total=1024 * MIB, memory_available=512 * MIB)
FULL = replace(WIDE, disk_free=LOW_DISK_BYTES - 1)
WEB = "web/web.1"
FIRST, SECOND, THIRD = (image_id(number) for number in (1, 2, 3))
NOTHING = RetainedImages()


def revision(version: int, **changes: Any) -> a.Deployment:
    """Revision n of a deployment, on image n."""
    workload = a.workload(image=image(version))
    return a.deployment(version=version, workloads=(workload,), **changes)


def held(*places: Any, newest: a.Deployment, **changes: Any) -> RetentionInput:
    """A device with these places, all revisions before the newest on its disk."""
    known = [*(revision(each) for each in range(1, newest.version)), newest]
    fields = {
        "places": places,
        "deployments": {newest.name: newest},
        "revisions": {(each.name, each.version): each for each in known},
        "proved": {},
    }
    return RetentionInput(**{**fields, **changes})


def needs(what: RetentionInput, *used: str) -> RetainedImages:
    """What must stay of it."""
    return retention.retained_images(what, "amd64", used)


def test_what_runs_may_have_to_or_is_a_container_stays() -> None:
    """Whoever made the container."""
    what = held(newest=revision(1), replicas=(a_replica(),))
    assert needs(what, SECOND).needed == {FIRST, SECOND}


def test_an_image_for_an_older_processor_is_needed_where_it_runs() -> None:
    """A 32-bit Arm of version 7 runs what was made for version 6."""
    made = image(1)
    older = structs.replace(made.platforms[0], architecture="arm/v6")
    made = structs.replace(made, platforms=(older,))
    newest = a.deployment(version=1, workloads=(a.workload(image=made),))
    what = held(a.place(WEB, 1), newest=newest)
    assert retention.retained_images(what, "arm/v7").needed == {older.image_id}


def test_newest_revision_of_what_is_here_stays_before_it_is_assigned() -> None:
    """It is fetched ahead; and of what is not here, nothing is needed."""
    newest = revision(2)
    assert needs(held(a.place(WEB, 1), newest=newest)).needed == {FIRST, SECOND}
    assert needs(held(newest=newest)) == NOTHING


def test_way_back_stays_until_the_newest_proved_itself_in_all_slots() -> None:
    """Then it is spare: the rollout may still fail elsewhere."""
    newest = revision(2, rollout=a.rollout(), fallback=1)
    places = (a.place(WEB, 2), a.place("web/web.2", 2))
    for proved in ({}, {WEB: 2}, {WEB: 2, "web/web.2": 1}):
        found = needs(held(*places, newest=newest, proved=proved))
        assert found == RetainedImages(needed=frozenset({FIRST, SECOND}))
    both = {WEB: 2, "web/web.2": 2}
    found = needs(held(*places, newest=newest, proved=both))
    assert found == RetainedImages(needed=frozenset({SECOND}), spare=frozenset({FIRST}))


def test_what_ran_before_a_trial_stays() -> None:
    """It need not be the signed fallback."""
    newest = revision(3, rollout=a.rollout(), fallback=2)
    before = a.place(WEB, 1)
    found = needs(held(a.place(WEB, 3), before, newest=newest))
    assert found.needed == {FIRST, SECOND, THIRD}


def test_way_back_that_is_not_on_this_disk_is_none() -> None:
    """Nobody could run it."""
    newest = revision(2, rollout=a.rollout(), fallback=1)
    here = {("web", 2): newest}
    found = needs(held(a.place(WEB, 2), newest=newest, revisions=here))
    assert found == RetainedImages(needed=frozenset({SECOND}))


def test_unused_image_goes_after_an_hour() -> None:
    """Since it was first seen to be unused."""
    first = retention.choose_removal([FIRST], NOTHING, {}, WIDE, 100.0)
    assert (first.image, first.wake_at) == ("", 100.0 + UNUSED_TTL)
    later = retention.choose_removal([FIRST], NOTHING, first.idle, WIDE, 100.0 + UNUSED_TTL)
    assert later.image == FIRST
    assert later.reason == "not needed for 60 min"


def test_spare_image_is_kept_for_a_day() -> None:
    """Going back at once needs no registry."""
    spare = RetainedImages(spare=frozenset({FIRST}))
    idle = {FIRST: 0.0}
    assert not retention.choose_removal([FIRST], spare, idle, WIDE, ROLLBACK_IMAGE_TTL - 1).image
    assert retention.choose_removal([FIRST], spare, idle, WIDE, ROLLBACK_IMAGE_TTL).image == FIRST


def test_image_that_has_no_room_hurries() -> None:
    """On a disk that looks wide."""
    spare = RetainedImages(spare=frozenset({FIRST}), disk=WIDE.disk_free)
    found = retention.choose_removal([FIRST], spare, {FIRST: 0.0}, WIDE, LOW_DISK_TTL)
    assert found.image == FIRST


def test_nearly_full_disk_hurries() -> None:
    """A pull may be waiting for room."""
    spare = RetainedImages(spare=frozenset({FIRST}))
    assert not retention.choose_removal([FIRST], spare, {FIRST: 0.0}, FULL, LOW_DISK_TTL - 1).image
    found = retention.choose_removal([FIRST], spare, {FIRST: 0.0}, FULL, LOW_DISK_TTL)
    assert found.image == FIRST
    assert found.reason.endswith("the disk is nearly full")


def test_image_that_was_needed_in_between_begins_anew() -> None:
    """A slot went away and came back."""
    first = retention.choose_removal([FIRST], NOTHING, {}, WIDE, 0.0)
    used = RetainedImages(needed=frozenset({FIRST}))
    second = retention.choose_removal([FIRST], used, first.idle, WIDE, 3000.0)
    third = retention.choose_removal([FIRST], NOTHING, second.idle, WIDE, 4000.0)
    assert third.image == ""
    assert third.wake_at == 4000.0 + UNUSED_TTL


SETS = st.frozensets(st.sampled_from("abcdef"), max_size=6)


@given(
    stock=SETS,
    need=st.builds(RetainedImages, needed=SETS, spare=SETS),
    idle=st.dictionaries(st.sampled_from("abcdef"), st.floats(0.0, 1e5)),
    free=st.integers(0, 2 * LOW_DISK_BYTES),
    now=st.floats(1e5, 1e6),
)
def test_only_ours_that_nothing_needs_and_that_waited_goes(
    stock: frozenset[str], need: RetainedImages, idle: Mapping[str, float], free: int, now: float
) -> None:
    """Whatever is asked; and what is ripe is found, or the time it will be."""
    found = retention.choose_removal(stock, need, idle, replace(WIDE, disk_free=free), now)
    unused = stock - need.needed
    assert found.idle.keys() == unused
    if found.image:
        assert found.image in unused
        assert now - found.idle[found.image] >= LOW_DISK_TTL
    else:
        assert (found.wake_at is None) == (not unused)
        assert found.wake_at is None or found.wake_at > now


@given(steps=st.lists(st.tuples(SETS, st.booleans()), min_size=1, max_size=6))
def test_everything_unused_is_gone_in_the_end_and_nothing_used_ever(
    steps: list[tuple[frozenset[str], bool]],
) -> None:
    """One at a time."""
    stock, idle, now = set("abcdef"), dict[str, float](), 0.0
    kept = frozenset[str]()
    for kept, is_full in steps:
        what, room = RetainedImages(needed=kept), FULL if is_full else WIDE
        for _ in range(20):
            found = retention.choose_removal(stock, what, idle, room, now)
            idle = dict(found.idle)
            assert found.image not in kept
            stock.discard(found.image)
            now = max(now, found.wake_at or now)
        assert stock <= kept


def test_part_of_an_image_stays_while_somebody_waits_for_the_rest() -> None:
    """Not when it came whole, nor when the disk is nearly full."""
    need = RetainedImages(needed=frozenset({FIRST, SECOND}), spare=frozenset({THIRD}))
    assert retention.resumable_images(need, {SECOND}, WIDE) == {FIRST, THIRD}
    assert retention.resumable_images(need, (), FULL) == frozenset()


def test_name_says_what_was_signed() -> None:
    """A plain tag might be somebody's own, and would be taken from them."""
    found = msgspec.structs.replace(image(), tag="1.4")
    platform = found.platforms[0]
    digest = platform.manifest.removeprefix("sha256:")[:12]
    assert retention.local_name(found, platform) == f"{found.reference}:1.4-{digest}"


def test_long_tag_is_cut() -> None:
    """Podman takes 128 characters; the digest is what counts."""
    found = msgspec.structs.replace(image(), tag="t" * 128)
    tag = retention.local_name(found, found.platforms[0]).rpartition(":")[2]
    assert len(tag) == retention.TAG_MAX
    bare = msgspec.structs.replace(found, tag="")
    assert retention.local_name(bare, found.platforms[0]).endswith(tag[-13:].replace("-", ":"))
