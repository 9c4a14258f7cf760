"""Resolving a name to replicas."""

import pytest
from msgspec.structs import replace

from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import targets
from tests.edge.tools.ctl.hub_rows import target_row

ROWS = (
    target_row("web/web.2"),
    target_row("web/web.1", healthy=False),
    target_row("shop/till.1"),
    target_row("shop/db.1"),
    target_row("shop/reader@n2", "n2"),
    target_row("lost/lost.1", node=""),
)


@pytest.mark.parametrize(
    ("text", "slots"),
    [
        ("web", ["web/web.1", "web/web.2"]),
        ("web/web", ["web/web.1", "web/web.2"]),
        ("web/web.2", ["web/web.2"]),
        ("web.2", ["web/web.2"]),
        ("till", ["shop/till.1"]),
        ("shop/reader", ["shop/reader@n2"]),
        ("reader@n2", ["shop/reader@n2"]),
    ],
)
def test_resolves_each_form_of_name(text, slots):
    assert [each.slot for each in targets.matching_replicas(ROWS, text)] == slots


def test_a_replica_that_has_failed_over_is_not_sought_on_its_lost_device():
    lost = replace(target_row("web/web.1", "n9"), state="unknown")
    assert targets.matching_replicas([lost], "web") == (lost,)
    assert lost not in targets.matching_replicas([lost, *ROWS], "web")


@pytest.mark.parametrize("text", ["", "lost", "web.9", "Web", "n1"])
def test_unknown_or_unscheduled_replica_is_not_found(text):
    with pytest.raises(CommandExit) as caught:
        targets.matching_replicas(ROWS, text)
    assert caught.value.code is ExitCode.NOT_FOUND


def test_prefers_a_healthy_replica_unless_one_is_named():
    assert targets.pick_replica(ROWS, "web").slot == "web/web.2"
    assert targets.pick_replica(ROWS, "web.1").slot == "web/web.1"


def test_rejects_a_name_that_matches_several_workloads():
    """A command in the wrong workload may do harm."""
    with pytest.raises(CommandExit, match="shop/till") as caught:
        targets.pick_replica(ROWS, "shop")
    assert caught.value.code is ExitCode.USAGE


@pytest.mark.parametrize("suffixes", [("~north", "~south"), ("@n1", "@n2")])
@pytest.mark.parametrize("node", ["n1", ""], ids=["down", "unscheduled"])
def test_a_call_never_goes_to_another_site_after_a_failure(suffixes, node):
    first, second = (f"shop/till{each}" for each in suffixes)
    rows = (
        replace(target_row(first, node, healthy=False), site="north" if node else ""),
        replace(target_row(second, "n2"), site="south"),
    )
    with pytest.raises(CommandExit) as refusal:
        targets.pick_replica(rows, "shop")
    assert refusal.value.code is ExitCode.USAGE
    assert targets.pick_replica(rows, second).slot == second


@pytest.mark.parametrize("suffixes", [("~north", "~north.2"), ("@n1", "@n2")])
def test_a_call_goes_to_a_healthy_replica_of_the_only_site(suffixes):
    first, second = (f"shop/till{each}" for each in suffixes)
    rows = (target_row(first, "n1", healthy=False), target_row(second, "n2"))
    assert targets.pick_replica(rows, "shop").slot == second


@pytest.mark.parametrize("suffixes", [("~north", "~south"), ("@n1", "@n2")])
@pytest.mark.parametrize("node", ["n1", ""], ids=["down", "unscheduled"])
def test_an_upload_never_goes_to_another_site_or_device_after_a_failure(suffixes, node):
    first, second = (f"shop/till{each}" for each in suffixes)
    rows = (target_row(first, node, healthy=False), target_row(second, "n2"))
    with pytest.raises(CommandExit) as refusal:
        targets.pick_replica(rows, "shop", is_upload=True)
    assert refusal.value.code is ExitCode.USAGE
    assert targets.pick_replica(rows, second, is_upload=True).slot == second


def test_an_upload_to_numbered_replicas_goes_to_a_healthy_one():
    assert targets.pick_replica(ROWS, "web", is_upload=True).slot == "web/web.2"
