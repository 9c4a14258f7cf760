"""Which slots belong to which workloads, and where they may be."""

import pytest

from edge.placement import slot_kinds
from tests.support import builders as a

NUMBERED = a.workload("web", replicas=2)
ON_EACH = a.workload("web", every="role=till")
IN_EACH = a.workload("web", every="site")


@pytest.mark.parametrize(
    ("slot", "owner"),
    [
        ("shop/web.2", NUMBERED),
        ("shop/web.3", None),
        ("shop/web@site", ON_EACH),
        ("shop/web~till", IN_EACH),
        ("shop/api~till", None),
    ],
)
def test_a_slot_is_of_one_kind_of_workload(slot, owner):
    """Also where a device and a site have the same name."""
    alike = [w for w in (NUMBERED, ON_EACH, IN_EACH) if slot_kinds.has_slot(w, slot)]
    assert alike == ([owner] if owner else [])


def test_only_what_belongs_to_a_site_is_held_to_it():
    """Others go where the operator's labels and sites let them."""
    assert slot_kinds.is_allowed_at_site("shop/web~a", "a")
    assert not slot_kinds.is_allowed_at_site("shop/web~a", "b")
    assert slot_kinds.is_allowed_at_site("shop/web.1", "b")


def test_one_kind_never_moves():
    """It has no other device to go to."""
    assert [slot_kinds.is_per_device(w) for w in (NUMBERED, ON_EACH, IN_EACH)] == [
        False,
        True,
        False,
    ]
