"""Containers whose own state keeps them from working, on a real device."""

import re
import shutil
import time
from pathlib import Path

import pytest

from edge.tools.lab.registry import images
from tests.support import hardware
from tests.support.labs import Lab, wait
from tests.support.podman_box import run

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
DBUS = "/usr/bin/dbus-daemon"
STABLE_AFTER = 5.0
ADAPTER = "/dev/serial/by-id/usb-meter"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with hardware.lab(tmp_path_factory.mktemp("healing"), "--nodes", "1") as lab:
        root = lab.folder / "dbus-root"
        libraries = re.findall(r"(/\S+) \(0x", run("ldd", DBUS))
        for name in (DBUS, "/usr/bin/busybox", "/usr/share/dbus-1/system.conf", *libraries):
            target = root / Path(name).relative_to("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(name, target)
        for folder in ("run/dbus", "etc", "data", "app"):
            (root / folder).mkdir(parents=True)
        (root / "etc/passwd").write_text("root:x:0:0::/:\nmessagebus:x:100:100::/:\n")
        config = images.LabImageConfig(command=(DBUS, "--system", "--nofork"), volumes=("/data",))
        images.build_and_push(lab.layout, root, "dbus:1", config)
        yield lab


@pytest.fixture
def deploy(lab):
    """Deploys a workload with a shell script or the image's command, and deletes it afterwards."""
    names = []

    def deploy(name: str, script: str = "", settings: str = "") -> None:
        text = f'name = "{name}"\n[workload.a]\nimage = "REGISTRY/dbus:1"\n{settings}\n'
        if script:
            text += f'command = ["/usr/bin/busybox", "sh", "-c", "{script}"]\n'
        names.append(name)
        path = lab.manifest(name, text)
        wait(lambda: not lab.edgectl("deploy", path, "--yes", code=None).returncode, "a deploy")

    yield deploy
    for name in names:
        lab.edgectl("delete", name, "--yes", code=None)


def shell(lab: Lab, name: str, script: str) -> str:
    return lab.edgectl("exec", name, "--", "/usr/bin/busybox", "sh", "-c", script).stdout


def status(lab: Lab, name: str) -> dict:
    return next(each for each in lab.rows("ps") if each["deployment"] == name)


def events(lab: Lab, kind: str, name: str) -> list[str]:
    lines = lab.edgectl("events").stdout.splitlines()
    return [each for each in lines if f" {kind} " in each and f"{name}/a" in each]


def test_stale_pid_file_heals_after_a_power_cut(lab, deploy):
    deploy("bus", settings='security.capabilities = ["SETUID", "SETGID", "SETPCAP", "KILL"]')
    shell(lab, "bus", "echo kept > /data/file; mkdir /app/empty; test -e /run/dbus/pid")
    lab.lab("kill", "n1")
    booted_at = time.time()
    lab.lab("boot", "n1")

    def has_healed() -> bool:
        row = status(lab, "bus")
        return row["healthy"] and booted_at < row["since"] < time.time() - STABLE_AFTER

    wait(has_healed, "dbus-daemon runs again", within=150, every=1)
    (event,) = wait(lambda: events(lab, "recreated", "bus"), "the event")
    assert "/run/dbus/pid" in event
    assert shell(lab, "bus", "cat /data/file") == "kept\n"
    assert "/run/dbus/pid" in lab.edgectl("logs", "bus").stdout


def test_failing_container_with_data_is_recreated_only_on_request(lab, deploy):
    deploy("app", "test -e /app/state.db && exit 3; touch /app/state.db; exec sleep 999")
    lab.edgectl("restart", "app", code=1)

    def names_file_and_remedy(command: str) -> bool:
        output = lab.edgectl(command, code=None).stdout
        return "/app/state.db" in output and "--recreate" in output

    wait(lambda: names_file_and_remedy("ps"), "the advice in ps", within=150, every=2)
    wait(lambda: names_file_and_remedy("doctor"), "the advice in doctor", within=90, every=2)
    assert not events(lab, "recreated", "app")
    for _ in ("in a crash loop", "healthy"):
        assert "/app/state.db" in lab.edgectl("restart", "app/a.1", "--recreate").stderr
        assert lab.containers("n1", "app")


def test_operator_restart_is_an_event_but_no_crash(lab, deploy):
    deploy("stubborn", "trap '' TERM; while sleep 1; do :; done", 'stop_after = "1s"')
    lab.edgectl("restart", "stubborn")
    (event,) = wait(lambda: events(lab, "restarted", "stubborn"), "the event")
    assert "memory" not in event
    assert not status(lab, "stubborn").get("restarts")


def test_restart_event_names_an_out_of_memory_kill(lab, deploy):
    script = "until rm /app/leak; do sleep 1; done; dd if=/dev/zero of=/dev/null bs=64M count=1"
    deploy("leak", script, 'resources.memory = "32MiB"')
    shell(lab, "leak", "touch /app/leak")
    (event,) = wait(lambda: events(lab, "restarted", "leak"), "the event")
    assert "137" in event
    assert "out of memory" in event


def test_container_never_keeps_the_port_of_another_adapter(lab, deploy):
    hardware.plug(lab, "/dev/ttyACM7")
    link = hardware.host_path(lab, ADAPTER)
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to("../../ttyACM7")
    deploy("meter", "exec sleep 999", f'devices = ["{ADAPTER}:/dev/meter"]')

    def assert_waits_for_its_adapter() -> None:
        wait(lambda: not status(lab, "meter").get("healthy"), "the replica is down")
        wait(lambda: status(lab, "meter")["state"] == "waiting", "the replica waits")
        assert ADAPTER in lab.edgectl("ps", "-o", "wide").stdout
        assert not lab.containers("n1", "meter")
        link.symlink_to("../../ttyACM7")
        wait(lambda: status(lab, "meter").get("healthy"), "the replica runs again")

    lab.lab("kill", "n1")
    link.unlink()
    lab.lab("boot", "n1")
    assert_waits_for_its_adapter()
    link.unlink()  # the adapters are swapped while it runs
    assert_waits_for_its_adapter()
    assert not events(lab, "restarted", "meter")


def succeeds(lab: Lab, name: str, script: str) -> bool:
    command = ("exec", name, "--", "/usr/bin/busybox", "sh", "-c", script)
    return not lab.edgectl(*command, code=None).returncode


def test_replugged_hardware_returns_to_a_folder_that_was_removed(lab, deploy):
    """The kernel removes a folder in /dev together with its last device."""
    hardware.plug(lab, "/dev/dri/card0")
    deploy("screen", "exec sleep 999", 'devices = ["/dev/dri"]')
    shell(lab, "screen", "touch /app/kept")
    shutil.rmtree(hardware.host_path(lab, "/dev/dri"))
    hardware.plug(lab, "/dev/dri/card0")
    script = "head -c1 /dev/dri/card0 && test -e /app/kept"
    wait(lambda: succeeds(lab, "screen", script), "the hardware returns", within=60, every=2)
    wait(lambda: status(lab, "screen").get("healthy"), "the replica is healthy")
    assert not status(lab, "screen").get("restarts")
    assert not events(lab, "restarted", "screen")
