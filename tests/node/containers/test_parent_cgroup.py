"""The cgroup of all containers, and its memory limit."""

import pytest

from edge.placement.views import SYSTEM_RESERVED_MEMORY
from edge.util.units import GIB, MIB
from node.containers import parent_cgroup


@pytest.mark.parametrize(("memory", "limit"), [(256 * MIB, 176 * MIB), (2 * GIB, 1776 * MIB)])
def test_a_small_device_reserves_less_memory(memory, limit):
    assert parent_cgroup.memory_limit(memory, min_free=16 * MIB) == limit


@pytest.mark.parametrize("memory", [256 * MIB, GIB, 8 * GIB])
def test_the_limit_covers_all_that_the_scheduler_may_grant(memory):
    granted = memory - SYSTEM_RESERVED_MEMORY
    assert granted < parent_cgroup.memory_limit(memory, 16 * MIB, granted) < memory


@pytest.mark.parametrize("is_unit", [False, True])
@pytest.mark.parametrize("manager", ["systemd", "cgroupfs"])
def test_the_parent_is_a_slice_only_with_the_systemd_manager(manager, is_unit):
    """Podman refuses to create the container otherwise."""
    parent = parent_cgroup.choose_parent({"host": {"cgroupManager": manager}}, is_unit=is_unit)
    assert parent
    assert parent.endswith(".slice") == (manager == "systemd")


def test_rootless_podman_keeps_its_default():
    info = {"host": {"cgroupManager": "systemd", "security": {"rootless": True}}}
    assert not parent_cgroup.choose_parent(info, is_unit=True)
