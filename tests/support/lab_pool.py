"""Labs that several test files use in turn, because a lab costs 10 s of CPU to start.

Sharing is switched on by `--share-labs`. Every file also passes on a lab of its own,
which is what it gets when it runs alone or in `./dev night`.
"""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.support import labs, manual_node, sites
from tests.support.labs import Lab, wait

GROUPS = (
    ("test_apply", "test_functions", "test_networking", "test_hub_proxy", "test_data"),
    ("test_runs", "test_failover"),
    ("test_staged_deploy", "test_browser"),
    ("test_blue_green", "test_workloads", "test_host_access"),
)
"""The files that share one lab, in the order in which they run.

They must ask for the same number of devices. Between two files, faults are healed and
deployments are deleted. Revision numbers, events, volumes, labels and approvals remain:
a file that depends on them goes first, and one that damages a device goes last.
"""


def group_of(file: str) -> tuple[str, ...]:
    """Return the files that share a lab with this one, itself included."""
    return next((group for group in GROUPS if file in group), (file,))


class LabPool:
    """Keeps the lab of one pytest process running until its group has finished."""

    def __init__(self, folders: pytest.TempPathFactory, shared: Iterable[str]) -> None:
        """``shared`` names the files of this run that may share a lab."""
        self._folders = folders
        self._waiting = set(shared)
        self._stack = ExitStack()
        self._labs: dict[tuple[tuple[str, ...], int], Lab] = {}

    @contextmanager
    def lease(self, path: str, *, nodes: int) -> Iterator[Lab]:
        """Provide the test file at ``path`` with a healthy lab without deployments."""
        file = Path(path).stem
        key = (group_of(file), nodes)
        self._waiting.discard(file)
        if key not in self._labs or not _reset(self._labs[key]):
            self.close()
            folder = self._folders.mktemp(file.removeprefix("test_"))
            lab = labs.lab(folder, "--nodes", str(nodes))
            self._labs[key] = self._stack.enter_context(lab)
        try:
            yield self._labs[key]
        finally:
            if self._waiting.isdisjoint(group_of(file)):
                self.close()

    def close(self) -> None:
        """Remove the running lab, if there is one."""
        self._labs.clear()
        self._stack.close()


def _is_connected(lab: Lab, node: str) -> bool:
    return sites.status(lab, node).get("hub", "").startswith("connected")


def _reset(lab: Lab) -> bool:
    """Undo what the previous file did; return whether the lab is healthy again."""
    nodes = [node.name for node in lab.layout.nodes]

    def is_healthy() -> bool:
        states = [row["state"] for row in lab.rows_or_none("get", "nodes")]
        return states == ["ready"] * len(nodes) and sites.see_each_other(lab, nodes)

    def is_empty() -> bool:
        return not any(sites.status(lab, node).get("replicas") for node in nodes)

    try:
        for machine in lab.layout.machines:  # refused by those that have power
            lab.edgectl("lab", "boot", "--name", lab.name, machine.name, code=None)
        lab.lab("heal")
        for node in nodes:
            wait(partial(_is_connected, lab, node), f"{node} to connect to the broker")
            # A device that fell back to a neighbour's hub proxy keeps it for an hour.
            if sites.status(lab, node)["hub"] != "connected":
                manual_node.end_daemon(lab, node)
                lab.lab("start", node)
        wait(is_healthy, "all devices to be ready")
        for deployment in lab.rows("get", "deployments"):
            lab.edgectl("delete", deployment["name"], "--yes")
        wait(is_empty, "all replicas to be removed")
    except AssertionError as error:
        print(f"replacing the shared lab, which is not healthy: {error}")
        return False
    return True
