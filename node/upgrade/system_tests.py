"""Tests the programs and kernel features that the daemon uses only when a workload needs them.

A device that has handed over its replicas for a reboot uses none of them during its trial.
"""

import sys
from collections.abc import Callable, Collection
from functools import partial

from edge.errors import RuntimeFailure
from node.network import commands
from node.upgrade.capabilities import REPLICATION_TEST

TEST_INTERFACE = "wgt-test"
IMPORT_TIMEOUT = 120.0  # seconds, on a slow device that is still booting


def run_tests(names: Collection[str] | None) -> dict[str, str]:
    """Run these tests, or all for None, and return why each failed one did. It blocks."""
    tests: dict[str, tuple[str, Callable[[], None]]] = {
        "dns-test": ("DNS", partial(commands.run_checked, "dnsmasq", "--version")),
        "conntrack-test": ("conntrack", partial(commands.run_checked, "conntrack", "--count")),
        "wireguard-test": ("WireGuard", _test_wireguard),
        REPLICATION_TEST: ("volume replication", _test_replication),
    }
    faults = {}
    for name in tests if names is None else names:
        feature, test = tests[name]
        try:
            test()
        except RuntimeFailure as error:
            faults[name] = f"{feature} does not work: {error}"
    return faults


def _test_wireguard() -> None:
    commands.run_checked("wg", "--version")
    commands.run("ip", "link", "add", TEST_INTERFACE, "type", "wireguard")
    if commands.run("ip", "link", "delete", TEST_INTERFACE).returncode:
        commands.run_checked("wireguard-go", "--version")


def _test_replication() -> None:
    code = "import node.replication.engine.main"
    commands.run_checked(sys.executable, "-Pc", code, timeout=IMPORT_TIMEOUT)
