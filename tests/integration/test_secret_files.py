"""Secrets inside real containers: who reads them, and where they are not."""

import re
from pathlib import Path

import msgspec
import pytest

from edge.errors import RuntimeFailure
from edge.model import Health, Image, Security, Volume, Workload
from node.containers import container_spec
from node.containers.probes import Prober
from node.containers.replica import Container, Replica
from tests.support.podman_box import PodmanBox, run
from tests.support.podman_device import SLEEP, VALUES, Device, signed, until, words, workload_pid
from tests.support.replicas import a_replica


async def test_secrets_are_readable_by_the_container_user_alone(device, box):
    """0400, owned by the user the image names, from its own /etc/passwd."""
    image = signed(box.make_image("localhost/user:1", "USER web", "CMD " + words(SLEEP)))
    secrets = {"token": "/run/secrets/token"}
    wanted = with_secrets(image, secrets)
    container = await device.running(wanted)
    path = "/run/secrets/token"
    (shown,) = device.box.podman("exec", container.id, "ls", "-ln", path).splitlines()
    assert shown.split()[:4] == ["-r--------", "1", "1234", "2345"]
    read = device.box.podman("exec", container.id, "cat", path)
    assert read.encode() == VALUES["token"]


def with_secrets(image: Image, secrets: dict[str, str], version: str = "p") -> Replica:
    """Return a replica that has secrets."""
    workload = Workload(name="web", image=image, secrets=secrets, command=SLEEP)
    return a_replica(workload=workload, secrets=version)


async def test_a_new_value_reaches_the_running_container(device, web):
    """The folder is mounted, so the container sees a rename in it."""
    secrets = {"token": "/run/secrets/token"}
    before = await device.running(with_secrets(web, secrets))
    await device.settle(with_secrets(web, secrets, "q"), values={"token": b"new"})
    after = await device.one(with_secrets(web, secrets))
    assert device.box.podman("exec", after.id, "cat", secrets["token"]) == "new"
    assert after.process_key == before.process_key


@pytest.mark.long
async def test_a_container_cannot_write_its_secrets(device, web):
    """Root inside included."""
    container = await device.running(with_secrets(web, {"token": "/run/secrets/token"}))
    script = "rm -f /run/secrets/token || touch /run/secrets/x"
    code = await device.runtime.execute(container.id, ["sh", "-c", script], within=5)
    assert code != 0


async def test_secret_value_is_only_in_the_vault(device, web):
    """It is not in Podman's output or storage, nor in process arguments."""
    container = await device.running(with_secrets(web, {"token": "/run/secrets/token"}))
    value = VALUES["token"]
    assert value not in device.box.podman("inspect", container.id).encode()
    for pid in (container.pid, workload_pid(container), device.conmon(container)):
        for name in ("environ", "cmdline"):
            assert value not in Path(f"/proc/{pid}/{name}").read_bytes()
    disk = run("grep", "-rlF", value.decode(), *map(str, stored(device.box)), ok=(1,))
    assert disk == ""


def stored(box: PodmanBox) -> list[Path]:
    """Return Podman's own folders; the merged view of a container has the mount."""
    merged = {"overlay"}
    root = [each for each in (box.folder / "root").iterdir() if each.name not in merged]
    layers = list((box.folder / "root/overlay").glob("*/diff"))
    return [*root, *layers, box.folder / "run", box.folder / "tmp"]


async def test_secret_variable_reaches_only_the_program_and_its_probe(device, box):
    changes = ("USER web", f"ENTRYPOINT {words(('sh', '-c'))}", 'CMD ["sleep 1h"]')
    image = signed(box.make_image("localhost/entry:1", *changes))
    workload = Workload(name="web", image=image, secrets={"token": "$TOKEN"})
    container = await device.running(a_replica(workload=workload, secrets="p"))
    value = VALUES["token"]
    environment = Path(f"/proc/{workload_pid(container)}/environ").read_bytes()
    assert b"TOKEN=" + value in environment.split(b"\0")
    disk = run("grep", "-rlF", value.decode(), *map(str, stored(device.box)), ok=(1,))
    assert disk == ""
    health = Health(command=("sh", "-c", 'test -n "$TOKEN"'), timeout=30)
    asked = msgspec.structs.replace(workload, health=health)
    assert await Prober(device.runtime).probe(container, asked) == ""


@pytest.mark.long
async def test_changed_secret_variable_recreates_the_container(device, web):
    """A program reads its variables once."""
    before = await device.running(with_secrets(web, {"token": "$TOKEN"}))
    after = await device.running(with_secrets(web, {"token": "$TOKEN"}, "q"))
    assert after.id != before.id


@pytest.fixture(scope="module")
def shell_less(box) -> Image:
    """An image with one program and nothing else."""
    archive = box.folder / "shell-less.tar"
    run("tar", "-C", "/bin", "-cf", str(archive), "busybox")
    return signed(box.podman("import", "-q", str(archive), "localhost/bare:1").strip())


def environment(container: Container) -> list[bytes]:
    """Return the variables of a container's program."""
    program = Path(f"/proc/{workload_pid(container)}")
    return (program / "environ").read_bytes().split(b"\0")


def assert_hidden(device: Device, container: Container, value: bytes) -> None:
    """Fail if a value is in Podman's output, on its disk, or in a command line."""
    assert value not in device.box.podman("inspect", container.id).encode()
    for pid in (container.pid, workload_pid(container), device.conmon(container)):
        assert value not in Path(f"/proc/{pid}/cmdline").read_bytes()
    folders = map(str, (*stored(device.box), device.host.files))
    assert run("grep", "-rlsF", value.decode(), *folders, ok=(1, 2)) == ""


async def power_cut(device: Device, container: Container) -> None:
    """End the container and empty the vault; Podman keeps what is on its disk."""
    await device.runtime.stop(container.id, is_immediate=True)
    device.vault.wipe(container.name)
    device.history = {}


@pytest.mark.long
async def test_variables_work_in_an_image_without_a_shell(device, shell_less):
    """For the program and its health check, as any user, also after a power cut."""
    value = VALUES["token"] + b" $HOME `x` \\n \xff\n  second line"
    values = {"token": value + b"\n"}
    workload = Workload(
        name="web",
        image=shell_less,
        user="1234:2345",
        security=Security(read_only=True),
        secrets={"token": "$TOKEN"},
        command=("/busybox", "sleep", "1h"),
    )
    wanted = a_replica(workload=workload, secrets="p")
    await device.settle(wanted, values=values)
    before = await device.one(wanted)
    await power_cut(device, before)
    await device.settle(wanted, values=values)
    container = await device.one(wanted)
    assert container.id == before.id
    assert b"TOKEN=" + value in environment(container)
    health = Health(command=("/busybox", "sh", "-c", 'test -n "$TOKEN"'), timeout=30)
    asked = msgspec.structs.replace(workload, health=health)
    assert await Prober(device.runtime).probe(container, asked) == ""
    assert_hidden(device, container, VALUES["token"])
    assert len(device.box.podman("ps", "-aq").split()) == 1


@pytest.mark.long
async def test_variables_with_dots_survive_beside_secret_ones(device, box):
    """Debian's /bin/sh drops them, and Elasticsearch is configured by them."""
    archive = box.folder / "dash.tar"
    libraries = re.findall(r"/\S+", run("ldd", "/bin/dash"))
    rename = ("--transform", "s,bin/dash,bin/sh,;s,bin/busybox,bin/cat,")
    run("tar", "-chf", str(archive), *rename, "/bin/dash", "/bin/busybox", *libraries)
    run("tar", "-rhf", str(archive), "/bin/busybox")
    workload = Workload(
        name="web",
        image=signed(box.podman("import", "-q", str(archive), "localhost/d:1").strip()),
        env={"discovery.type": "single-node"},
        secrets={"token": "$TOKEN"},
        command=("/bin/busybox", "sleep", "1h"),
    )
    container = await device.running(a_replica(workload=workload, secrets="p"))
    expected = {b"discovery.type=single-node", b"TOKEN=" + VALUES["token"]}
    assert expected <= set(environment(container))


async def test_a_secret_file_does_not_hide_its_folder(device, web):
    """It is rotated without a restart, and comes back after a power cut."""
    secrets = {"token": "/www/.env"}

    def read(container: Container) -> str:
        paths = ("/www/index.html", "/www/.env")
        return device.box.podman("exec", container.id, "cat", *paths)

    def wanted(version: str) -> Replica:
        replica = with_secrets(web, secrets, version)
        workload = msgspec.structs.replace(replica.workload, user="web")
        return msgspec.structs.replace(replica, workload=workload)

    before = await device.running(wanted("p"))
    assert read(before) == "hello" + VALUES["token"].decode()
    assert_hidden(device, before, VALUES["token"])
    await power_cut(device, before)
    restarted = await device.running(wanted("p"))
    assert read(restarted) == "hello" + VALUES["token"].decode()
    await device.settle(wanted("q"), values={"token": b"new"})
    after = await device.one(wanted("q"))
    assert (read(after), after.id, after.process_key) == (
        "hellonew",
        before.id,
        restarted.process_key,
    )


@pytest.mark.long
async def test_readable_secrets_are_read_like_plain_files(device, web):
    """Any user can read them; other secrets stay private to the image's user."""
    secrets = {
        "readable-key": "/tls/key.pem",
        "readable-env": "/.env",
        "readable-data": "/data/key",
        "token": "/etc/token",
    }
    workload = Workload(
        name="web",
        image=web,
        command=SLEEP,
        secrets=secrets,
        files={"/tls/cert.pem": "cert "},
        volumes=(Volume(source="data", target="/data"),),
    )
    wanted = a_replica(workload=workload, secrets="p")
    await device.settle(wanted, values={name: f"{name} ".encode() for name in secrets})
    as_user = ("exec", "--user=web", (await device.one(wanted)).id, "cat")
    read = device.box.podman(*as_user, "/tls/cert.pem", *list(secrets.values())[:3])
    assert read.split() == ["cert", "readable-key", "readable-env", "readable-data"]
    with pytest.raises(AssertionError, match="Permission denied"):
        device.box.podman(*as_user, "/etc/token")


@pytest.mark.long
async def test_a_folder_that_hides_nothing_is_rotated_atomically(device, web):
    """A program that has the old file open reads the old value to its end."""
    secrets = {"token": "/keys/token"}
    container = await device.running(with_secrets(web, secrets))
    with Path(f"/proc/{container.pid}/root/keys/token").open("rb") as file:
        await device.settle(with_secrets(web, secrets, "q"), values={"token": b"new"})
        assert file.read() == VALUES["token"]
    assert device.box.podman("exec", container.id, "cat", "/keys/token") == "new"


async def test_removing_a_replica_removes_its_secrets(device, web):
    await device.settle(with_secrets(web, {"token": "/run/secrets/token"}))
    await device.settle()
    assert list(device.vault.root.iterdir()) == []


@pytest.mark.long
async def test_secrets_of_an_unknown_user_are_refused(device, web):
    workload = Workload(name="web", image=web, user="nobody-here", command=SLEEP)
    wanted = a_replica(workload=workload)
    await device.runtime.create(wanted)
    with pytest.raises(RuntimeFailure, match="nobody-here"):
        await device.runtime.process_owner(container_spec.container_name(wanted))


async def test_reload_signal_follows_a_new_value_once(device, web):
    script = "trap 'cat /run/tls/token >>/tmp/read' HUP; : >/tmp/read; while :; do sleep 0.05; done"
    secrets = {"token": "/run/tls/token"}
    workload = Workload(
        name="web", image=web, secrets=secrets, command=("sh", "-c", script), reload="SIGHUP"
    )
    before = await device.running(a_replica(workload=workload, secrets="p"))
    rotated = a_replica(workload=workload, secrets="q")
    await device.settle(rotated, values={"token": b"new"})
    read = Path(f"/proc/{before.pid}/root/tmp/read")
    await until(lambda: bool(read.read_text()))
    assert not (await device.plan(rotated)).actions
    assert read.read_text() == "new"
    assert (await device.one(rotated)).process_key == before.process_key
