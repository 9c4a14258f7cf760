"""Container hardening and limits as the kernel enforces them, read from /proc and cgroups."""

import signal
import time
from pathlib import Path

import pytest

from edge.model import MIB, Port, Resources, Security, Tmpfs, Ulimit, Volume
from node.containers import log_config
from node.containers.actions import Remove
from node.containers.podman_runtime import PodmanRuntime
from node.containers.private_folders import PrivateFolders
from node.reconcile.storage_limits import StorageLimiter
from tests.support import serial_adapter
from tests.support.podman_box import run
from tests.support.podman_device import SLEEP, replica, until, workload_pid

stick = serial_adapter.stick


def status_of(pid: int) -> dict[str, str]:
    """Return /proc/PID/status by field."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return {key: value.strip() for key, _, value in (x.partition(":") for x in lines)}


def cgroup_value(pid: int, controller: str, name: str, unified: str) -> str:
    """Return a limit from the process's own control group, version 1 or 2."""
    for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(","):
            return _at(Path(f"/sys/fs/cgroup/{controller}{path}"), name)
    return _at(Path(f"/sys/fs/cgroup{path}"), unified)


def _at(folder: Path, name: str) -> str:
    return (folder / name).read_text().strip()


async def test_containers_are_hardened_by_default(device, web):
    """No capability, no new privileges, the default seccomp filter: by /proc."""
    pid = workload_pid(await device.running(replica(web)))
    status = status_of(pid)
    none = "0" * 16
    assert {status[f"Cap{x}"] for x in ("Inh", "Prm", "Eff", "Bnd", "Amb")} == {none}
    assert (status["NoNewPrivs"], status["Seccomp"]) == ("1", "2")


async def test_kernel_enforces_resource_limits(device, web):
    limits = Resources(memory=32 * MIB, cpus=0.25, pids=17)
    pid = (await device.running(replica(web, resources=limits))).pid
    memory = cgroup_value(pid, "memory", "memory.limit_in_bytes", "memory.max")
    assert memory == str(32 * MIB)
    assert cgroup_value(pid, "pids", "pids.max", "pids.max") == "17"
    assert cgroup_value(pid, "cpu", "cpu.cfs_quota_us", "cpu.max").split()[0] == "25000"


@pytest.mark.long
async def test_recreates_a_container_over_its_storage_limit(device, web):
    """Named volumes are neither counted nor removed."""
    words = "head -c 3m /dev/zero | tee /files/kept > /var/log; exec sleep 1000"
    wanted = replica(
        web,
        resources=Resources(ephemeral_storage=4 * MIB),
        volumes=(Volume(source="files", target="/files"),),
        command=("sh", "-c", words),
    )
    first = await device.running(wanted)
    (log,) = device.box.folder.glob("root/overlay/*/diff/var/log")
    await until(lambda: log.stat().st_size >= 3 * MIB)
    limits = StorageLimiter(
        runtime=device.runtime, free=lambda: 0, clock=time.monotonic, on_excess=lambda: None
    )
    limits.set_limits({first.id: 4 * MIB})
    await limits.check()
    assert not limits.violations
    limits.set_limits({first.id: 2 * MIB})
    await limits.check()
    for action in (await device.plan(wanted, storage_violations=limits.violations)).actions:
        await device.runtime.perform(action)
    assert not log.exists()
    assert (await device.running(wanted)).id != first.id


@pytest.mark.long
async def test_process_limit_applies_by_default(device, web):
    pid = (await device.running(replica(web))).pid
    assert cgroup_value(pid, "pids", "pids.max", "pids.max") == "256"


async def test_security_settings_relax_the_defaults(device, web):
    weak = Security(capabilities=("NET_RAW",), privileges=True, seccomp=False)
    pid = workload_pid(await device.running(replica(web, security=weak)))
    status = status_of(pid)
    assert status["CapEff"] == f"{1 << 13:016x}"  # CAP_NET_RAW, linux/capability.h
    assert (status["NoNewPrivs"], status["Seccomp"]) == ("0", "0")


async def test_a_published_port_80_is_bound_without_any_capability(device, web):
    """Inside its own network namespace every port is free to everyone."""
    ports = (Port(host=8080, container=80),)
    await device.settle(replica(web, ports=ports))
    await until(lambda: device.box.answers(8080))


async def test_container_gets_its_identity_in_the_environment(device, web):
    wanted = replica(web, env={"A": "b", "EDGE_NODE": "forged"})
    container = await device.running(wanted)
    variables = device.box.podman("exec", container.id, "env").splitlines()
    assert {"EDGE_SLOT=web/web.1", "EDGE_NODE=n1", "EDGE_FENCE=1", "A=b"} <= {*variables}
    assert device.box.podman("exec", container.id, "hostname").strip() == "web-1"


async def test_an_init_reaps_zombies_and_passes_signals_on(device, web):
    """Busybox as process 1 ignores SIGTERM; behind an init it ends by it."""
    container = await device.running(replica(web))
    await device.runtime.stop(container.id, is_immediate=False)
    code = device.box.podman("inspect", "--format={{.State.ExitCode}}", container.id)
    assert int(code) == 128 + signal.SIGTERM


async def test_a_removal_stops_a_container_that_podman_has_restarted(device, web, tmp_path):
    """A stop between a crash and the restart does nothing, so the removal finds it running."""
    script = "trap 'sleep 0.3; touch /out/stopped; exit' TERM; touch /out/ready; sleep 99 & wait"
    volumes = (Volume(source=str(tmp_path), target="/out"),)
    container = await device.running(replica(web, command=("sh", "-c", script), volumes=volumes))
    await until((tmp_path / "ready").exists)
    await device.runtime.perform(Remove(slot=container.slot, container=container.id, reason=""))
    assert (tmp_path / "stopped").exists()
    assert not device.box.podman("ps", "-aq", f"--filter=id={container.id}").strip()


async def test_the_host_network_is_used_only_when_asked(device, web):
    container = await device.running(replica(web, network="host", command=SLEEP))
    inside = str(Path(f"/proc/{container.pid}/ns/net").readlink())
    device_net = device.box.run_inside("readlink", "/proc/self/ns/net").strip()
    assert inside == device_net


@pytest.mark.long
async def test_a_container_without_a_network_has_none(device, web):
    """Only the loopback interface is there."""
    container = await device.running(replica(web, network="none", command=SLEEP))
    links = Path(f"/proc/{container.pid}/net/dev").read_text().splitlines()[2:]
    assert [line.split(":")[0].strip() for line in links] == ["lo"]
    assert await device.runtime.address(container.id) == ""


@pytest.mark.long
async def test_a_read_only_root_is_read_only(device, web):
    """A hardening that a manifest may add; memory that is shared is no file of it."""
    wanted = replica(web, security=Security(read_only=True), command=SLEEP)
    container = await device.running(wanted)
    script = "! (: > /x) && : > /dev/shm/x"
    code = await device.runtime.execute(container.id, ["sh", "-c", script], within=5)
    assert code == 0


async def test_volumes_outlive_their_containers(device, web, tmp_path):
    """Named volumes belong to the deployment, host paths to the device."""
    volumes = (
        Volume(source="files", target="/data"),
        Volume(source=str(tmp_path), target="/host", read_only=True),
    )
    (tmp_path / "x").write_text("from the device")
    container = await device.running(replica(web, volumes=volumes, command=SLEEP))
    script = "cat /host/x > /data/x && ! touch /host/y"
    assert await device.runtime.execute(container.id, ["sh", "-c", script], within=5) == 0
    await device.settle()
    assert "tutti-web_files" in device.box.podman("volume", "ls", "-q")


@pytest.mark.long
async def test_logs_are_bounded(device, web):
    """A chatty workload must not fill the disk."""
    script = "head -c 4000000 /dev/zero | tr '\\0' x | fold -w 80; sleep 1000"
    container = await device.running(replica(web, command=("sh", "-c", script)))
    path = device.box.podman("inspect", "--format={{.HostConfig.LogConfig.Path}}", container.id)
    time.sleep(1)
    assert 0 < Path(path.strip()).stat().st_size <= 1.1 * log_config.DEFAULT_LOG_CONFIG.size


@pytest.mark.long
async def test_applies_tmpfs_shm_ulimits_groups_and_hostname(device, web):
    container = await device.running(
        replica(
            web,
            tmpfs=(
                Tmpfs(target="/cache", size=MIB, exec=True),
                Tmpfs(target="/var/spool/x", mode=0o750),
                Tmpfs(target="/run"),
            ),
            shm_size=128 * MIB,
            ulimits={"nofile": Ulimit(soft=77, hard=99), "core": Ulimit(soft=0, hard=0)},
            groups=("web", "44"),
            hostname="camera",
            security=Security(read_only=True),
            user="1000",
            command=SLEEP,
        )
    )

    def inside(*words: str) -> str:
        return device.box.podman("exec", container.id, *words).strip()

    mounts = {line.split()[2]: line for line in inside("mount").splitlines()}
    assert "size=1024k" in mounts["/cache"]
    assert "noexec" not in mounts["/cache"]
    assert "noexec" in mounts["/var/spool/x"]
    assert "size=131072k" in mounts["/dev/shm"]
    modes = inside("stat", "-c", "%a", "/cache", "/var/spool/x", "/run").split()
    assert modes == ["1777", "750", "1777"]
    assert inside("hostname") == "camera"
    status = status_of(workload_pid(container))
    assert {"44", "2345"} <= {*status["Groups"].split()}
    limits = Path(f"/proc/{workload_pid(container)}/limits").read_text().splitlines()
    (files,) = (line.split()[3:5] for line in limits if line.startswith("Max open files"))
    assert files == ["77", "99"]


def _command(pid: int) -> bytes:
    return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[-2]


async def test_non_root_user_opens_a_device_by_its_symlink(device, web, stick):
    """The container is recreated when the link points to another device."""
    script = f": > /dev/radio && : > {stick} && exec sleep 1234"
    asked = (f"{stick}:/dev/radio", str(stick))
    command = ("sh", "-c", script)
    wanted = replica(web, devices=asked, user="1000:1000", command=command)
    first = await device.running(wanted)
    await until(lambda: b"1234" in _command(workload_pid(first)))
    assert "4321" in status_of(first.pid)["Groups"].split()
    stick.resolve().unlink()
    stick.unlink()
    assert (await device.plan(wanted)).actions == (), "it may come back"
    stick.symlink_to("ttyUSB1")
    assert (await device.running(wanted)).id != first.id


async def test_disk_mounted_later_appears_only_in_writable_host_folders(device, web, tmp_path):
    """The kernel would propagate it as writable into a read-only folder too."""
    disk = tmp_path / "usb"
    run("mount", "-t", "tmpfs", "--make-shared", "tutti-test", str(tmp_path))  # as under systemd
    try:
        disk.mkdir()
        volumes = (
            Volume(source=str(tmp_path), target="/above"),
            Volume(source=str(disk), target="/at"),
            Volume(source=str(disk), target="/read-only", read_only=True),
        )
        container = await device.running(replica(web, volumes=volumes, command=SLEEP))
        run("mount", "-t", "tmpfs", "tutti-test", str(disk))
        (disk / "photo").touch()
        seen = device.box.podman("exec", container.id, "find", "/above", "/at", "/read-only")
    finally:
        run("umount", "--recursive", str(tmp_path))
    assert {e for e in seen.split() if e.endswith("photo")} == {"/above/usb/photo", "/at/photo"}


@pytest.mark.long
@pytest.mark.parametrize(
    "mounts",
    [
        {"tmpfs": (Tmpfs(target="/var/run"),), "user": "1000"},
        {"tmpfs": (Tmpfs(target="/run"), Tmpfs(target="/var/run"))},
        {"volumes": (Volume(source="sockets", target="/var/run"),)},
    ],
    ids=["tmpfs", "both", "volume"],
)
async def test_mount_at_var_run_hides_neither_init_nor_secrets(device, web, mounts):
    settings = {"secrets": {"token": "/run/secrets/token"}, "security": Security(read_only=True)}
    container = await device.running(replica(web, command=SLEEP, **settings, **mounts))
    script = "touch /var/run/web.pid && cat /run/secrets/token"
    assert "hunter2" in device.box.podman("exec", container.id, "sh", "-c", script)


@pytest.mark.long
@pytest.mark.parametrize("is_read_only", [False, True])
async def test_host_folder_at_var_run_starts_and_hides_private_folders(
    device, web, tmp_path, is_read_only
):
    (tmp_path / "private").mkdir()
    (tmp_path / "private" / "key").touch()
    (tmp_path / "bus").touch()
    private = PrivateFolders([str(tmp_path / "private")])
    device.runtime = PodmanRuntime(device.box.url, device.host, private)
    volume = Volume(source=str(tmp_path), target="/var/run", read_only=is_read_only)
    wanted = replica(web, command=SLEEP, volumes=(volume,), init=not is_read_only)
    container = await device.running(wanted)
    seen = device.box.podman("exec", container.id, "find", "/var/run/").split()
    assert "/var/run/bus" in seen
    assert "/var/run/private/key" not in seen
    assert not (tmp_path / ".containerenv").exists()
