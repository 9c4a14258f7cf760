"""Upgrades two real daemons through a real hub; one of them has its clock in 1970.

The updater is real too, but runs in a thread, and its installer only restarts the daemon. The real
installers need systemd or QEMU, and have their own tests.
"""

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import labs, manual_node
from tests.support.lab_updater import run_updater, start_upgrade
from tests.support.labs import wait
from tests.support.manual_node import Clock

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
WEB = 'name = "web"\n[workload.web]\nimage = "REGISTRY/web:1"\nevery = "role=web"\n'


def test_devices_commit_revert_and_roll_back(tmp_path: Path):
    clock = Clock(tmp_path / "clock")
    clock.set("@1970-01-02 00:00:00")
    with labs.lab(tmp_path, "--nodes", "2") as lab, ExitStack() as stack:
        join, devices = tmp_path / "join.toml", []
        for machine, name, extra in (("n1", "a", {}), ("n2", "b", clock.environment)):
            token = lab.edgectl("token", "create", "--site", "shop", "--label", "role=web")
            join.write_text(token.stdout)
            manual_node.end_daemon(lab, machine)
            device = stack.enter_context(
                manual_node.manual_device(lab, machine, name, join, **extra)
            )
            stack.enter_context(run_updater(device))
            device.start()
            wait(device.is_ready, f"{name} to join")
            devices.append(device)
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
        containers = [lab.containers(each.machine, "web") for each in devices]

        def states() -> set[str]:
            return {(each.ask("status") or {}).get("upgrade", {}).get("state") for each in devices}

        assert start_upgrade(lab, "good") == 0, [each.said for each in devices]
        assert states() == {"committed"}
        assert [len(each.events("upgraded")) for each in devices] == [1, 1]

        lab.edgectl("upgrade", "abort", "--yes", "--timeout", "200s", code=None)
        wait(lambda: states() == {"reverted"}, "the revert", within=200, every=2)

        assert start_upgrade(lab, "broken") != 0
        (text,) = wait(
            lambda: [t for e in devices for t in e.events("upgrade failed")], "the event"
        )
        assert "--failed-upgrade" in text
        assert [lab.containers(each.machine, "web") for each in devices] == containers
