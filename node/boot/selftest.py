"""Check that a container with a workload's default settings works on this machine.

The test container runs from this machine's own /usr, so it needs no image or registry.
`edge-node install` calls this module, and the Debian package runs it after an upgrade.
"""

import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from edge.errors import ConfigError, RuntimeFailure, Unreachable
from edge.install import apparmor, system
from edge.model import Image, Volume, Workload
from edge.names import DeploymentName, Slot, WorkloadName
from node.containers import container_spec
from node.containers.log_config import LogLocations
from node.containers.network import network_spec, veth
from node.containers.podman_api import PodmanApi, PodmanRequest
from node.containers.replica import Replica
from node.device import hardware

CONTAINER_NAME = "selftest"
SELFTEST_FLEET_NAME = "edge-node/selftest"
"""The test container's fleet label. No real fleet has this name, so the daemon ignores it."""
EXIT_NO_INTERFACE = 71
EXIT_NO_SOCKET = 72
EXIT_NO_SIGNAL = 73
TEST_SCRIPT = f"""\
test -e /sys/class/net/eth0 || exit {EXIT_NO_INTERFACE}
(exec 3<>/dev/udp/127.0.0.1/9) || exit {EXIT_NO_SOCKET}
sleep 60 &
kill -TERM $! || exit {EXIT_NO_SIGNAL}
"""
"""The test container's script, which checks its network interface, sockets and signals."""
APPARMOR_HINT = "`journalctl -k -g apparmor` shows what AppArmor denied"
MESSAGES_BY_EXIT_CODE = {
    EXIT_NO_INTERFACE: "the container has no network interface; check that `hooks_dir` in "
    "containers.conf includes /usr/share/containers/oci/hooks.d",
    EXIT_NO_SOCKET: f"a container cannot open a socket; {APPARMOR_HINT}. If it names crun, "
    'install runc and set `runtime = "runc"` under [engine] in containers.conf',
    EXIT_NO_SIGNAL: "a process in a container cannot signal its child, so every stop would "
    f"end in SIGKILL; {APPARMOR_HINT}. Check that {apparmor.APPARMOR_RULES_FILE.path} exists "
    "and that no other rule denies signals, and reboot to reload Podman's profile",
}
MAX_OUTPUT_CHARS = 300  # characters of the container's log in an error
HIDE_PROFILES_SCRIPT = f'mount --bind /dev/null {apparmor.LOADED_PROFILES_FILE} && exec "$@"'


def reload_apparmor_profiles() -> None:
    """Make Podman reload its AppArmor profiles, so that they include the current drop-in rules.

    Podman loads a profile only if the kernel does not list it yet, and unloading it first would
    leave running containers unconfined. So Podman is run in a private mount namespace where the
    list looks empty, and the kernel replaces the profile in place. Raises `ConfigError`.
    """
    for profile in apparmor.loaded_podman_profiles():
        with _workspace() as folder:
            try:
                system.run_command(
                    *("unshare", "--mount", "sh", "-c", HIDE_PROFILES_SCRIPT, "sh"),
                    *("podman", "run", "--rm", "--network", "none"),
                    # Podman's default limit fails without the pids controller.
                    *("--pids-limit", "0", "--log-driver", "none"),
                    *("--security-opt", f"apparmor={profile}"),
                    *("--volume", "/usr:/usr:ro"),
                    *("--rootfs", str(folder / "rootfs"), "/usr/bin/true"),
                )
            except ConfigError as error:
                problem = f"cannot reload the AppArmor profile {profile}: {error}"
                raise ConfigError(f"{problem}; reboot to reload the profile") from error


def run_selftest_container() -> None:
    """Run the test container and remove it; raise `ConfigError` with a remedy."""
    advice = "then run `edge-node install` again"
    with _workspace() as folder:
        try:
            with system.temporary_podman_service(folder / "podman.sock") as url:
                code = _run(PodmanApi(url), render_container_spec(folder))
        except (ConfigError, RuntimeFailure, Unreachable) as error:
            problem = f"cannot start a container on this machine: {error}"
            raise ConfigError(f"{problem}; fix that, {advice}") from error
        if code:
            log = "".join(p.read_text(errors="replace") for p in folder.glob("*.log"))
            # Each line is: time, stream, a flag for partial lines, text.
            texts = (line.split(" ", 3)[-1] for line in log.splitlines())
            output = " ".join(texts)[-MAX_OUTPUT_CHARS:]
            other = f"exit code {code}, output {output!r}; fix the cause"
            problem = MESSAGES_BY_EXIT_CODE.get(code, other)
            raise ConfigError(f"the test container failed: {problem}, {advice}")


def render_container_spec(folder: Path) -> dict[str, Any]:
    """Return the Podman spec of a test container with a workload's default settings.

    ``folder``/rootfs is used instead of an image.
    """
    workload = Workload(
        name=WorkloadName(CONTAINER_NAME),
        image=Image(reference=CONTAINER_NAME, digest=f"sha256:{64 * '0'}", platforms=()),
        command=("/bin/bash", "-c", TEST_SCRIPT),
        volumes=(Volume(source="/usr", target="/usr", read_only=True),),
    )
    replica = Replica(
        slot=Slot(f"{CONTAINER_NAME}/{CONTAINER_NAME}.1"),
        deployment=DeploymentName(CONTAINER_NAME),
        version=1,
        workload=workload,
    )
    host = container_spec.HostSettings(
        fleet=SELFTEST_FLEET_NAME,
        node=CONTAINER_NAME,
        architecture="",
        secrets=str(folder),
        logs=LogLocations(str(folder), str(folder)),
        unlimited=hardware.missing_cgroup_controllers(Path("/")),
    )
    endpoint = veth.ContainerEndpoint(
        name=CONTAINER_NAME,
        address=f"{veth.SUBNET}{veth.SELFTEST_IP_LAST_OCTET}",
        slot=replica.slot,
        deployment=replica.deployment,
        workload=WorkloadName(CONTAINER_NAME),
    )
    attachment = network_spec.VethAttachment(endpoint=endpoint, folder=str(folder))
    spec = container_spec.build_podman_spec(replica, host, attachment=attachment)
    del spec["image"], spec["restart_tries"]
    name = f"edge-node-{CONTAINER_NAME}"
    rootfs = str(folder / "rootfs")
    return spec | {"name": name, "rootfs": rootfs, "restart_policy": "no"}


def _run(api: PodmanApi, spec: dict[str, Any]) -> int:
    """Return the container's exit code."""
    path = f"/containers/{spec['name']}"
    api.delete(path, force="true", timeout="0")  # left by an interrupted run
    api.send_request(PodmanRequest("POST", "/containers/create", body=spec))
    try:
        api.send_request(PodmanRequest("POST", f"{path}/start"))
        return int(api.send_request(PodmanRequest("POST", f"{path}/wait")).json())
    finally:
        with suppress(RuntimeFailure, Unreachable):
            api.delete(path, force="true", timeout="0")


@contextmanager
def _workspace() -> Iterator[Path]:
    """Yield a temporary directory with a root file system that lacks only /usr."""
    with tempfile.TemporaryDirectory(prefix="tutti-selftest-", dir="/run") as name:
        rootfs = Path(name, "rootfs")
        for directory in ("dev", "etc", "proc", "sys", "tmp", "usr"):
            (rootfs / directory).mkdir(parents=True)
        for link in ("bin", "lib", "lib32", "lib64", "libx32", "sbin"):
            if Path("/", link).is_symlink():
                (rootfs / link).symlink_to(Path("/", link).readlink())
        for file in network_spec.ETC_FILES:
            Path(name, file).touch()
        yield Path(name)


def main() -> None:
    """If Podman's AppArmor profile is loaded, reload it and run the test container."""
    if not apparmor.loaded_podman_profiles():
        return
    try:
        reload_apparmor_profiles()
        run_selftest_container()
    except ConfigError as error:
        sys.exit(f"edge-node: warning: {error}")


if __name__ == "__main__":
    main()
