"""Numbered, per-device and per-site slots."""

import pytest

from edge.placement import slot_kinds
from tests.support import builders as a

NUMBERED = a.workload("web", replicas=2)
PER_DEVICE = a.workload("web", every="role=till")
PER_SITE = a.workload("web", every="site")


@pytest.mark.parametrize(
    ("slot", "owner"),
    [
        ("shop/web.2", NUMBERED),
        ("shop/web.3", None),
        ("shop/web@site", PER_DEVICE),
        ("shop/web~till", PER_SITE),
        ("shop/api~till", None),
    ],
)
def test_a_slot_matches_only_its_kind_of_workload(slot, owner):
    matching = [
        w for w in (NUMBERED, PER_DEVICE, PER_SITE) if slot_kinds.workload_has_replica(w, slot)
    ]
    assert matching == ([owner] if owner else [])


def test_only_per_site_slots_are_bound_to_a_site():
    assert slot_kinds.is_allowed_at_site("shop/web~a", "a")
    assert not slot_kinds.is_allowed_at_site("shop/web~a", "b")
    assert slot_kinds.is_allowed_at_site("shop/web.1", "b")


def test_only_per_device_workloads_are_bound_to_a_device():
    assert [slot_kinds.is_per_device(w) for w in (NUMBERED, PER_DEVICE, PER_SITE)] == [
        False,
        True,
        False,
    ]
