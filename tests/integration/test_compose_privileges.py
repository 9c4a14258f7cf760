"""Debian's real init programs and set-uid helpers run with a Compose service's defaults."""

import shutil
import subprocess

import msgspec
import pytest

from edge.model import Workload
from node.containers.actions import Stop
from tests.support.common_images import start
from tests.support.compose_files import converted, parse
from tests.support.labs import wait
from tests.support.podman_box import run
from tests.support.podman_device import signed
from tests.support.replicas import a_replica

pytestmark = pytest.mark.long
PACKAGES = "busybox,dash,coreutils,dumb-init,gosu,iputils-ping,s6,execline,tini"
PROGRAM = """#!/bin/dash
trap 'echo stopped as $(id -u); exit 0' TERM
echo ready
while :; do sleep 0.1; done
"""
S6_INIT = """#!/bin/dash
# Like s6-overlay: it must be PID 1, and runs its services from a copy in /run.
[ $$ = 1 ] || exit 100
mkdir -p /run/service/app
printf '#!/bin/dash\\nexec s6-setuidgid app /program\\n' >/run/service/app/run
chmod +x /run/service/app/run
exec s6-svscan /run/service
"""
DEFAULT_MASK = "00000000800405fb"


@pytest.fixture(scope="module")
def image(box):
    root, archive = box.folder / "inits", box.folder / "inits.tar"
    run("mmdebstrap", "--variant=extract", f"--include={PACKAGES}", "bookworm", str(root))
    (root / "etc/passwd").write_text("root:x:0:0::/:/bin/dash\napp:x:1000:1000::/:/bin/dash\n")
    (root / "etc/group").write_text("root:x:0:\napp:x:1000:\n")
    (root / "etc/nsswitch.conf").write_text("passwd: files\ngroup: files\n")
    for name, text in (("program", PROGRAM), ("init", S6_INIT)):
        (root / name).write_text(text)
        (root / name).chmod(0o755)
    shutil.copy(root / "usr/bin/id", root / "suid-id")
    (root / "suid-id").chmod(0o4755)
    shutil.copy(root / "bin/cat", root / "capable-cat")
    run("setcap", "cap_net_bind_service=+ep", str(root / "capable-cat"))
    run("tar", "--xattrs", "--xattrs-include=*", "-C", str(root), "-cf", str(archive), ".")
    path = "--change=ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin"
    return signed(box.podman("import", "-q", path, str(archive), "localhost/inits:1").strip())


def replica(image, keys: str):
    text = f"services: {{web: {{image: example.org/web:1, {keys}}}}}"
    template: Workload = parse(converted(text)).workloads[0].template
    return a_replica(workload=msgspec.structs.replace(template, image=image))


async def started(device, wanted):
    await start(device, wanted)
    return await device.one(wanted)


def log(device, container) -> str:
    command, env = device.box.command("logs", container.id), device.box.environment
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def wait_for_log(device, container, expected: str) -> str:
    try:
        wait(lambda: expected in log(device, container), expected, within=30, every=0.3)
    except AssertionError:
        pytest.fail(f"no {expected!r} in: {log(device, container)}")
    return log(device, container)


async def output(device, image, script: str, keys: str = "") -> str:
    """Run a script as the container's own command; `exec` would get other capabilities."""
    command = msgspec.json.encode(["dash", "-c", f"{script}; echo END; exec sleep 999"]).decode()
    container = await started(device, replica(image, f"command: {command}, {keys}"))
    return wait_for_log(device, container, "END")


@pytest.mark.parametrize(
    "keys",
    [
        "command: [tini, --, gosu, app, /program]",
        "command: [dumb-init, gosu, app, /program]",
        "command: [gosu, app, /program], init: true",
        "command: [tini, --, /program], user: app",
        "command: [/init]",
    ],
)
async def test_the_program_behind_an_init_gets_its_stop_signal(device, image, keys):
    wanted = replica(image, keys)
    container = await started(device, wanted)
    wait_for_log(device, container, "ready")
    await device.runtime.perform(Stop(slot=wanted.slot, container=container.id, reason="test"))
    wait_for_log(device, container, "stopped as 1000")


@pytest.mark.parametrize(("keys", "effective"), [("", DEFAULT_MASK), ("user: app", "0" * 16)])
async def test_only_root_has_the_default_capabilities(device, image, keys, effective):
    status = await output(device, image, "cat /proc/self/status", keys)
    assert f"CapEff:\t{effective}" in status
    assert f"CapBnd:\t{DEFAULT_MASK}" in status


async def test_cap_add_and_cap_drop_change_the_defaults(device, image):
    keys = "cap_add: [NET_RAW], cap_drop: [CHOWN]"
    assert "CapEff:\t00000000800425fa" in await output(device, image, "cat /proc/self/status", keys)


async def test_a_user_can_run_privileged_files_ping_and_bind_port_80(device, image):
    script = "/suid-id; /capable-cat /proc/self/status; ping -c1 127.0.0.1"
    text = await output(device, image, f"{script}; busybox httpd -p 80 && echo bound", "user: app")
    for expected in ("euid=0", "CapEff:\t0000000000000400", "1 received", "bound"):
        assert expected in text


async def test_no_new_privileges_disables_set_uid(device, image):
    text = await output(device, image, "/suid-id", "user: app, security_opt: [no-new-privileges]")
    assert "uid=1000" in text
    assert "euid=0" not in text


async def test_a_service_can_start_300_processes(device, image):
    script = "for i in `seq 300`; do sleep 99 & done; echo started"
    assert "started" in await output(device, image, script)
