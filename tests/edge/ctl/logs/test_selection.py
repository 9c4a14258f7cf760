"""Whose logs a person means."""

import pytest

from edge.api.nodes import NodeRow
from edge.ctl.logs import selection
from edge.ctl.logs.lines import LogTarget
from edge.ctl.output.exits import CommandExit, ExitCode
from tests.edge.ctl.remote.test_targets import row


def node(name: str, site: str = "home", **labels: str) -> NodeRow:
    """Return a device as the hub shows it."""
    return NodeRow(name=name, id=f"d-{name}", site=site, labels=labels, state="ready")


NODES = (node("n1"), node("n2", role="till"), node("n3", "shop", role="till"))
ROWS = (row("web/web.1"), row("web/web.2", "n2"), row("db/db.1", "n3"))


def found(name: str = "", *labels: tuple[str, str]) -> list[LogTarget]:
    """Return whose logs are meant."""
    return list(selection.find_targets(name, labels, ROWS, lambda: NODES))


def test_a_workload_is_all_its_replicas():
    """Wherever they run."""
    assert found("web") == [LogTarget("n1", "web/web.1"), LogTarget("n2", "web/web.2")]


def test_a_device_is_all_that_runs_there():
    """And the device itself."""
    assert found("n1") == [LogTarget("n1")]


def test_labels_and_sites_choose_devices():
    """Alone, or of a workload's replicas."""
    assert found("", ("site", "home")) == [LogTarget("n1"), LogTarget("n2")]
    assert found("", ("site", "shop"), ("role", "till")) == [LogTarget("n3")]
    assert found("", ("name", "n1")) == [LogTarget("n1")]
    assert found("web", ("role", "till")) == [LogTarget("n2", "web/web.2")]


@pytest.mark.parametrize("asked", [("other",), ("", ("role", "x")), ("db", ("site", "home"))])
def test_what_nobody_is_called_is_not_found(asked):
    """With what to look at."""
    with pytest.raises(CommandExit, match="see `edgectl") as ended:
        found(*asked)
    assert ended.value.code is ExitCode.NOT_FOUND


def test_a_thousand_logs_at_once_are_refused():
    """Each takes connections; the sentence says how to choose."""
    many = [row(f"web/web.{number}") for number in range(1, 1000)]
    with pytest.raises(CommandExit, match="999 logs") as ended:
        selection.find_targets("web", (), many, lambda: NODES)
    assert ended.value.code is ExitCode.USAGE


def test_devices_are_not_asked_for_without_need():
    """The first line comes sooner."""

    def never():
        raise AssertionError

    assert len(selection.find_targets("db", (), ROWS, never)) == 1
