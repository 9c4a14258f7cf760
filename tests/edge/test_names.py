"""Validation of names, labels, replica slots and keys."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import names
from edge.names import KeyText, Labels, Name, Seconds, SlotName

GOOD = ["a", "n1", "store-7", "0", "x" * 63, "a--b"]
BAD = ["", "-a", "a-", "A", "a.b", "a_b", "x" * 64, "a\n", "é", "a/b", "а"]  # noqa: RUF001


def decodes_as(shape, text: str) -> bool:
    """Return whether the strict decoder accepts ``text`` as this type."""
    try:
        msgspec.convert(text, shape)
    except msgspec.ValidationError:
        return False
    return True


@pytest.mark.parametrize("text", GOOD)
def test_accepts_dns_labels_as_names(text):
    assert names.is_name(text)
    assert decodes_as(Name, text)


@pytest.mark.parametrize("text", BAD)
def test_rejects_other_names(text):
    assert not names.is_name(text)
    assert not decodes_as(Name, text)


@given(st.text(max_size=70))
def test_the_decoder_and_is_name_agree(text):
    assert names.is_name(text) == decodes_as(Name, text)


@pytest.mark.parametrize("text", [names.HUB_IDENTITY, "view.wall", "operator:" + "A" * 43])
def test_hub_and_operator_identities_are_not_valid_names(text):
    """So no device can be issued one of them."""
    assert not names.is_name(text)


@pytest.mark.parametrize(("key", "value"), [("role", "sensor"), ("a/b.c", ""), ("a", "V1.2")])
def test_accepts_valid_labels(key, value):
    assert names.is_label(key, value)


@pytest.mark.parametrize(
    ("key", "value"),
    [("fact.arch", "arm64"), ("", "x"), ("A", "x"), ("a", "x y"), ("a", "é"), ("a", "-")],
)
def test_rejects_invalid_and_fact_labels(key, value):
    assert not names.is_label(key, value)


def test_builds_numbered_and_per_device_slots():
    assert names.numbered_slot("web", "app", 2) == "web/app.2"
    assert names.node_slot("sensor", "reader", "n1") == "sensor/reader@n1"
    assert names.replica_of(names.numbered_slot("web", "app", 2)) == "app.2"


@pytest.mark.parametrize("slot", ["web/app.2", "web/app@n1", "web/app.99999"])
def test_accepts_valid_slots(slot):
    assert names.SLOT.fullmatch(slot)
    assert decodes_as(SlotName, slot)


@pytest.mark.parametrize(
    "slot", ["web", "web/app", "web/app.0", "web/app.01", "web/app.2@n1", "web/a.2\n"]
)
def test_rejects_malformed_slots(slot):
    assert not names.SLOT.fullmatch(slot)
    assert not decodes_as(SlotName, slot)


def test_a_key_has_only_one_valid_encoding():
    """The last digit's two spare bits are zero: "B" would be a second "A"."""
    assert decodes_as(KeyText, "A" * 43)
    assert not decodes_as(KeyText, "A" * 42 + "B")
    assert not decodes_as(KeyText, "A" * 44)
    assert not decodes_as(KeyText, "A" * 42 + "+")


@pytest.mark.parametrize("seconds", [-1.0, 1e12])
def test_timestamps_are_limited_to_1970_through_5138(seconds):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(seconds, Seconds)


def test_limits_the_number_of_labels():
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({str(i): "" for i in range(65)}, Labels)
