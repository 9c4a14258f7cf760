"""`Runtime` over Podman's API: what to ask for, and how its answers are read.

- A look is one list of containers and, for each wanted image not yet seen, whether it
  is here and its `VOLUME` paths. The hot path of a deploy is create and start.
- Images are created from by ID, so whoever moves a name on this device changes nothing.
- A container whose monitor died can be removed only at the second try (Podman 4.3:
  the first finds out that it is not running); see docs/adr/0009-crash-repair.md.

Calls block in podman-py; each runs in a thread of its own.
"""

import asyncio
import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Any, assert_never, cast

import msgspec

from edge.errors import EdgeError, RuntimeFailure
from edge.model import Image, PlatformImage, Port, Protocol, Tmpfs
from edge.trust import host
from node.containers import (
    container_spec,
    covers,
    podman_api,
    processes,
    secret_mounts,
    user_ids,
)
from node.containers.actions import (
    ContainerAction,
    Create,
    Pull,
    Reload,
    Remove,
    Start,
    Stop,
)
from node.containers.config import run_files
from node.containers.config.config_files import ConfigFiles
from node.containers.container_spec import Host
from node.containers.covers import Shown
from node.containers.ends.last_runs import LastRuns, Run
from node.containers.image_volume_mounts import ImageVolumeMounts
from node.containers.logs.log_folders import LogFolders
from node.containers.machines.machine_spec import DISK_LABEL
from node.containers.network import cable
from node.containers.network.cables import Cables
from node.containers.network.ipv6 import OwnNetwork
from node.containers.podman_api import NOT_FOUND, Call, PodmanApi, Reply
from node.containers.private import Private
from node.containers.replica import Container, Replica, Sighting
from node.containers.runtime import Detour
from node.containers.secret_setup import SecretSetup
from node.containers.store import image_store
from node.containers.store.image_store import ImageStore
from node.containers.stored_volumes import StoredVolume
from node.containers.user_ids import UserIds
from node.containers.volume_store import VolumeStore
from node.device import devfs

STOP_MARGIN = 30.0
"""Seconds beyond its stop timeout that Podman gets to stop a container."""
STOP_MAX = 3600.0 + STOP_MARGIN  # `Workload.stop_after` allows an hour
COUNT_AFTER = 600.0
"""Seconds to read a large image's folders from a slow card."""
WAKE_EVERY = 3.0
"""Seconds; Podman's service stays for at least that long after a question."""
LOG_AFTER = 5.0
"""Seconds of silence in a log: a version is not given up for want of it."""
FRAME = 8
"""Bytes before each piece of a log: its stream, three of nothing, its length."""
ADDRESSES = ("IPAddress", "GlobalIPv6Address")  # where a container is asked, in order


class _Listed(msgspec.Struct, frozen=True):
    """What we read of one entry of Podman's list of containers."""

    id: str = msgspec.field(name="Id")
    names: tuple[str, ...] | None = msgspec.field(name="Names", default=())
    labels: dict[str, str] | None = msgspec.field(name="Labels", default=None)
    state: str = msgspec.field(name="State", default="")
    pid: int = msgspec.field(name="Pid", default=0)
    exit_code: int = msgspec.field(name="ExitCode", default=0)
    started_at: int = msgspec.field(name="StartedAt", default=0)
    exited_at: int = msgspec.field(name="ExitedAt", default=0)
    image_id: str = msgspec.field(name="ImageID", default="")
    ports: tuple[dict[str, Any], ...] | None = msgspec.field(name="Ports", default=())


class PodmanRuntime:
    """Podman behind one socket, for one node of one fleet."""

    def __init__(self, url: str, host: Host, private: Private | None = None) -> None:
        """Remember where; nothing is connected or imported before the first call.

        ``private`` is what containers must not see of this device.
        """
        self._private = private or Private()
        self._store: Path | None = None
        self._registries: Mapping[str, Any] = {}
        self._api = PodmanApi(url)
        self._last_runs = LastRuns(self._api)
        self._host = host
        self._own_network = OwnNetwork(api=self._api)
        self.cables = Cables(Path(host.networks))
        self._images = ImageStore(self._api)
        self._image_volumes = ImageVolumeMounts(self._api, host.fleet)
        self.logs = LogFolders(host.logs)
        self._files = ConfigFiles(host.files)
        self._secrets = SecretSetup(self._api, host)
        self._running_commands: dict[str, str] = {}
        self._woken_at = float("-inf")

    async def load(self) -> None:
        """Import what the first call needs, off the loop; harmless to leave out."""
        await podman_api.call(self._api.load)

    def wake(self) -> None:
        """Have Podman's service start: it will be needed in a moment.

        On an idle device that takes a tenth of a second: about as long as judging and
        storing a deployment does.
        """
        now = asyncio.get_running_loop().time()
        if now - self._woken_at > WAKE_EVERY:
            self._woken_at = now
            Thread(target=self._ping, name="wake", daemon=True).start()

    def _ping(self) -> None:
        with suppress(EdgeError):  # whoever needs it will say so
            self._api.call(Call("GET", "/_ping"))

    async def observe(self, images: Iterable[str]) -> Sighting:
        """Return our containers, and which of these image IDs are here."""
        return await podman_api.call(self._observe, tuple(sorted(images)))

    async def perform(self, action: ContainerAction) -> tuple[str, ...]:
        """Do what an action says; return what Podman warned of."""
        match action:
            case Pull():
                await self.pull(action.image, action.platform)
            case Create():
                return await self.create(action.replica, action.replaces)
            case Reload():
                await self.reload(action)
            case Start():
                await self.start(action.container)
            case Stop():
                await self.stop(action.container, is_immediate=action.is_immediate)
            case Remove():
                await self.remove(action.container)
            case _:
                assert_never(action)
        return ()

    async def pull(
        self, image: Image, platform: PlatformImage, detour: Detour | None = None
    ) -> str:
        """Fetch what was signed for this device; refuse and remove anything else."""
        return await podman_api.call(self._images.pull, image, platform, detour)

    async def create(
        self, replica: Replica, replaces: Collection[Container] = ()
    ) -> tuple[str, ...]:
        """Create a replica's container; return what Podman warned of.

        It may take over the image volumes of the containers in ``replaces``.
        """
        sources = (each.source for each in replica.workload.volumes)
        if self._store is None and any(map(host.is_path, sources)):
            await self.store()
        self._make_telemetry_folder(replica)
        if texts := replica.workload.files:
            name = container_spec.name(replica)
            await asyncio.to_thread(self._files.write, name, texts)
        if replica.attempt:
            await asyncio.to_thread(run_files.prepare, self._host.handed, replica)
        places = self._private.covers(replica.workload)
        known = devfs.given(replica.workload)
        joint = self.cables.joint(replica, container_spec.name(replica))
        spec = container_spec.render(replica, self._host, places, known, joint)
        if replica.workload.secrets:
            spec = await podman_api.call(self._adapt_to_secrets, spec, replica)
        return await podman_api.call(self._create_with_volumes, spec, replica, replaces)

    async def reload(self, action: Reload) -> None:
        """Write files into a container that is there; tell its program if it runs."""
        texts = action.replica.workload.files
        await asyncio.to_thread(self._files.rewrite, action.name, texts)
        if action.signal:
            path = f"/containers/{action.container}/kill"
            await self._call(Call("POST", path, query={"signal": action.signal}))
        await asyncio.to_thread(self._files.told, action.name, texts)

    async def start(self, container: str) -> None:
        """Start a container; its own counter of repairs starts again with it.

        One that covers a folder which is gone (it was in /run, before a power cut) can
        never start again: it is removed, and the next look creates another. So is one
        on a network that this device cannot have.
        """
        try:
            await self._call(Call("POST", f"/containers/{container}/start"))
        except RuntimeFailure as error:
            is_at_fault = self._own_network.is_at_fault
            if await self._covers_nothing(container) or await podman_api.call(
                is_at_fault, container, str(error)
            ):
                await self.remove(container)
            raise

    async def stop(self, container: str, *, is_immediate: bool) -> None:
        """Stop a container by its own signal and timeout, or by SIGKILL."""
        query = {"timeout": "0"} if is_immediate else {}
        path = f"/containers/{container}/stop"
        request = Call("POST", path, query=query, within=STOP_MAX)
        await self._call(request, missing_is_fine=True)

    async def remove(self, container: str) -> None:
        """Remove a container in any state; a service's data in volumes stays."""
        await podman_api.call(self._remove, container)

    async def volumes(self) -> tuple[StoredVolume, ...]:
        """Return the named and image volumes of all deployments, without sizes."""
        return (await podman_api.call(VolumeStore(self._api).inventory)).stored()

    async def owner(self, container: str) -> UserIds:
        """Return the user and group of a container's process, running or not."""
        return await podman_api.call(self._owner, container)

    async def mount_points(self, container: str) -> frozenset[str]:
        """Return the paths in a container at which something is mounted."""
        answer = await self._call(Call("GET", f"/containers/{container}/json"))
        return frozenset(e["Destination"] for e in answer.json().get("Mounts") or ())

    async def address(self, container: str) -> str:
        """Return a running container's IP address, "" if it has none."""
        answer = await self._call(Call("GET", f"/containers/{container}/json"))
        shown = answer.json()
        labels = (shown.get("Config") or {}).get("Labels") or {}
        if own := labels.get(cable.ADDRESS_LABEL):
            return str(own)
        settings = shown.get("NetworkSettings") or {}
        networks = (settings.get("Networks") or {}).values()
        every = [settings, *networks]
        found = [each.get(key) for key in ADDRESSES for each in every]
        return str(next(filter(None, found), ""))

    async def identify(self, container: str) -> tuple[str, Path]:
        """Return a container's full ID, and the file that names its first process."""
        answer = await self._call(Call("GET", f"/containers/{container}/json"))
        shown = answer.json()
        return str(shown["Id"]), Path(shown["PidFile"])

    async def execute(
        self, container: str, command: Iterable[str], *, within: float
    ) -> int:
        """Run a command in a container and return its exit code.

        One that is still running blocks the next: it cannot be killed through the API,
        and a pile of them would be the workload's end.
        """
        await self._check_finished(container)
        body = {"Cmd": list(command), "AttachStdout": True, "AttachStderr": True}
        made = await self._call(
            Call("POST", f"/containers/{container}/exec", body=body)
        )
        session = str(made.json()["Id"])
        self._running_commands[container] = session
        await self._call(Call("POST", f"/exec/{session}/start", body={}, within=within))
        ended = await self._call(Call("GET", f"/exec/{session}/json"))
        del self._running_commands[container]
        return int(ended.json()["ExitCode"])

    async def log(self, container: str, *, lines: int) -> bytes:
        """Return the last lines a container wrote, running or not."""
        query = {"stdout": "true", "stderr": "true", "tail": str(lines)}
        path = f"/containers/{container}/logs"
        answer = await self._call(Call("GET", path, query, within=LOG_AFTER))
        return _unframed(answer.body)

    async def written(self, container: str) -> int:
        """Return how many bytes a container wrote into its own file system.

        A file counts with its whole length. Podman reads those of the image as well.
        """
        path, query = f"/containers/{container}/json", {"size": "true"}
        answer = await self._call(Call("GET", path, query, within=COUNT_AFTER))
        return int(answer.json().get("SizeRw") or 0)

    async def has_image(self, image_id: str) -> bool:
        """Return whether an image is here at this moment, whoever brought it."""
        return await podman_api.call(self._images.has_now, image_id)

    async def discard(self, image_id: str, repositories: Collection[str]) -> bool:
        """Remove an image if it has no names but ours; never by force."""
        return await podman_api.call(
            self._images.discard, image_id, frozenset(repositories)
        )

    async def store(self) -> Path:
        """Return the folder images are kept in."""
        if self._store is not None:
            return self._store
        return Path((await self.info())["store"]["graphRoot"])

    async def registries(self) -> Mapping[str, Any]:
        """Return what this device's set-up says of registries, in Podman's words."""
        await self.store()
        return self._registries

    async def info(self) -> Mapping[str, Any]:
        """Return what Podman says of itself; it takes half a second for that."""
        found: Mapping[str, Any] = (await self._call(Call("GET", "/info"))).json()
        own = map(found["store"].get, ("graphRoot", "runRoot", "volumePath"))
        self._private.add(*filter(None, own))
        self._registries = found.get("registries") or {}
        self._store = Path(found["store"]["graphRoot"])
        return found

    async def _covers_nothing(self, container: str) -> bool:
        """Return whether what lies under one of its empty folders is gone."""
        request = Call("GET", f"/containers/{container}/json")
        answer = await self._call(request, missing_is_fine=True)
        if answer.status == NOT_FOUND:
            return False
        shown = answer.json()
        binds = [
            Shown(each["Source"], each["Destination"])
            for each in shown.get("Mounts") or ()
            if each["Type"] == "bind"
        ]
        places = shown["HostConfig"].get("Tmpfs") or ()
        return not all(map(os.path.isdir, covers.covered(binds, places)))

    async def _call(self, request: Call, *, missing_is_fine: bool = False) -> Reply:
        return await podman_api.call(
            self._api.call, request, missing_is_fine=missing_is_fine
        )

    def _observe(self, images: tuple[str, ...]) -> Sighting:
        answer = self._api.call(podman_api.CONTAINERS)
        listed = _decode(answer, list[_Listed])
        self._last_runs.only(entry.id for entry in listed)
        self.logs.only(name for entry in listed for name in entry.names or ())
        self._files.only(name for entry in listed for name in entry.names or ())
        ours = [each for entry in listed if (each := self._container(entry))]
        self.cables.look(ours)
        here = frozenset(image for image in images if self._images.has(image))
        return Sighting(
            containers=self._with_image_volumes(ours),
            images=here,
            volume_paths={e: paths for e in here if (paths := self._volume_paths(e))},
            used=frozenset(image_store.with_prefix(entry.image_id) for entry in listed)
            | {each.disk_id for each in ours if each.disk_id},
            foreign=len(listed) - len(ours),
        )

    def _with_image_volumes(self, containers: list[Container]) -> tuple[Container, ...]:
        """Return containers with their image volumes; older revisions adopt first."""
        self._image_volumes.only({each.id for each in containers})
        observed = {
            each.id: self._image_volumes.observe(each)
            for each in sorted(containers, key=lambda each: each.version)
            if each.attempt is None and self._volume_paths(each.image_id)
        }
        return tuple(observed.get(each.id, each) for each in containers)

    def _volume_paths(self, image_id: str) -> tuple[str, ...]:
        try:
            return self._images.volume_paths(image_id)
        except RuntimeFailure:  # one damaged image must not stop all observation
            return ()

    def _container(self, entry: _Listed) -> Container | None:
        identity = container_spec.read_labels(entry.labels, self._host.fleet)
        if identity is None:
            return None
        labels = entry.labels or {}
        address = labels.get(cable.ADDRESS_LABEL, "")
        last = self._last_runs.of(
            Run(entry.id, entry.state, entry.pid, entry.exit_code, entry.started_at)
        )
        return Container(
            id=entry.id,
            name=(entry.names or ("",))[0],
            slot=identity.slot,
            deployment=identity.deployment,
            workload=identity.workload,
            version=identity.version,
            term=identity.term,
            spec="" if devfs.have_moved(identity.devices) else identity.spec,
            image_id=image_store.with_prefix(entry.image_id),
            disk_id=labels.get(DISK_LABEL, ""),
            state=entry.state,
            pid=entry.pid,
            is_alive=processes.is_alive(entry.pid, entry.id),
            exit_code=entry.exit_code,
            started_at=max(0, entry.started_at),
            exited_at=max(0, entry.exited_at),
            attempt=container_spec.read_attempt(labels),
            repair_pending=last.repair_pending,
            ending=last.ending,
            ports=cable.read(labels.get(cable.PORTS_LABEL, ""))
            if address
            else tuple(_ports(entry.ports or ())),
            address=address,
            has_device_shell=secret_mounts.SHELL_LABEL in labels,
            host_name=labels.get(cable.NAME_LABEL, ""),
            files=self._files.digest((entry.names or ("",))[0]),
        )

    def _make_telemetry_folder(self, replica: Replica) -> None:
        if replica.workload.telemetry:
            folder = container_spec.telemetry_folder(replica, self._host)
            Path(folder).mkdir(parents=True, exist_ok=True)

    def _remove(self, container: str) -> None:
        with self._image_volumes.removing(container) as is_disposable:
            # Docker's word for it is "v"; here that would be ignored.
            volumes = "true" if is_disposable else "false"
            query = {"force": "true", "timeout": "0", "volumes": volumes}
            request = Call("DELETE", f"/containers/{container}", query=query)
            try:
                self._api.call(request, missing_is_fine=True)
            except RuntimeFailure:
                # The first try told Podman that the process is gone; this one removes.
                self._api.call(request, missing_is_fine=True)

    def _create_with_volumes(
        self, spec: Mapping[str, Any], replica: Replica, replaces: Collection[Container]
    ) -> tuple[str, ...]:
        image_id = image_store.with_prefix(spec["image"])
        try:
            declared = self._images.volume_paths(image_id)
        except RuntimeFailure:
            self._images.doubt(image_id)
            raise
        with self._image_volumes.creating(spec, replica, declared, replaces) as full:
            return self._create(full, replica.workload.tmpfs)

    def _create(
        self, spec: Mapping[str, Any], tmpfs: Iterable[Tmpfs]
    ) -> tuple[str, ...]:
        joined = self._own_network.join(spec)
        request = Call("POST", "/containers/create", body=joined)
        try:
            answer = self._api.call(request)
        except RuntimeFailure:
            # Its image may be gone: the next look asks instead of remembering.
            self._images.doubt(image_store.with_prefix(spec["image"]))
            self._images.doubt(spec["labels"].get(DISK_LABEL, ""))
            if not self._was_half_made(spec["name"]):
                raise
            answer = self._api.call(request)
        for each in tmpfs:
            query, path = {"path": each.target}, f"/containers/{spec['name']}/archive"
            self._api.call(Call("PUT", path, query, container_spec.folder(each)))
        return tuple(str(each) for each in answer.json().get("Warnings") or ())

    def _adapt_to_secrets(
        self, spec: dict[str, Any], replica: Replica
    ) -> dict[str, Any]:
        try:
            return self._secrets.adapt(spec, replica)
        except RuntimeFailure:
            # Its image may be gone: the next look asks instead of remembering.
            self._images.doubt(image_store.with_prefix(spec["image"]))
            raise

    def _was_half_made(self, name: str) -> bool:
        """Remove what a power cut in the middle of a creation left under a name.

        Podman keeps its files and so its name, lists it nowhere, and would refuse the
        name for ever.
        """
        path = f"/containers/{name}"
        known = self._api.call(Call("GET", f"{path}/exists"), missing_is_fine=True)
        if known.status != NOT_FOUND:
            return False
        request = Call("DELETE", path, query={"force": "true"})
        return self._api.call(request, missing_is_fine=True).status != NOT_FOUND

    def _owner(self, container: str) -> UserIds:
        answer = self._api.call(Call("GET", f"/containers/{container}/json"))
        user = str(answer.json()["Config"].get("User") or "")
        if user_ids.is_plain(user):
            return user_ids.resolve(user, "", "")
        passwd = self._account_file(container, "/etc/passwd")
        group = self._account_file(container, "/etc/group")
        return user_ids.resolve(user, passwd, group)

    def _account_file(self, container: str, path: str) -> str:
        """Return a small text file of a container, "" if it has none."""
        request = Call("GET", f"/containers/{container}/archive", {"path": path})
        answer = self._api.call(request, missing_is_fine=True)
        return "" if answer.status == NOT_FOUND else user_ids.only_file(answer.body)

    async def _check_finished(self, container: str) -> None:
        session = self._running_commands.get(container)
        if session is None:
            return
        answer = await self._call(
            Call("GET", f"/exec/{session}/json"), missing_is_fine=True
        )
        if answer.status != NOT_FOUND and answer.json()["Running"]:
            problem = "cannot run the health command: the one before has not ended"
            raise RuntimeFailure(problem)


def _decode(answer: Reply, shape: type[list[_Listed]]) -> list[_Listed]:
    try:
        return msgspec.json.decode(answer.body, type=shape)
    except msgspec.MsgspecError as error:
        raise RuntimeFailure(f"cannot read Podman's list: {error}") from error


def _ports(entries: Iterable[Mapping[str, Any]]) -> Iterable[Port]:
    for entry in entries:
        # One entry may stand for a range of consecutive ports.
        for offset in range(int(entry.get("range") or 1)):
            yield Port(
                host=int(entry["host_port"]) + offset,
                container=int(entry["container_port"]) + offset,
                protocol=cast(Protocol, entry["protocol"]),  # Podman's words are ours
                address=str(entry.get("host_ip") or ""),
            )


def _unframed(body: bytes) -> bytes:
    """Return a log without what says which stream each piece of it is of."""
    pieces, at = [], 0
    while len(body) >= at + FRAME:
        end = at + FRAME + int.from_bytes(body[at + 4 : at + FRAME], "big")
        pieces.append(body[at + FRAME : end])
        at = end
    return b"".join(pieces)
