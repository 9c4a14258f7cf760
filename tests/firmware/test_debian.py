"""The packaged daemon under its real unit, on a booted Debian with AppArmor.

`./dev debian-test` runs it; ``-k trixie`` selects Debian 13. One guest joins a lab's
hub, and the tests run in order. ``TUTTI_PACKAGE`` names a tutti-node package to test
instead of one built from this checkout.
"""

import os
import re
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from edge.image.content import wheels
from edge.image.package import build
from edge.image.package.debian import NODE_PACKAGE
from edge.install import apparmor, packages
from edge.lab.registry import images
from node.network.wireguard import IP_FORWARD_SYSCTL
from tests import test_units
from tests.support import debian, firmware
from tests.support.debian import Machine
from tests.support.labs import ROOT, Lab, lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

PREINSTALLED = ("apparmor", "crun", "python3", "python3-venv", *packages.DEVICE_PACKAGES)
TIMEOUT = 600.0  # seconds; the guest is emulated
APP = """\
name = "app"

[workload.app]
image = "REGISTRY/web:user"
sites = ["shop"]
ports = ["8080:80"]
serves = [80]
secrets = { key = "/run/secrets/key" }
command = ["/bin/sh", "-c", '''
trap 'exit 0' TERM
httpd -p 80 -h /www
while :; do sleep 1; done
''']
"""
BARE = """\
name = "bare"

[workload.bare]
image = "REGISTRY/bare:1"
sites = ["shop"]
failover = "none"
secrets = { variable = "$PASSWORD", file = "/app/.env" }
"""
SIGNAL_CHILD = "sleep 600 & kill $!"
DENY = f"{Path(apparmor.APPARMOR_RULES_FILE.path).parent}/deny"


@dataclass(frozen=True, slots=True)
class Device:
    """The guest, and the lab whose hub it joins."""

    machine: Machine
    lab: Lab
    is_stacked: bool
    """Whether crun stacks AppArmor profiles on this release."""

    def run(self, line: str, code: int = 0) -> str:
        """Run a shell command as root, and return its output."""
        return self.machine.type(line, code=code).strip()

    def deploy(self, text: str) -> None:
        """Deploy a manifest, and wait until it runs."""
        manifest = self.lab.manifest("manifest", text)
        self.lab.edgectl("deploy", manifest, "--yes", "--timeout", "10m")

    def container(self, deployment: str) -> str:
        """Return the ID of a deployment's only running container."""
        label = f"label=tutti.deployment={deployment}"
        (container,) = self.run(f"podman ps -q --no-trunc --filter {label}").split()
        return container

    def shell(self, container: str, script: str, code: int = 0) -> str:
        """Run a shell script in a container."""
        return self.run(f"podman exec {container} sh -c {shlex.quote(script)}", code)

    def assert_confined(self, container: str) -> None:
        """Check the label and flag of its first process, and that a deny rule works."""
        pid = self.run(f"podman inspect -f '{{{{.State.Pid}}}}' {container}")
        label = self.run(f"cat /proc/{pid}/attr/apparmor/current")
        print(f"\nAppArmor label: {label}")
        assert label.startswith(apparmor.PODMAN_PROFILE_PREFIX)
        assert ("//&crun" in label) == self.is_stacked
        assert f"{label.split('//')[0].split()[0]} (enforce)" in self.run(
            f"cat {apparmor.LOADED_PROFILES_FILE}"
        )
        assert re.search(r"NoNewPrivs:\s+1", self.run(f"cat /proc/{pid}/status"))


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the tutti-node package under test."""
    if given := os.environ.get("TUTTI_PACKAGE"):
        return Path(given)
    wheel = wheels.build_wheel(ROOT, tmp_path_factory.mktemp("dist"))
    return build.build_deb(NODE_PACKAGE, "amd64", wheel)


@pytest.fixture(scope="module", params=debian.SUITES)
def device(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, package: Path
) -> Iterator[Device]:
    """Return a booted guest without Tutti; the package is in root's home."""
    disk = debian.cached(request.param, *PREINSTALLED)
    with (
        lab(tmp_path_factory.mktemp("lab"), "--nodes", "1") as hub,
        debian.machines(hub, disk, "guest") as (machine,),
    ):
        machine.type("cat >tutti-node.deb", package.read_bytes())
        registry = f'[[registry]]\nlocation = "{hub.registry}"\ninsecure = true\n'
        machine.type("cat >/etc/containers/registries.conf.d/lab.conf", registry.encode())
        yield Device(machine, hub, is_stacked=request.param != "bookworm")


def test_the_package_fixes_containers_that_already_run(device: Device) -> None:
    """Podman's profile is loaded before the package arrives, as in an upgrade."""
    options = "--init --security-opt no-new-privileges --network none"
    image = f"{device.lab.registry}/web:1"
    device.run(f"podman run -dq --name early {options} {image} sleep 7200")
    started = device.run("podman inspect -f '{{.State.Pid}}' early")
    device.shell("early", SIGNAL_CHILD, code=int(device.is_stacked))
    print(device.run("dpkg -i tutti-node.deb"))
    device.shell("early", SIGNAL_CHILD)
    device.shell("early", "cat /proc/1/environ")  # needs the ptrace rule
    assert device.run("podman inspect -f '{{.State.Pid}}' early") == started
    device.assert_confined("early")
    # Every profile of the system includes the rules, so each must still compile.
    device.run("systemctl reload apparmor")


def test_the_device_joins_and_runs_a_workload(device: Device) -> None:
    """Secrets, published ports and service names work from inside the sandbox."""
    join = device.lab.edgectl("token", "create", "--site", firmware.SITE).stdout
    device.machine.type("cat >join.toml", join.encode())
    # Exit code 5: still joining, which an emulated guest may be after a minute.
    print(device.run("edge-node install --join join.toml --yes || [ $? = 5 ]"))
    wait(lambda: firmware.members(device.lab), "the guest is ready", within=TIMEOUT)
    device.run(f"echo 0 >{IP_FORWARD_SYSCTL}; systemctl restart edge-node")
    assert device.run(f"cat {IP_FORWARD_SYSCTL}") == "1"
    wait(lambda: firmware.members(device.lab), "the guest is ready again", within=TIMEOUT)
    secret = ("secret", "set", "app/key", "--from-file", "-", "--yes")
    device.lab.edgectl(*secret, given="hunter2")
    device.deploy(APP)
    firmware.wait_for_answer(f"http://{device.machine.address}:8080/", TIMEOUT)
    app = device.container("app")
    assert device.shell(app, "cat /run/secrets/key") == "hunter2"
    assert device.shell(app, "wget -q -O - http://app/healthz") == "ok"
    device.shell(app, "busybox nslookup -type=a app.app.internal")


def test_image_volumes_and_secrets_work_in_the_sandbox(device: Device, tmp_path) -> None:
    """The image has no /bin/sh, so the daemon mounts a copy of the device's shell."""
    (tmp_path / "app").mkdir()
    (tmp_path / "data").mkdir()
    shutil.copy("/usr/bin/busybox", tmp_path / "app/busybox")
    command = ("/app/busybox", "sleep", "7200")
    settings = images.LabImageConfig(command=command, volumes=("/data",))
    images.build_and_push(device.lab.layout, tmp_path, "bare:1", settings)
    for name in ("variable", "file"):
        secret = ("secret", "set", f"bare/{name}", "--from-file", "-", "--yes")
        device.lab.edgectl(*secret, given=name)
    device.deploy(BARE)
    busybox = ("exec", "bare", "--", "/app/busybox")
    assert "PASSWORD=variable" in device.lab.edgectl(*busybox, "env").stdout
    device.lab.edgectl(*busybox, "cp", "/app/.env", "/data/copy")
    before = device.container("bare")
    device.deploy(BARE + 'env = { V = "2" }')
    assert device.container("bare") != before
    assert device.lab.edgectl(*busybox, "cat", "/data/copy").stdout == "file"
    device.lab.edgectl("delete", "bare", "--yes")


def test_the_running_daemon_cannot_write_to_run(device: Device) -> None:
    """A unit file in /run/systemd/system would run outside of the sandbox."""
    for unit in NODE_PACKAGE.units:
        inside = f"nsenter --mount -t $(systemctl show -p MainPID --value {unit})"
        for path in ("/run/systemd/system/probe", "/run/probe"):
            assert "Read-only" in device.run(f"{inside} touch {path}", code=1)
        device.run(f"{inside} test -w /run/tutti-node")


def test_no_sandboxed_unit_can_write_to_run(device: Device) -> None:
    """Each unit's [Service] section, with a probe in place of its commands."""
    units = [*test_units.UNITS.values()]
    units += [test_units.IMAGE / name for name in test_units.HIGHEST_IN_IMAGE]
    tmpfiles = test_units.IMAGE.parents[1] / "tmpfiles.d/tutti.conf"
    device.machine.type("systemd-tmpfiles --create -", tmpfiles.read_bytes())
    probe = "ExecStart=/bin/sh -c '! test -w /run/systemd/system -o -w /run/lock'"
    results = {}
    for unit in units:
        service = unit.read_text().split("[Service]")[1].split("[Install]")[0]
        settings = re.sub(r"(?m)^(Exec|Type|Restart|Remain|Watchdog).*\n", "", service)
        text = f"[Service]\nType=oneshot\n{probe}\n{settings}"
        name = f"probe-{unit.name.replace('@', '')}"
        device.machine.type(f"cat >/run/systemd/system/{name}", text.encode())
        show = f"systemctl show -p ExecMainStatus --value {name}"
        results[unit.name] = device.run(f"systemctl -q start {name} 2>&-; {show}")
    device.run("systemctl reset-failed")
    assert results == dict.fromkeys(results, "0")


def test_a_deployed_container_receives_sigterm_and_exits_with_0(device: Device) -> None:
    """The init process forwards signals, and AppArmor still confines the container."""
    app = device.container("app")
    device.assert_confined(app)
    device.lab.edgectl("delete", "app", "--yes")
    died = f"--filter container={app} --filter event=died"
    events = f"podman events --stream=false {died} --format '{{{{.ContainerExitCode}}}}'"
    code = wait(lambda: device.run(events), "the container exits", within=TIMEOUT)
    print(f"exit code after `edgectl delete`: {code}")
    assert code == "0"  # only the trap of SIGTERM exits with 0


def test_install_fails_while_signals_are_denied(device: Device) -> None:
    """The test container notices, and the error names the rules."""
    device.run(f"echo 'deny signal set=term peer=containers-default-**,' >{DENY}")
    try:
        output = device.run("edge-node install", code=1)
    finally:
        device.run(f"rm {DENY}")
    print(output)
    assert apparmor.APPARMOR_RULES_FILE.path in output.splitlines()[-1]
    assert device.run("podman ps -a --format '{{.Names}}'") == "early"


def test_install_applies_the_rules_without_the_package(device: Device) -> None:
    """As after pip: `edge-node install` writes the file and reloads the profile."""
    device.run(f"rm {apparmor.APPARMOR_RULES_FILE.path}")
    device.shell("early", SIGNAL_CHILD, code=1)
    print(device.run("edge-node install"))
    device.shell("early", SIGNAL_CHILD)
    device.assert_confined("early")


def test_uninstall_and_purge_remove_the_rules(device: Device) -> None:
    """Containers that keep running stay confined, and can still stop cleanly."""
    device.run(f"edge-node uninstall && test ! -e {apparmor.APPARMOR_RULES_FILE.path}")
    device.run("dpkg -i --force-confmiss tutti-node.deb")
    device.run(f"dpkg --remove tutti-node && test -e {apparmor.APPARMOR_RULES_FILE.path}")
    device.run(f"dpkg --purge tutti-node && test ! -e {apparmor.APPARMOR_RULES_FILE.path}")
    device.shell("early", SIGNAL_CHILD)
    device.assert_confined("early")
