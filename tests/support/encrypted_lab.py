"""A lab whose hub appears to be on the internet, as encrypted devices need for its key slot.

All machines of a lab share one subnet, so its hub counts as part of every site. Here the devices
get a smaller subnet without the hub, and the hub's machine translates their addresses.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from edge.tools.ctl.lab.lab_fleet import LabFleet
from edge.tools.lab.controller import LabController
from edge.tools.lab.layout import LabLayout, LabMachine
from edge.tools.lab.network import switch
from node.device import slot_store
from node.encryption import disk_key
from node.settings import Settings
from node.status import read_events
from tests.soak.unattended.hardware import Hardware
from tests.support import labs
from tests.support.labs import Lab
from tests.support.podman_box import run

SHOP, ELSEWHERE, THIEF = "198.51.100.7", "192.0.2.8", "203.0.113.66"
"""Public addresses. No packet has them: they exist only inside the hub's namespace."""
SITE_PREFIX = 29
"""Covers the floating address and the first four devices."""
HUB_PORT = 8443
TIMEOUT = 150.0
ASKING_TIME = 10.0
"""Seconds in which a locked device asks each of its unlockers several times."""


class EncryptedLab:
    """Powers and moves a lab's devices, and inspects them without the hub."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._addresses: dict[str, str] = {}
        self.refresh()

    def refresh(self) -> None:
        """Take note of the devices that the lab has now."""
        self.hardware = Hardware(self.lab, disk_mib=0)
        self.controller = LabController(self.hardware.layout)
        self.fleet = LabFleet(self.controller, lambda _: None)

    def move(self, address: str, *devices: str) -> None:
        """Make the hub see new connections of these devices at a public address."""
        self._addresses |= dict.fromkeys(devices, address)
        machines = {each.name: each for each in self.hardware.layout.machines}
        rules = "".join(
            f"ip saddr {machines[device].address} tcp dport {HUB_PORT} snat to {public}; "
            for device, public in self._addresses.items()
        )
        chain = f"chain input {{ type nat hook input priority 100; {rules}}}"
        script = f"table ip wan; delete table ip wan; table ip wan {{ {chain}; }}"
        run("ip", "netns", "exec", self.hardware.layout.hub.namespace, "nft", script)

    def power_cycle(self, *devices: str) -> None:
        self.hardware.power_off(*devices)
        self.power_on(*devices)

    def power_on(self, *devices: str) -> None:
        for device in devices:
            assert not self.has_key(device)
            self.hardware.power_on(device)

    def state(self, device: str) -> Path:
        return self.hardware.layout.machine(device).state

    def status(self, device: str) -> dict[str, Any]:
        """Return the encryption status in a device's status file; nothing while it boots."""
        return self.hardware.read_status(device).get("encryption") or {}

    def unlockers(self, device: str) -> set[str]:
        """Return the names of the unlockers that have a slot on a device's disk."""
        return {each.unlocker.name for each in slot_store.load(self.state(device)).slots}

    def has_key(self, device: str) -> bool:
        machine = self.hardware.layout.machine(device)
        settings = Settings(state=machine.state, containers=machine.podman_storage_dir)
        return disk_key.is_unlocked(settings)

    def wait_for(self, device: str, **expected: object) -> None:
        """Wait until a device reports these fields; False stands for an absent one."""

        def has_arrived() -> bool:
            current = self.status(device)
            return bool(current) and all(
                (current.get(k) or False) == v for k, v in expected.items()
            )

        try:
            labs.wait(has_arrived, f"{device} reports {expected}", within=TIMEOUT, every=0.1)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.status(device)}\n{self.lab.logs()}") from None

    def wait_until_unlocked(self, *devices: str) -> None:
        for device in devices:
            self.wait_for(device, is_locked=False)

    def assert_stay_locked(self, *devices: str, hub_problem: str) -> None:
        for device in devices:
            self.wait_for(device, is_locked=True, hub_problem=hub_problem)
        time.sleep(ASKING_TIME)
        assert not any(map(self.has_key, devices))

    def last_unlocker(self, device: str) -> str:
        return self.events(device, "unlocked")[-1].removeprefix("unlocked by ")

    def events(self, device: str, kind: str) -> list[str]:
        """Return the texts of the events that a device has stored."""
        return [each["text"] for each in read_events(self.state(device)) if each["kind"] == kind]


@contextmanager
def away_from_hub(lab: Lab) -> Iterator[EncryptedLab]:
    """Give each device the smaller subnet, from its next `Hardware.power_on`."""
    attach_machine = switch.attach_machine

    def attach(layout: LabLayout, machine: LabMachine) -> None:
        attach_machine(layout, machine)
        if machine.has_podman:
            shrink_subnet(layout, machine)

    with patch.object(switch, "attach_machine", attach):
        yield EncryptedLab(lab)


def shrink_subnet(layout: LabLayout, machine: LabMachine) -> None:
    switch.run_ip_batch(
        f"address add {machine.address}/{SITE_PREFIX} broadcast + dev eth0",
        f"address delete {machine.address}/{layout.subnet.prefixlen} dev eth0",
        f"route replace {layout.subnet} dev eth0",
        f"route replace default via {layout.host_address}",
        namespace=machine.namespace,
    )
