"""The table of an image follows from its root file system."""

import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import ImageError
from edge.image.content import tools
from edge.image.layout import gpt
from edge.image.layout.gpt import MIB

DIGEST = "ab" * 32


@given(st.integers(1, 4096 * MIB))
def test_a_root_fits_its_slot_and_slots_are_aligned(size):
    """Both slots are equal, or a later version fits one and not the other."""
    table = gpt.plan_partitions("amd64", size, DIGEST)
    a, b = table[gpt.ROOT_A_NAME], table[gpt.ROOT_B_NAME]
    assert a.size == b.size >= max(size, gpt.MIN_SLOT_SIZE)
    assert a.size - size < max(gpt.MIN_SLOT_SIZE, gpt.SLOT_SIZE_STEP)
    ends = [each.start + each.size for each in table.partitions]
    assert [each.start for each in table.partitions] == [MIB, *ends[:-1]]
    assert not any(each.start % MIB for each in table.partitions)
    assert table.size == ends[-1] + MIB


def test_guids_follow_from_the_root():
    """The same build twice is the same image; another root is another disk."""
    first, again = (gpt.plan_partitions("amd64", 1, DIGEST) for _ in range(2))
    other = gpt.plan_partitions("amd64", 1, "cd" * 32)
    assert first == again
    guids = [first.guid, *(each.guid for each in first.partitions)]
    assert len(set(guids)) == 5
    assert first.guid != other.guid
    assert {uuid.UUID(each).version for each in guids} == {5}
    assert {uuid.UUID(each).variant for each in guids} == {uuid.RFC_4122}


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_sfdisk_makes_what_was_planned(tmp_path, architecture):
    """The real tool reads our text and prints our table."""
    table = gpt.plan_partitions(architecture, 400 * MIB, DIGEST)
    image = tmp_path / "disk"
    with image.open("xb") as file:
        file.truncate(table.size)
    tools.run_command("sfdisk", "--quiet", image, data=gpt.sfdisk_script(table).encode())
    found = gpt.parse(tools.run_command("sfdisk", "--json", image))
    assert found.partitions == table.partitions
    assert found.guid == table.guid


def test_another_kind_of_table_is_refused(tmp_path):
    """A foreign disk is none of ours."""
    image = tmp_path / "disk"
    with image.open("xb") as file:
        file.truncate(8 * MIB)
    tools.run_command("sfdisk", "--quiet", image, data=b"label: dos\n2048,2048,c\n")
    with pytest.raises(ImageError, match="it is not GPT"):
        gpt.parse(tools.run_command("sfdisk", "--json", image))


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_the_table_says_for_which_machine_it_is(architecture):
    """So that an image is not tried on another."""
    table = gpt.plan_partitions(architecture, 1, DIGEST)
    assert gpt.detect_architecture(table) == architecture
