"""An unmodified Debian in QEMU that joins a lab's hub as docs/guides/installation.md describes."""

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from edge.install import apparmor, packages
from edge.services.site_dns import PROCESS_NAME
from edge.tools.image.qemu_command import VmHardware
from node.network.wireguard import INTERFACE_PREFIX, OVERLAY_NETWORK
from tests.support import debian
from tests.support.debian import Disk, Machine
from tests.support.firmware import SITE, members
from tests.support.labs import Lab, wait

PREINSTALLED = (
    *("apparmor", "crun", "curl", "e2fsprogs", "python3", "python3-venv"),
    *packages.DEVICE_PACKAGES,
    *packages.HUB_PACKAGES,
    *("ufw", "firewalld", "wireguard-go", "network-manager", "haproxy"),
)
DISABLED = ("firewalld", "haproxy", "mosquitto", "NetworkManager")
"""Units that Debian enables when it installs their package. It leaves ufw inactive."""
TIMEOUT = 600.0  # seconds; the guest is emulated
POLL_INTERVAL = 2.0  # seconds; each poll takes processor time from the guest
STILL_STARTING = 5
"""The exit code of an installer that has waited a minute, which an emulated guest may need."""


@dataclass(frozen=True, slots=True)
class Device:
    """A guest, and the lab whose hub it joins."""

    machine: Machine
    lab: Lab
    suite: str

    @property
    def name(self) -> str:
        return self.machine.name

    @property
    def address(self) -> str:
        return self.machine.address

    @property
    def has_stacked_profiles(self) -> bool:
        """Whether crun adds its own AppArmor profile to a container's."""
        return self.suite != "bookworm"

    def run(self, line: str, code: int = 0) -> str:
        """Run a shell command as root, and return its output."""
        return self.machine.type(line, code=code).strip()

    def write(self, path: str, text: str) -> None:
        self.machine.type(f"cat >{path}", text.encode())

    def succeeds(self, line: str) -> bool:
        """Return whether a shell command exits with 0."""
        return self.run(f"({line}) >/dev/null 2>&1 && echo yes || :") == "yes"

    def wait(self, ask: Callable[[], Any], what: str, within: float = TIMEOUT) -> Any:
        """Poll until ``ask`` returns a true value; on timeout, show the daemon's log."""
        try:
            return wait(ask, what, within=within, every=POLL_INTERVAL)
        except AssertionError as error:
            log = self.run("systemctl --failed; journalctl -b -p warning -n 40; journalctl -n 40")
            raise AssertionError(f"{error}\n{log}") from None

    def join(self, dist: Path | None = None, *, is_replacement: bool = False) -> None:
        """Run the join command and wait until the device is ready.

        With ``dist``, the command first installs the package from the hub.
        """
        token = ("token", "create", "--site", SITE, "--label", f"host={self.name}")
        options = ("--print-join-command", *(("--packages", str(dist)) if dist else ()))
        replaces = ("--replaces", self.name) if is_replacement else ()
        command = self.lab.edgectl(*token, *replaces, *options).stdout.strip()
        print(self.run(f"{command} || [ $? = {STILL_STARTING} ]"))
        self.wait_until_ready()
        self.lab.edgectl("node", "approve", self.name)

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            return any(row["name"] == self.name for row in members(self.lab))

        self.wait(is_ready, f"{self.name} is ready")

    def power_cycle(self, clock: str = "utc") -> None:
        """Cut the power, and boot with the hardware clock at an ISO 8601 time."""
        self.machine.cut_power()
        self.machine.guest.hardware = replace(self.machine.guest.hardware, clock=clock)
        self.machine.start()
        self.machine.wait()

    @contextmanager
    def with_cmpxchg16b(self) -> Iterator[None]:
        """Reboot with that instruction, which the kernel still avoids: see `debian.PROCESSOR`."""
        guest = self.machine.guest
        original = guest.hardware
        kernel = f"{debian.KERNEL} clearcpuid=cx16"
        arguments = (each.replace("cx16=off", "cx16=on") for each in original.extra_args)
        changed = tuple(each.replace(debian.KERNEL, kernel) for each in arguments)

        def reboot(hardware: VmHardware) -> None:
            self.run("sync")
            guest.hardware = hardware
            self.power_cycle()

        reboot(replace(original, extra_args=changed))
        try:
            yield
        finally:
            reboot(original)

    def set_secret(self, name: str, value: str) -> None:
        self.lab.edgectl("secret", "set", name, "--from-file", "-", "--yes", given=value)

    def deploy(self, text: str) -> None:
        """Deploy a manifest, and wait until it runs."""
        manifest = self.lab.manifest("manifest", text)
        self.lab.edgectl("deploy", manifest, "--yes", "--timeout", "10m")

    def delete(self, deployment: str) -> None:
        """Delete a deployment, and wait until its containers have stopped."""
        self.lab.edgectl("delete", deployment, "--yes")
        self.wait(lambda: not self.containers(deployment), f"{deployment} is gone")

    def containers(self, deployment: str, workload: str = "") -> list[str]:
        """Return the IDs of the running containers of a deployment, or of one workload."""
        filters = f"--filter label=tutti.deployment={deployment}"
        if workload:
            filters += f" --filter label=tutti.workload={workload}"
        return self.run(f"podman ps -q --no-trunc {filters}").split()

    def container(self, deployment: str, workload: str = "") -> str:
        """Return the ID of the only running container of a deployment, or of one workload."""
        (container,) = self.containers(deployment, workload)
        return container

    def pid(self, container: str) -> str:
        """Return the ID of a container's first process."""
        return self.run(f"podman inspect -f '{{{{.State.Pid}}}}' {container}")

    def dns_servers(self) -> set[str]:
        """Return the process IDs of Tutti's dnsmasq servers."""
        paths = self.run(f"grep -szl '^{PROCESS_NAME}$' /proc/[0-9]*/cmdline || :")
        return set(re.findall(r"\d+", paths))

    def shell(self, container: str, script: str, code: int = 0) -> str:
        """Run a shell script in a container."""
        return self.run(f"podman exec {container} sh -c {shlex.quote(script)}", code)

    def can_fetch(self, deployment: str, workload: str, url: str) -> bool:
        """Return whether a workload runs, and gets a response from the URL."""
        fetch = f"timeout 15 wget -q -O /dev/null {url}"
        containers = self.containers(deployment, workload)
        return any(self.succeeds(f"podman exec {each} {fetch}") for each in containers)

    def assert_has_no_overlay_network(self) -> None:
        """Check that the kernel has no table, interface or route for Tutti's containers."""
        assert "table inet tutti" not in self.run("nft list tables").splitlines()
        assert not re.search(rf": ({INTERFACE_PREFIX}|tt\d)", self.run("ip link"))
        assert not self.run(f"ip route show table all root {OVERLAY_NETWORK}")

    def assert_confined(self, container: str) -> None:
        """Check that AppArmor enforces Podman's profile on a container's first process."""
        pid = self.pid(container)
        label = self.run(f"cat /proc/{pid}/attr/apparmor/current")
        assert label.startswith(apparmor.PODMAN_PROFILE_PREFIX)
        assert ("//&crun" in label) == self.has_stacked_profiles
        profile = label.split("//")[0].split()[0]
        assert f"{profile} (enforce)" in self.run(f"cat {apparmor.LOADED_PROFILES_FILE}")
        assert re.search(r"NoNewPrivs:\s+1", self.run(f"cat /proc/{pid}/status"))


def base_disk(suite: str) -> Disk:
    """Return the cached disk with Debian and the dependencies of Tutti's packages."""
    return debian.cached(suite, *PREINSTALLED, disabled=DISABLED)


@contextmanager
def boot(lab: Lab, suite: str, number: int, disk: Disk | None = None) -> Iterator[Device]:
    """Boot a guest without Tutti, named ``guest1`` for number 1."""
    disk = disk or base_disk(suite)
    with debian.machines(lab, disk, f"guest{number}", first=number) as (machine,):
        yield configure(machine, lab, suite)


def configure(machine: Machine, lab: Lab, suite: str) -> Device:
    """Let a new guest use the lab's registry."""
    device = Device(machine, lab, suite)
    registry = f'[[registry]]\nlocation = "{lab.registry}"\ninsecure = true\n'
    device.write("/etc/containers/registries.conf.d/lab.conf", registry)
    # No mirror is in reach, and none is needed.
    device.run(": >/etc/apt/sources.list; rm -rf /var/lib/apt/lists/*")
    return device


@contextmanager
def clone(original: Device) -> Iterator[Device]:
    """Join ``guest2``, a copy of a device without its identity. That saves an installation."""
    original.run("systemctl disable -q edge-node")
    original.machine.copy_disk("guest2")
    original.run("systemctl enable -q edge-node")
    with boot(original.lab, original.suite, 2) as device:
        device.run("rm -r /var/lib/tutti-node")
        device.join()
        yield device
