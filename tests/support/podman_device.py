"""A minimal reconcile loop on a real Podman."""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from edge.model import Image, PlatformImage, Workload
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.log_config import LogLocations
from node.containers.podman_runtime import PodmanRuntime
from node.containers.replica import Container, Replica, RuntimeSnapshot
from node.containers.vault import Vault
from node.device import facts, hardware
from node.reconcile import perform, planner
from node.reconcile.planner import PlannerInput, ReconcilePlan
from tests.support import labs
from tests.support.podman_box import PodmanBox, run
from tests.support.replicas import a_replica

SERVE = ("httpd", "-f", "-p", "80", "-h", "/www")
SLEEP = ("sleep", "1000")
VALUES = {"token": b"hunter2 is not on disk"}


def words(command: tuple[str, ...]) -> str:
    """Return a command the way an image's configuration spells it."""
    return msgspec.json.encode(command).decode()


def signed(image_id: str, **changes: Any) -> Image:
    """Return an image that is already here, pinned by its ID."""
    full = image_id if image_id.startswith("sha256:") else f"sha256:{image_id}"
    platform = PlatformImage(architecture=facts.architecture(), manifest=full, image_id=full)
    made = Image(reference="localhost/web", digest=full, platforms=(platform,))
    return msgspec.structs.replace(made, **changes)


def replica(image: Image, **changes: Any) -> Replica:
    """Return a replica of a workload called ``web`` on a real image."""
    return a_replica(workload=Workload(name="web", image=image, **changes))


def workload_pid(container: Container) -> int:
    """Return the workload's own process: the child of the container's init."""
    children = Path(f"/proc/{container.pid}/task/{container.pid}/children")
    return int(children.read_text().split()[0])


PATIENCE = 60.0  # seconds


async def until(condition: Callable[[], bool]) -> float:
    """Wait until the condition is true; return the elapsed seconds."""
    began = time.monotonic()
    labs.wait(condition, "the condition", within=PATIENCE, every=0.005)
    return time.monotonic() - began


class Device:
    """Observes, plans and performs actions until the containers have converged."""

    def __init__(self, box: PodmanBox) -> None:
        self.box = box
        self.vault = Vault(box.folder / "secrets")
        self.host = HostSettings(
            fleet="shop",
            node="n1",
            architecture=facts.architecture(),
            secrets=str(self.vault.root),
            logs=LogLocations(str(box.folder / "logs"), str(box.folder / "memory")),
            unlimited=hardware.missing_cgroup_controllers(facts.FILESYSTEM_ROOT),
            metrics_folder=str(box.folder / "published"),
            files=str(box.folder / "files"),
        )
        self.runtime = PodmanRuntime(box.url, self.host)
        self.history: planner.RestartHistory = {}

    async def look(self, *wanted: Replica) -> RuntimeSnapshot:
        ids = {container_spec.image_id(each, self.host.architecture) for each in wanted}
        return await self.runtime.list_containers_and_images(ids)

    async def plan(self, *wanted: Replica, **observed: Any) -> ReconcilePlan:
        sighting = await self.look(*wanted)
        provided = self.vault.digests()
        seen = PlannerInput(snapshot=sighting, secret_digests=provided, **observed)
        now = time.monotonic()
        plan = planner.plan_container_actions(wanted, seen, self.history, self.host, now)
        self.history = plan.history
        return plan

    async def settle(self, *wanted: Replica, values=VALUES) -> ReconcilePlan:
        """Do what is planned until nothing is; give Podman time where it needs some."""
        for _ in range(100):
            plan = await self.plan(*wanted)
            if not plan.actions and all(s.state == "running" for s in plan.statuses):
                return plan
            for action in plan.actions:
                await perform.perform_action(action, self.runtime, self.vault, lambda _: values)
            if not plan.actions:
                time.sleep(0.05)
        raise AssertionError(f"did not settle: {plan.statuses}")

    async def one(self, wanted: Replica) -> Container:
        (found,) = (await self.look(wanted)).containers
        return found

    async def running(self, wanted: Replica) -> Container:
        await self.settle(wanted)
        return await self.one(wanted)

    def conmon(self, container: Container) -> int:
        shown = self.box.podman("inspect", "--format={{.State.ConmonPid}}", container.id)
        return int(shown)


async def until_command_is(device, container, *, running):
    """Wait until `sleep 600` is or is not running, without blocking the event loop."""

    def has_happened():
        script = "cat /proc/[0-9]*/cmdline; true"
        output = device.box.podman("exec", container.id, "sh", "-c", script)
        return ("sleep\x00600" in output) == running

    await asyncio.to_thread(lambda: asyncio.run(until(has_happened)))


@contextmanager
def device_on(box: PodmanBox) -> Iterator[Device]:
    """Yield a device on the box; remove its containers and secrets afterwards."""
    device = Device(box)
    device.vault.ensure_tmpfs()
    try:
        yield device
    finally:
        box.podman("rm", "--all", "--force", "--time=0")
        run("umount", str(device.vault.root))
