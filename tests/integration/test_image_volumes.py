"""Data in an image's `VOLUME` on a real Podman, through each kind of replacement."""

import os
import signal
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from edge.errors import RuntimeFailure
from edge.model import Image, Run, Tmpfs, Volume, Workload
from node.containers import container_spec, processes
from node.containers.actions import Create
from node.containers.podman_api import PodmanApi, PodmanRequest
from node.containers.replica import Container, JobAttempt, Replica
from node.containers.volume_store import VolumeStore
from node.reconcile import perform, planner
from node.reconcile.planner import PlannerInput
from tests.support.podman_device import SLEEP, VALUES, Device, device_on, signed, until, words
from tests.support.replicas import a_replica

DATA = "/var/db/data"


@pytest.fixture(scope="module")
def image(box) -> Image:
    """An image that declares its data folder, as those of databases do."""
    changes = ("CMD " + words(SLEEP), f"VOLUME {DATA}/")
    return signed(box.make_image("localhost/db:1", *changes))


@pytest.fixture
def device(box) -> Iterator[Device]:
    """A device without volumes."""
    box.podman("volume", "prune", "--force")
    with device_on(box) as device:
        yield device
    box.podman("volume", "prune", "--force")


def db(image: Image, version: int = 1, slot: str = "db/db.1", **changes) -> Replica:
    """Return a replica whose container differs in each revision."""
    workload = Workload(name="db", image=image, env={"V": str(version)}, **changes)
    return a_replica(slot, version, workload=workload)


def first(replica: Replica) -> Replica:
    """Return a replica that starts beside the one it replaces."""
    return replace(replica, starts_first=True)


def write(device: Device, replica: Replica, text: str) -> None:
    """Write into the data folder of a replica's container."""
    name = container_spec.container_name(replica)
    device.box.podman("exec", name, "sh", "-c", f"echo {text} > {DATA}/table")


def read(device: Device, replica: Replica) -> str:
    """Return what is in the data folder of a replica's container."""
    command = f"cat {DATA}/table; true"
    name = container_spec.container_name(replica)
    return device.box.podman("exec", name, "sh", "-c", command).strip()


async def started(device: Device, replica: Replica, text: str) -> Container:
    """Run a replica and write its data."""
    container = await device.running(replica)
    write(device, replica, text)
    return container


async def contents(device: Device) -> list[str]:
    """Return the data in each listed volume."""
    inventory = VolumeStore(PodmanApi(device.box.url)).list_volumes()
    texts = []
    for each in await device.runtime.volumes():
        name = inventory.podman_volume_name(each.deployment, each.volume)
        table = f"{inventory.podman[name].mountpoint}/table"
        texts.append(device.box.run_inside("sh", "-c", f"cat {table}; true").strip())
    return sorted(texts)


def create_as_before(device: Device, replica: Replica) -> str:
    """Create a container as release 0.2.0 did: Podman adds an anonymous volume."""
    spec = container_spec.build_podman_spec(replica, device.host)
    PodmanApi(device.box.url).send_request(PodmanRequest("POST", "/containers/create", body=spec))
    return spec["name"]


async def start_as_before(device: Device, replica: Replica, text: str) -> None:
    """Run a container of release 0.2.0, and write its data."""
    await device.runtime.start(create_as_before(device, replica))
    write(device, replica, text)


def remove_as_before(device: Device, replica: Replica) -> None:
    """Remove a container as release 0.2.0 did: with its anonymous volumes."""
    query = {"force": "true", "timeout": "0", "volumes": "true"}
    path = f"/containers/{container_spec.container_name(replica)}"
    PodmanApi(device.box.url).send_request(PodmanRequest("DELETE", path, query))


async def test_data_survives_an_update_and_a_removal(device, image):
    """The named volume is one folder too high. A removal is a delete or scale to 0."""
    high = (Volume(source="db", target="/var/db"),)
    await started(device, db(image, volumes=high), "rows")
    await device.settle(db(image, 2, volumes=high))
    assert read(device, db(image, 2)) == "rows"
    await device.settle()
    assert {each.slot for each in await device.runtime.volumes()} == {"", "db/db.1"}
    await Device(device.box).settle(db(image, 4, volumes=high))
    assert read(device, db(image, 4)) == "rows"


@pytest.mark.long
async def test_data_survives_the_repair_of_a_container(device, image):
    """Its monitor and its process were killed, so it is removed and created again."""
    old = await started(device, db(image), "rows")
    for pid in (device.conmon(old), old.pid):
        os.kill(pid, signal.SIGKILL)
    await until(lambda: not processes.is_alive(old.pid, old.id))
    assert (await device.running(db(image))).id != old.id
    assert read(device, db(image)) == "rows"


@pytest.mark.long
async def test_a_secret_rotation_keeps_the_data_under_start_first(device, image):
    """No plan warns of it. The container is from an earlier, identical revision."""
    old = replace(db(image, secrets={"token": "$TOKEN"}), secrets="one")
    await started(device, old, "rows")
    rotated = first(replace(old, version=2, secrets="two"))
    await device.settle(rotated)
    assert read(device, rotated) == "rows"


@pytest.mark.long
@pytest.mark.parametrize("done", [1, 2, 3])
async def test_an_interrupted_update_keeps_the_data(device, image, done):
    """The daemon ends after the create, the stop or the start."""
    await started(device, db(image), "rows")
    for action in (await device.plan(db(image, 2))).actions[:done]:
        await perform.perform_action(action, device.runtime, device.vault, lambda _: VALUES)
    await Device(device.box).settle(db(image, 2))
    assert read(device, db(image, 2)) == "rows"
    assert await contents(device) == ["rows"]


async def test_two_replicas_do_not_share_their_data(device, image):
    """Two databases would corrupt one folder."""
    one, two = db(image), db(image, slot="db/db.2")
    await device.settle(one, two)
    write(device, one, "one")
    write(device, two, "two")
    one, two = db(image, 2), db(image, 2, slot="db/db.2")
    await device.settle(one, two)
    assert (read(device, one), read(device, two)) == ("one", "two")


@pytest.mark.long
async def test_start_first_gets_a_fresh_volume_and_a_rollback_the_old(device, image):
    """After the rollback, the old volume is the current one again."""
    await started(device, db(image), "old")
    await device.settle(first(db(image, 2)))
    assert read(device, db(image, 2)) == ""
    write(device, db(image, 2), "new")
    await device.settle(first(db(image)))
    assert read(device, db(image)) == "old"
    await device.settle()
    await device.settle(db(image, 4))
    assert read(device, db(image, 4)) == "old"
    assert await contents(device) == ["new", "old"]


@pytest.mark.long
async def test_blue_and_green_keep_their_own_data_through_a_rotation(device, image):
    """Blue's container is from an earlier, identical revision."""
    secrets = {"token": "$TOKEN"}
    original = replace(db(image, secrets=secrets), secrets="one")
    await started(device, original, "blue")
    blue = replace(original, version=2, is_blue=True)
    green = replace(db(image, 3, secrets=secrets), secrets="one")
    await device.settle(blue, green)
    assert read(device, green) == ""
    write(device, green, "green")
    blue, green = replace(blue, secrets="two"), replace(green, secrets="two")
    await device.settle(blue, green)
    assert (read(device, blue), read(device, green)) == ("blue", "green")


@pytest.mark.long
async def test_volumes_without_files_do_not_pile_up(device, image):
    """Many images declare a folder that they never write to."""
    for version in (1, 2, 3):
        await device.settle(first(db(image, version)))
    assert await contents(device) == [""]
    await device.settle()
    assert device.box.podman("volume", "ls", "-q") == ""


@pytest.mark.long
async def test_a_container_that_cannot_be_created_leaves_no_volume(device, image):
    """Placement would take it for data."""
    broken = db(image, volumes=(Volume(source="/no/such/folder", target="/x"),))
    with pytest.raises(RuntimeFailure):
        await device.settle(broken)
    assert await device.runtime.volumes() == ()


@pytest.mark.long
async def test_a_standby_device_gets_no_volume(device, image):
    """It only fetches the image; a container that an older release prepared goes."""
    create_as_before(device, db(image))
    for _ in range(2):
        seen = PlannerInput(snapshot=await device.look(db(image)), standbys=(db(image),))
        plan = planner.plan_container_actions((), seen, {}, device.host, 0.0)
        for action in plan.actions:
            assert not isinstance(action, Create)
            await device.runtime.perform(action)
    assert (await device.look()).containers == ()
    assert device.box.podman("volume", "ls", "-q") == ""


@pytest.mark.long
async def test_runs_of_a_job_start_empty_and_leave_nothing(device, image):
    """Each run would otherwise leave a volume, or see the files of the one before."""
    for run in ("db/db@1", "db/db@2"):
        job = db(image, run=Run())
        job = replace(job, attempt=JobAttempt(run=run, number=1))
        await device.runtime.create(job)
        await device.runtime.start(container_spec.container_name(job))
        assert read(device, job) == ""
        write(device, job, "scratch")
        await device.runtime.remove((await device.one(job)).id)
        assert device.box.podman("volume", "ls", "-q") == ""


@pytest.mark.long
async def test_tmpfs_on_the_path_opts_out(device, image):
    """Nothing is kept."""
    await started(device, db(image, tmpfs=(Tmpfs(target=DATA),)), "scratch")
    assert device.box.podman("volume", "ls", "-q") == ""


@pytest.mark.long
async def test_a_named_volume_added_later_leaves_the_old_one_listed(device, image):
    """It comes back when the named volume is taken out again."""
    await started(device, db(image), "old")
    named = db(image, 2, volumes=(Volume(source="data", target=DATA),))
    await started(device, named, "new")
    assert await contents(device) == ["new", "old"]
    await device.settle(db(image, 3))
    assert read(device, db(image, 3)) == "old"


async def test_an_anonymous_volume_is_adopted_without_a_restart(device, image):
    """It is listed at once, and the next revision gets it."""
    await start_as_before(device, db(image), "rows")
    assert (await device.plan(db(image))).actions == ()
    assert await contents(device) == ["rows"]
    await device.settle(db(image, 2))
    assert read(device, db(image, 2)) == "rows"
    assert await contents(device) == ["rows"]


@pytest.mark.long
async def test_an_anonymous_volume_outlives_its_container_until_removed(device, image):
    """The container is removed before the daemon has ever observed it."""
    await start_as_before(device, db(image), "rows")
    await device.runtime.remove(container_spec.container_name(db(image)))
    (kept,) = await device.runtime.volumes()
    by_name = (Volume(source=kept.volume, target=DATA),)
    renamed = db(image, 2, slot="db/other.1", volumes=by_name)
    await device.settle(renamed)
    assert read(device, renamed) == "rows"
    store = VolumeStore(PodmanApi(device.box.url))
    with pytest.raises(RuntimeFailure):
        store.remove("db", kept.volume)
    await device.settle()
    store.remove("db", kept.volume)
    assert device.box.podman("volume", "ls", "-q") == ""
    assert device.box.podman("ps", "--all", "-q") == ""


@pytest.mark.long
async def test_an_update_that_the_older_release_began_keeps_the_data(device, image):
    """It created the new container with an empty anonymous volume."""
    await start_as_before(device, db(image), "rows")
    create_as_before(device, db(image, 2))
    await device.settle(db(image, 2))
    assert read(device, db(image, 2)) == "rows"
    assert len(await device.runtime.volumes()) == 1


@pytest.mark.long
async def test_no_data_is_lost_by_a_rollback_of_the_daemon(device, image):
    """The older release replaces the container, and would delete the adopted volume."""
    await start_as_before(device, db(image), "before")
    await device.settle(db(image, 2))
    remove_as_before(device, db(image, 2))
    await start_as_before(device, db(image, 3), "meanwhile")
    upgraded = Device(device.box)
    await upgraded.settle(db(image, 4))
    assert read(upgraded, db(image, 4)) == "meanwhile"
    assert await contents(upgraded) == ["before", "meanwhile"]


@pytest.mark.long
async def test_a_relative_volume_path_is_kept_too(device):
    """`VOLUME data` is valid in a Dockerfile."""
    changes = ("CMD " + words(SLEEP), f"VOLUME {DATA.lstrip('/')}")
    image = signed(device.box.make_image("localhost/relative:1", *changes))
    await started(device, db(image), "rows")
    await device.settle(db(image, 2))
    assert read(device, db(image, 2)) == "rows"
    assert await contents(device) == ["rows"]
