"""A list of a large fleet judges only what this machine has not judged before."""

import pytest
from msgspec.structs import replace

from edge.api.nodes import NodeRow
from edge.ctl.fleet import device_verification
from edge.trust import Head, Ledger

ROWS = [
    NodeRow(name=f"n{n}", id=f"d{n}", site="s", labels={}, state="ready", member="m")
    for n in range(device_verification.SMALL_FLEET_MAX + 2)
]


def remembering(rows, **more):
    """The memory of a machine that has judged these."""
    heads = {f"member/{row.id}": Head(counter=(1,), digest="m") for row in rows}
    names = {row.name: row.id for row in rows}
    return Ledger(fleet="shop", anchor="", heads=heads, names=names, **more)


def test_a_fleet_that_is_as_it_was_costs_no_document():
    """Two signatures a device would be most of the command's time."""
    assert (
        device_verification.device_streams(
            device_verification.devices_to_verify(ROWS, remembering(ROWS))
        )
        == ()
    )


def test_a_small_fleet_and_an_unknown_one_are_judged_whole():
    """One question for all is cheaper then."""
    assert device_verification.devices_to_verify(ROWS[:3], remembering(ROWS[:3])) is None
    assert device_verification.devices_to_verify(ROWS, remembering(())) is None


@pytest.mark.parametrize(
    "other", [{"member": "x"}, {"node_version": 1}, {"name": "x"}, {"voucher": "v"}]
)
def test_a_device_that_is_listed_otherwise_is_judged(other):
    """Other keys, another word on it, another name, a revoked token."""
    rows = [replace(ROWS[0], **other), *ROWS[1:]]
    found = device_verification.devices_to_verify(rows, remembering(ROWS, closed=frozenset("v")))
    assert device_verification.device_streams(found) == ("voucher/", "member/d0", "node/d0")


def test_who_is_new_missing_or_revoked_is_judged():
    """A hub that invents, hides or keeps a device is found out."""
    assert device_verification.devices_to_verify(ROWS, remembering(ROWS[1:])) == {"d0"}
    assert device_verification.devices_to_verify(ROWS[1:], remembering(ROWS)) == {"d0"}
    assert device_verification.devices_to_verify(
        ROWS, remembering(ROWS, gone=frozenset({"d0"}))
    ) == {"d0"}
