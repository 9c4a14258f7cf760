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
from edge.install import apparmor, machine
from edge.model import Image, Volume, Workload
from edge.names import DeploymentName, Slot, WorkloadName
from node.containers import container_spec
from node.containers.logs.log_config import Folders
from node.containers.network import cable, joining
from node.containers.podman_api import Call, PodmanApi
from node.containers.replica import Replica
from node.device import hardware

NAME = "selftest"
FLEET = "edge-node/selftest"
"""Not a valid fleet name, so a running daemon leaves the test container alone."""
NO_INTERFACE, NO_SOCKET, NO_SIGNAL = 71, 72, 73
SCRIPT = f"""\
test -e /sys/class/net/eth0 || exit {NO_INTERFACE}
(exec 3<>/dev/udp/127.0.0.1/9) || exit {NO_SOCKET}
sleep 60 &
kill -TERM $! || exit {NO_SIGNAL}
"""
"""For bash, which opens a socket by itself; connecting UDP sends no packet."""
DENIALS = "`journalctl -k -g apparmor` shows what AppArmor denied"
PROBLEMS = {
    NO_INTERFACE: "a container gets no network interface; check that `hooks_dir` in "
    "containers.conf includes /usr/share/containers/oci/hooks.d",
    NO_SOCKET: f"a container cannot open a socket; {DENIALS}. If it names crun, "
    'install runc and set `runtime = "runc"` under [engine] in containers.conf',
    NO_SIGNAL: "a process in a container cannot signal its child, so every stop would "
    f"end in SIGKILL; {DENIALS}. Check that {apparmor.RULES.path} exists and that no "
    "other rule denies signals, and reboot to reload Podman's profile",
}
OUTPUT_MAX = 300  # characters of the container's log in an error
HIDE_PROFILES = f'mount --bind /dev/null {apparmor.PROFILES} && exec "$@"'


def reload_profiles() -> None:
    """Make Podman replace its loaded AppArmor profiles, with the current drop-ins.

    Podman generates a profile in memory, and only if the kernel does not list it.
    Unloading it would leave running containers unconfined. So one Podman process sees
    an empty list, in a private mount namespace, and the kernel replaces the profile in
    place: running containers get the new rules. Raises `ConfigError`.
    """
    for profile in apparmor.loaded_podman_profiles():
        with _workspace() as folder:
            try:
                machine.do(
                    *("unshare", "--mount", "sh", "-c", HIDE_PROFILES, "sh"),
                    *("podman", "run", "--rm", "--network", "none"),
                    # Podman's default limit fails without the pids controller.
                    *("--pids-limit", "0", "--log-driver", "none"),
                    *("--security-opt", f"apparmor={profile}"),
                    *("--volume", "/usr:/usr:ro"),
                    *("--rootfs", str(folder / "rootfs"), "/usr/bin/true"),
                )
            except ConfigError as error:
                problem = f"cannot reload the AppArmor profile {profile}: {error}"
                raise ConfigError(f"{problem}; a reboot reloads it too") from error


def check_container() -> None:
    """Run the test container and remove it; raise `ConfigError` with a remedy."""
    advice = "then run `edge-node install` again"
    with _workspace() as folder:
        try:
            with machine.podman_service(folder / "podman.sock") as url:
                code = _run(PodmanApi(url), render(folder))
        except (ConfigError, RuntimeFailure, Unreachable) as error:
            problem = f"cannot start a container on this machine: {error}"
            raise ConfigError(f"{problem}; fix that, {advice}") from error
        if code:
            log = "".join(p.read_text(errors="replace") for p in folder.glob("*.log"))
            # Each line is: time, stream, a flag for partial lines, text.
            texts = (line.split(" ", 3)[-1] for line in log.splitlines())
            output = " ".join(texts)[-OUTPUT_MAX:]
            other = f"exit code {code}, output {output!r}; fix that"
            problem = PROBLEMS.get(code, other)
            raise ConfigError(f"the test container failed: {problem}, {advice}")


def render(folder: Path) -> dict[str, Any]:
    """Return a default workload's container, with ``folder``/rootfs as its image."""
    workload = Workload(
        name=WorkloadName(NAME),
        image=Image(reference=NAME, digest=f"sha256:{64 * '0'}", platforms=()),
        command=("/bin/bash", "-c", SCRIPT),
        volumes=(Volume(source="/usr", target="/usr", read_only=True),),
    )
    replica = Replica(
        slot=Slot(f"{NAME}/{NAME}.1"),
        deployment=DeploymentName(NAME),
        version=1,
        workload=workload,
    )
    host = container_spec.Host(
        fleet=FLEET,
        node=NAME,
        architecture="",
        secrets=str(folder),
        logs=Folders(str(folder), str(folder)),
        unlimited=hardware.unlimited(Path("/")),
    )
    endpoint = cable.Plug(
        name=NAME,
        address=f"{cable.SUBNET}{cable.TRIAL}",
        slot=replica.slot,
        deployment=replica.deployment,
        workload=WorkloadName(NAME),
    )
    attachment = joining.Joint(plug=endpoint, folder=str(folder))
    spec = container_spec.render(replica, host, joint=attachment)
    del spec["image"], spec["restart_tries"]
    return spec | {
        "name": f"edge-node-{NAME}",
        "rootfs": str(folder / "rootfs"),
        "restart_policy": "no",
    }


def _run(api: PodmanApi, spec: dict[str, Any]) -> int:
    """Return the container's exit code."""
    path = f"/containers/{spec['name']}"
    remove = Call("DELETE", path, {"force": "true", "timeout": "0"})
    api.call(remove, missing_is_fine=True)  # left by an interrupted run
    api.call(Call("POST", "/containers/create", body=spec))
    try:
        api.call(Call("POST", f"{path}/start"))
        return int(api.call(Call("POST", f"{path}/wait")).json())
    finally:
        with suppress(RuntimeFailure, Unreachable):
            api.call(remove, missing_is_fine=True)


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
        for file in joining.FILES:
            Path(name, file).touch()
        yield Path(name)


def main() -> None:
    """Apply the AppArmor rules where Podman's profile is loaded, and test them."""
    if not apparmor.loaded_podman_profiles():
        return
    try:
        reload_profiles()
        check_container()
    except ConfigError as error:
        sys.exit(f"edge-node: warning: {error}")


if __name__ == "__main__":
    main()
