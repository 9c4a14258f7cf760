"""The `Runtime` implementation that uses Podman's API.

- Each reconcile pass lists the containers once, and checks each image not seen before for presence
  and `VOLUME` paths. A deploy's hot path is create and start.
- Containers are created by image ID, so retagging an image has no effect.
- Removing a container whose conmon died takes two tries in Podman 4.3: the first only detects that
  it has stopped. See docs/adr/0009-crash-repair.md.

Calls block in podman-py, so each runs in its own thread.
"""

import asyncio
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from threading import Lock, Thread
from typing import Any, assert_never, cast

import msgspec

from edge.documents import Deployment
from edge.errors import EdgeError, RuntimeFailure
from edge.model import Image, PlatformImage, Port, Protocol, Tmpfs, image_keys
from edge.util import decoding
from node.containers import (
    container_spec,
    image_store,
    log_rotation,
    masked_paths,
    mounted_images,
    parent_cgroup,
    podman_api,
    processes,
    secret_mounts,
    user_ids,
    var_run,
)
from node.containers.actions import ContainerAction, Create, Pull, Reload, Remove, Start, Stop
from node.containers.config import run_files
from node.containers.config.config_files import ConfigFiles
from node.containers.container_spec import HostSettings
from node.containers.creations import CreationTracker
from node.containers.exit_status import ExitTracker, ProcessInfo
from node.containers.image_paths import ImagePaths
from node.containers.image_store import ImageStore
from node.containers.image_volume_mounts import ImageVolumeMounts
from node.containers.log_rotation import LogRotator
from node.containers.masked_paths import ContainerMount
from node.containers.network import veth
from node.containers.network.ipv6 import Ipv6Network
from node.containers.network.veth_manager import VethManager
from node.containers.podman_api import PodmanApi, PodmanReply, PodmanRequest, run_in_thread
from node.containers.private_folders import PrivateFolders
from node.containers.probe_commands import ProbeCommands
from node.containers.replica import Container, DecryptNamedSecrets, Replica, RuntimeSnapshot
from node.containers.runtime import ProxyPull
from node.containers.secret_setup import SecretSetup
from node.containers.stored_volumes import StoredVolume
from node.containers.user_ids import UserIds
from node.containers.vm_spec import VM_DISK_IMAGE_LABEL
from node.containers.volume_store import VolumeStore
from node.device import devfs
lazy from node.containers import container_diff
lazy from node.containers.config import mounted_files
lazy from node.containers.host_folders import HostFolders
lazy from node.containers.layer_store import LayerStore
lazy from node.containers.volume_seeds import VolumeSeeder
lazy from node.encryption.store_guard import StoreGuard

STOP_TIMEOUT_MARGIN = 30.0
"""Extra seconds, on top of a container's stop timeout, to wait for Podman to stop it."""
MAX_STOP_TIMEOUT = 3600.0 + STOP_TIMEOUT_MARGIN  # `Workload.stop_after` allows an hour
LAYER_SIZE_TIMEOUT = 600.0
"""Seconds to wait for Podman to measure a container's size, which is slow on an SD card."""
ACTIVATION_PING_INTERVAL = 3.0
"""Minimum seconds between pings that start Podman's service, which stays up at least as long."""
LOG_TIMEOUT = 5.0
"""Seconds to wait for a log, so that a missing log does not delay a rollback."""
LOG_FRAME_HEADER_BYTES = 8
"""Each log frame starts with its stream ID, three zero bytes and its length."""
NEVER_STARTED_YEAR = "0001"  # Go's zero time
DAMAGED_LAYER_ERROR = "getting graph driver info"
"""How Podman fails to inspect a container whose layer was not synced before a power cut."""
INSPECT_IP_ADDRESS_FIELDS = ("IPAddress", "GlobalIPv6Address")  # in order of preference


class _Listed(msgspec.Struct, frozen=True):
    """One entry in Podman's container list, reduced to the fields that Tutti uses."""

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
    """Runs one node's containers through a Podman socket."""

    def __init__(
        self,
        url: str,
        host: HostSettings,
        private: PrivateFolders | None = None,
        decrypt: DecryptNamedSecrets = lambda _deployment, _names: {},
        guard: StoreGuard | None = None,
    ) -> None:
        """Set up the runtime; nothing is connected or imported before the first call.

        ``private`` holds the host folders that containers must not see. ``decrypt`` opens the
        secrets in the seeds of volumes.
        """
        self._private = private or PrivateFolders()
        self._store: Path | None = None
        self._registries: Mapping[str, Any] = {}
        self.cgroup_parent = ""
        """The cgroup of new containers; known once Podman has answered `info`."""
        self._api = PodmanApi(url, guard)
        self._exits = ExitTracker(self._api)
        self._host = host
        self._ipv6_network = Ipv6Network(api=self._api)
        self.veths = VethManager(Path(host.networks))
        self._images = ImageStore(self._api)
        self._image_volumes = ImageVolumeMounts(self._api, host.fleet)
        self._mounted_images = mounted_images.MountedImages(self._api)
        self._has_mounted_images = False
        """Whether a container with mounted images was seen, so that there may be volumes."""
        self.logs = LogRotator(host.logs)
        self._files = ConfigFiles(host.files)
        self._creations = CreationTracker()
        self._recreating: frozenset[str] = frozenset()
        """The names of removed containers that are about to be created again, with their logs."""
        self._image_paths = ImagePaths(self._api, host.node)
        self._secrets = SecretSetup(self._api, host, self._image_paths)
        self._decrypt = decrypt
        self.on_stop: Callable[[str], None] = lambda _container: None
        """Called before a container gets its stop signal."""
        self._seed_lock = Lock()
        self._probe_commands = ProbeCommands(self._api)
        self._woken_at = float("-inf")

    async def preload_client_library(self) -> None:
        """Preload podman-py in a thread; optional, it only speeds up the first call."""
        await run_in_thread(self._api.preload_client_library)

    def activate_podman_service(self) -> None:
        """Start the socket-activated Podman service early, so a deploy need not wait for it.

        Starting takes 0.1 s on an idle device, about as long as verifying and storing a deployment.
        """
        now = asyncio.get_running_loop().time()
        if now - self._woken_at > ACTIVATION_PING_INTERVAL:
            self._woken_at = now
            Thread(target=self._ping, name="wake", daemon=True).start()

    def _ping(self) -> None:
        with suppress(EdgeError):  # the next real request reports the error
            self._api.send_request(PodmanRequest("GET", "/_ping"))

    async def list_containers_and_images(self, images: Iterable[str]) -> RuntimeSnapshot:
        """Return Tutti's containers, and which of these image IDs are present."""
        return await run_in_thread(self._observe, tuple(sorted(images)))

    async def perform(self, action: ContainerAction) -> tuple[str, ...]:
        """Perform an action and return Podman's warnings."""
        match action:
            case Pull():
                await self.pull(action.image, action.platform)
            case Create():
                return await self.create(action.replica, action.replaces)
            case Reload():
                await self.reload_container_config(action)
            case Start():
                await self.start(action.container, is_job=action.is_job)
            case Stop():
                await self.stop(action.container, is_immediate=action.is_immediate)
            case Remove():
                if action.recreated_as:
                    self._recreating |= {action.recreated_as}
                await self._remove_gracefully(action.container)
            case _:
                assert_never(action)
        return ()

    async def pull(
        self, image: Image, platform: PlatformImage, proxy: ProxyPull | None = None
    ) -> str:
        """Pull an image by digest and return its ID; remove it if it is not the signed image."""
        await self.image_folder()
        return await run_in_thread(self._images.pull, image, platform, proxy)

    async def create(
        self, replica: Replica, replaces: Collection[Container] = ()
    ) -> tuple[str, ...]:
        """Create a replica's container and return Podman's warnings.

        The new container may reuse the `VOLUME` data of the containers in ``replaces``.
        """
        name = container_spec.container_name(replica)
        with self._creations.creating(name):
            self._recreating -= {name}
            return await self._prepare_and_create(replica, replaces)

    async def _prepare_and_create(
        self, replica: Replica, replaces: Collection[Container]
    ) -> tuple[str, ...]:
        name = container_spec.container_name(replica)
        await self.image_folder()
        for image_id in container_spec.image_ids(replica, self._host.architecture):
            await run_in_thread(self._images.check_layers, image_id)
        for folder in container_spec.socket_folders(replica, self._host).values():
            await asyncio.to_thread(Path(folder).mkdir, parents=True, exist_ok=True)
        self.logs.start_counting()
        if replica.workload.logs_from:
            collector = replica.full_workload_name
            log_rotation.create_collector_folders(self._host.logs, collector)
        if any(each.create for each in replica.workload.volumes):
            await run_in_thread(self._create_host_folders, replica)
        if (texts := replica.workload.files) or replica.workload.mounts:
            await asyncio.to_thread(self._files.write, name, texts)
        if replica.attempt:
            outputs = self._host.outputs_folder
            await asyncio.to_thread(run_files.prepare_job_folders, outputs, replica)
        masks = self._private.masked_paths_for_workload(replica.workload)
        devices = devfs.resolve_workload_devices(replica.workload)
        attachment = self.veths.attach(replica, name)
        ulimits = processes.hard_ulimits(self._api.url) if replica.workload.ulimits else ()
        host = msgspec.structs.replace(self._host, ulimits=ulimits)
        spec = container_spec.build_podman_spec(replica, host, masks, devices, attachment)
        return await run_in_thread(self._create_with_volumes, spec, replica, replaces)

    def create_helper(self, spec: dict[str, Any], replica: Replica) -> None:
        """Create a helper container with a replica's secrets. This blocks."""
        self._create(self._secrets.add_secrets_to_spec(spec, replica), ())

    async def reload_container_config(self, action: Reload) -> None:
        """Update a container's config files, and signal it if it is running."""
        texts = action.replica.workload.files
        if texts:
            await asyncio.to_thread(self._files.overwrite_in_place, action.name, texts)
        if action.signal:
            path = f"/containers/{action.container}/kill"
            await self._call(PodmanRequest("POST", path, query={"signal": action.signal}))
        if texts:
            await asyncio.to_thread(self._files.mark_loaded_by_container, action.name, texts)

    async def start(self, container: str, *, is_job: bool = False) -> None:
        """Start a container, which also resets Podman's restart counter.

        A container that can never start is removed, so that the next reconcile recreates it. That
        happens if a host folder that it masks no longer exists (as in /run after a power cut), if
        its network is unsupported, or if its layer is damaged.

        A job's start is never sent twice, because its process may have run and exited in between.
        """
        if is_job:  # resets the idle timer, so that the service does not exit during the start
            await self._call(PodmanRequest("GET", "/_ping"))
        path = f"/containers/{container}/start"
        try:
            await self._call(PodmanRequest("POST", path, is_idempotent=not is_job))
        except podman_api.ConnectionLost:
            details = await run_in_thread(self._api.inspect, container)
            if details and details["State"]["StartedAt"].startswith(NEVER_STARTED_YEAR):
                await self.remove(container)  # its process may run without Podman's knowledge
            raise
        except RuntimeFailure as error:
            if await run_in_thread(self._can_never_start, container, str(error)):
                await self.remove(container)
            if "/run/podman-init" in str(error):
                advice = "if /run or /var/run is a mount, mount only a folder inside it"
                raise RuntimeFailure(f"{error}; {advice}") from error
            if "CDI devices" in str(error):  # Podman does not report the cause
                advice = "check the device's CDI specs with `edgectl describe node`"
                raise RuntimeFailure(f"{error}; {advice}") from error
            raise

    async def stop(self, container: str, *, is_immediate: bool) -> None:
        """Stop a container with its stop signal and timeout, or immediately with SIGKILL."""
        if not is_immediate:
            self.on_stop(container)
        query = {"timeout": "0"} if is_immediate else {}
        path = f"/containers/{container}/stop"
        request = PodmanRequest("POST", path, query=query, within=MAX_STOP_TIMEOUT)
        await self._call(request, missing_is_fine=True)

    async def remove(self, container: str) -> None:
        """Remove a container in any state, but keep its persistent volumes."""
        await run_in_thread(self._remove, container)

    async def _remove_gracefully(self, container: str) -> None:
        """Remove a container, and stop it first if it turns out to be running.

        Stopping a container that has just crashed does not cancel Podman's restart of it.
        """
        try:
            await run_in_thread(self._remove_stopped, container)
        except RuntimeFailure:
            with suppress(RuntimeFailure):
                await self.stop(container, is_immediate=False)
            await self.remove(container)

    async def volumes(self, deployments: Iterable[Deployment] = ()) -> tuple[StoredVolume, ...]:
        """Return all deployments' named volumes and volumes for `VOLUME` paths, without sizes.

        The volumes of ``deployments`` are compared with their seeds.
        """
        workloads = ((each.name, workload) for each in deployments for workload in each.workloads)
        seeds = {(name, v): folder for name, e in workloads for v, folder in e.seeds.items()}
        if not seeds:
            listing = await run_in_thread(VolumeStore(self._api).list_volumes)
            if not listing.seed_markers():
                return listing.deployment_volumes()
        return await run_in_thread(self._seeder().list_volumes, seeds)

    def _seeder(self) -> VolumeSeeder:
        return VolumeSeeder(self._api, self._decrypt, self._seed_lock)

    async def process_owner(self, container: str) -> UserIds:
        """Return the user and group of a container's process, running or not."""
        try:
            return await run_in_thread(self._owner, container)
        except RuntimeFailure as error:
            if DAMAGED_LAYER_ERROR in str(error):  # as in `start`, which it would never reach
                await self.remove(container)
            raise

    async def mount_points(self, container: str) -> frozenset[str]:
        """Return the paths in a container at which something is mounted."""
        details = await run_in_thread(self._api.get, f"/containers/{container}/json")
        return frozenset(each["Destination"] for each in details.get("Mounts") or ())

    async def address(self, container: str) -> str:
        """Return a running container's IP address, "" if it has none."""
        details = await run_in_thread(self._api.get, f"/containers/{container}/json")
        labels = (details.get("Config") or {}).get("Labels") or {}
        if own := labels.get(veth.ADDRESS_LABEL):
            return str(own)
        settings = details.get("NetworkSettings") or {}
        sources = [settings, *(settings.get("Networks") or {}).values()]
        addresses = [each.get(key) for key in INSPECT_IP_ADDRESS_FIELDS for each in sources]
        return str(next(filter(None, addresses), ""))

    async def container_id_and_pid_file(self, container: str) -> tuple[str, Path]:
        """Return a container's full ID and the path of its PID file."""
        details = await run_in_thread(self._api.get, f"/containers/{container}/json")
        return str(details["Id"]), Path(details["PidFile"])

    async def execute(
        self, container: str, command: Iterable[str], *, within: float, env: Iterable[str] = ()
    ) -> int:
        """Run a command in a container and return its exit code; kill it on a timeout."""
        return await self._probe_commands.run(container, command, within=within, env=env)

    async def log(self, container: str, *, lines: int) -> bytes:
        """Return the last lines a container wrote, running or not."""
        query = {"stdout": "true", "stderr": "true", "tail": str(lines)}
        path = f"/containers/{container}/logs"
        answer = await self._call(PodmanRequest("GET", path, query, within=LOG_TIMEOUT))
        return _strip_frame_headers(answer.body)

    async def writable_layer_bytes(self, container: str) -> int:
        """Return the size of a container's writable layer, in bytes.

        Files count with their full length. Podman also scans the image, which is slow.
        """
        path = f"/containers/{container}/json"
        query = {"size": "true"}
        answer = await self._call(PodmanRequest("GET", path, query, within=LAYER_SIZE_TIMEOUT))
        return int(answer.json().get("SizeRw") or 0)

    async def written_files(self, container: str) -> tuple[str, ...] | None:
        """Return the files that a container wrote outside its volumes, or None on any error."""
        try:
            return await run_in_thread(container_diff.list_written_files, self._api, container)
        except EdgeError:  # a damaged container must still be removable
            return None

    async def has_image(self, image_id: str) -> bool:
        """Ask Podman whether an image is present, bypassing the cache."""
        return await run_in_thread(self._images.has_image_uncached, image_id)

    async def remove_image(self, image_id: str, repositories: Collection[str]) -> bool:
        """Remove an image, unless it is in use or has a name that Tutti did not give it."""
        await run_in_thread(self._mounted_images.prune)  # a crash may have left a volume
        return await run_in_thread(self._images.discard, image_id, frozenset(repositories))

    async def image_folder(self) -> Path:
        """Return the folder images are kept in."""
        if self._store is not None:
            return self._store
        return Path((await self.info())["store"]["graphRoot"])

    async def registry_config(self) -> Mapping[str, Any]:
        """Return the host's registry configuration, as Podman reports it."""
        await self.image_folder()
        return self._registries

    @property
    def podman_version(self) -> str:
        """Return the version of the Podman service that responded last, or ""."""
        return self._api.version

    async def info(self) -> Mapping[str, Any]:
        """Return Podman's ``/info`` response, which takes about half a second."""
        info: Mapping[str, Any] = await run_in_thread(self._api.get, "/info")
        own = map(info["store"].get, ("graphRoot", "runRoot", "volumePath"))
        self._private.add(*filter(None, own))
        self._registries = info.get("registries") or {}
        self.cgroup_parent = parent_cgroup.choose_parent(info, is_unit=self._host.is_unit)
        self._store = Path(info["store"]["graphRoot"])
        self._images.set_folder(self._store)
        return info

    def _can_never_start(self, container: str, problem: str) -> bool:
        """Return whether a container can never start, and must be recreated.

        The causes are a damaged layer, a masked host folder that is gone, or an unusable network.
        """
        try:
            details = self._api.inspect(container)
        except RuntimeFailure as error:
            if DAMAGED_LAYER_ERROR in str(error):
                return True
            raise
        if container_spec.MOUNTED_IMAGE_PREFIX in problem:
            return True  # the volume's own layer was not synced before a power cut
        mounts = (each for each in details.get("Mounts") or () if each["Type"] == "bind")
        binds = [ContainerMount(m["Source"], m["Destination"]) for m in mounts]
        masks = details.get("HostConfig", {}).get("Tmpfs") or ()
        has_stale_mask = not all(map(os.path.isdir, masked_paths.masked_host_paths(binds, masks)))
        return has_stale_mask or self._ipv6_network.caused_start_failure(container, problem)

    async def _call(self, request: PodmanRequest, *, missing_is_fine: bool = False) -> PodmanReply:
        return await run_in_thread(self._api.send_request, request, missing_is_fine=missing_is_fine)

    def _observe(self, images: tuple[str, ...]) -> RuntimeSnapshot:
        with self._creations.listing() as creating:
            answer = self._api.send_request(podman_api.LIST_CONTAINERS_REQUEST)
            listed = decoding.decode(
                answer.body,
                list[_Listed],
                "cannot parse Podman's container list",
                raises=RuntimeFailure,
            )
            names = [name for entry in listed for name in entry.names or ()]
            self._exits.prune(entry.id for entry in listed)
            self.logs.prune((*names, *self._recreating, *creating))
            self._files.prune(name for name in names if name not in creating)
            ours = [each for entry in listed if (each := self._container(entry))]
            self.veths.sync_with_containers(each for each in ours if each.name not in creating)
        self._has_mounted_images |= any(each.mounted_ids for each in ours)
        present = frozenset(image for image in images if self._images.has_image_cached(image))
        ids = {image_keys.split_key(key)[1] for key in present}
        return RuntimeSnapshot(
            containers=self._with_image_volumes(ours),
            with_podman_ports=self.veths.replicas_with_podman_ports(ours),
            images=present,
            volume_paths={e: paths for e in ids if (paths := self._volume_paths(e))},
            used=frozenset(image_store.with_sha256_prefix(entry.image_id) for entry in listed)
            | {image for each in ours for image in (each.disk_id, *each.mounted_ids) if image},
            foreign=len(listed) - len(ours),
        )

    def _with_image_volumes(self, containers: list[Container]) -> tuple[Container, ...]:
        """Fill in the volumes at each container's `VOLUME` paths, oldest revision first."""
        self._image_volumes.forget_removed_containers({each.id for each in containers})
        observed = {
            each.id: self._image_volumes.with_mounted_volumes(each)
            for each in sorted(containers, key=lambda each: each.version)
            if each.attempt is None and self._volume_paths(each.image_id)
        }
        return tuple(observed.get(each.id, each) for each in containers)

    def _volume_paths(self, image_id: str) -> tuple[str, ...]:
        try:
            return self._images.declared_volume_paths(image_id)
        except RuntimeFailure:  # one damaged image must not stop all observation
            return ()

    def _container(self, entry: _Listed) -> Container | None:
        identity = container_spec.read_labels(entry.labels, self._host.fleet)
        if identity is None:
            return None
        labels = entry.labels or {}
        name = (entry.names or ("",))[0]
        address = labels.get(veth.ADDRESS_LABEL, "")
        ports = labels.get(veth.PORTS_LABEL, "")
        process = ProcessInfo(entry.id, entry.state, entry.pid, entry.exit_code, entry.started_at)
        last = self._exits.last_exit(process)
        missing = devfs.missing_devices(identity.devices)
        spec = container_spec.read_spec_digest(identity.spec, self._host)
        folders = devfs.missing_folders(labels.get(container_spec.DEVICE_FOLDERS_LABEL, ""))
        return Container(
            id=entry.id,
            name=name,
            slot=identity.slot,
            deployment=identity.deployment,
            workload=identity.workload,
            version=identity.version,
            term=identity.term,
            spec="" if devfs.device_numbers_changed(identity.devices) else spec,
            image_id=image_store.with_sha256_prefix(entry.image_id),
            disk_id=labels.get(VM_DISK_IMAGE_LABEL, ""),
            named_volumes=frozenset(labels.get(container_spec.NAMED_VOLUMES_LABEL, "").split()),
            mounted_ids=tuple(labels.get(container_spec.MOUNTED_IMAGES_LABEL, "").split()),
            state=entry.state,
            pid=entry.pid,
            is_alive=processes.is_alive(entry.pid, entry.id),
            exit_code=entry.exit_code,
            started_at=max(0, entry.started_at),
            exited_at=max(0, entry.exited_at),
            attempt=container_spec.job_attempt_from_labels(labels),
            restart_pending=last.restart_pending,
            exit_reason=last.exit_reason,
            last_exit_code=last.code,
            has_failed_exec=last.has_failed_exec,
            ports=veth.decode_ports_label(ports) if address else tuple(_ports(entry.ports or ())),
            service_ports=veth.decode_ports_label(labels.get(veth.SERVICE_PORTS_LABEL, "")),
            address=address,
            has_device_shell=secret_mounts.HOST_SHELL_MOUNTED_LABEL in labels,
            host_name=labels.get(veth.NAME_LABEL, ""),
            files=self._files.loaded_config_digest(name),
            missing_devices=(*missing, *folders),
            has_wrong_device=devfs.is_any_number_in_use(missing.values()),
        )

    def _remove_stopped(self, container: str) -> None:
        with self._image_volumes.guard_container_removal(container) as is_disposable:
            self._api.delete(f"/containers/{container}", volumes=str(is_disposable).lower())
        self._prune_mounted_images()

    def _remove(self, container: str) -> None:
        with self._image_volumes.guard_container_removal(container) as is_disposable:
            # Docker's API calls this "v", which this API ignores.
            volumes = "true" if is_disposable else "false"
            query = {"force": "true", "timeout": "0", "volumes": volumes}
            try:
                self._api.delete(f"/containers/{container}", **query)
            except RuntimeFailure:
                # The first try made Podman notice the dead process; this one removes it.
                self._api.delete(f"/containers/{container}", **query)
        self._prune_mounted_images()

    def _prune_mounted_images(self) -> None:
        if self._has_mounted_images:
            with suppress(RuntimeFailure):  # the next removal tries again
                self._mounted_images.prune()

    def _host_folders(self) -> HostFolders:
        return HostFolders(self._api, self._private)

    def _create_host_folders(self, replica: Replica) -> None:
        image = container_spec.image_id(replica, self._host.architecture)
        name = container_spec.container_name(replica)
        folders = self._host_folders()
        try:
            folders.create_missing(replica.workload, name, image.removeprefix("sha256:"))
        except RuntimeFailure:
            self._images.forget_cached_image(image)  # it may be gone, so check again next time
            raise

    def _create_with_volumes(
        self, spec: dict[str, Any], replica: Replica, replaces: Collection[Container]
    ) -> tuple[str, ...]:
        image_id = image_store.with_sha256_prefix(spec["image"])
        try:
            declared = self._images.declared_volume_paths(image_id)
            if replica.seeds:
                self._seeder().seed_missing_volumes(replica, spec["image"], self._layer_store())
            if replica.workload.secrets:
                spec = self._secrets.add_secrets_to_spec(spec, replica)
            if replica.workload.mounts:
                self._write_mounts(spec, replica, declared)
            if var_run.has_movable_mount(replica.workload, declared):
                targets = self._image_paths.resolve(spec["image"], [var_run.VAR_RUN])
                if targets.get(var_run.VAR_RUN) == var_run.RUN:
                    spec = var_run.move_mount(spec)
        except RuntimeFailure:
            for each in container_spec.image_ids(replica, self._host.architecture):
                self._images.forget_cached_image(each)  # it may be gone, so check again next time
            raise
        if replica.workload.timezone and not Path("/etc/localtime").exists():
            spec = spec | {"timezone": ""}  # the device uses UTC, and Podman would fail
        mounted = container_spec.mounted_image_ids(replica, self._host.architecture)
        for each in mounted.values():
            self._images.forget_cached_image(each)  # it may be gone, so check again next time
        with (
            self._mounted_images.provide(mounted),
            self._image_volumes.mount_for_new_container(spec, replica, declared, replaces) as full,
        ):
            return self._create(full, replica.workload.tmpfs)

    def _layer_store(self) -> LayerStore | None:
        return LayerStore(self._store, self._api) if self._store else None

    def _write_mounts(
        self, spec: Mapping[str, Any], replica: Replica, image_volumes: Iterable[str]
    ) -> None:
        workload = replica.workload
        targets = self._host_folders().nested_file_targets(workload, spec["name"], spec["image"])
        mounted_files.write_mounts(
            self._host.files, workload, spec, image_volumes, targets, store=self._layer_store()
        )

    def _create(self, spec: Mapping[str, Any], tmpfs: Iterable[Tmpfs]) -> tuple[str, ...]:
        spec = {**spec, "cgroup_parent": self.cgroup_parent}
        request = PodmanRequest("POST", "/containers/create", body=self._ipv6_network.join(spec))
        try:
            answer = self._api.send_request(request)
        except RuntimeFailure:
            # The image may be gone, so the next observation must check again.
            self._images.forget_cached_image(image_store.with_sha256_prefix(spec["image"]))
            self._images.forget_cached_image(spec["labels"].get(VM_DISK_IMAGE_LABEL, ""))
            if not self._remove_partial(spec["name"]):
                raise
            answer = self._api.send_request(request)
        for each in tmpfs:
            query = {"path": each.target}
            path = f"/containers/{spec['name']}/archive"
            archive = container_spec.build_tmpfs_mode_tar(each)
            self._api.send_request(PodmanRequest("PUT", path, query, archive))
        return tuple(str(each) for each in answer.json().get("Warnings") or ())

    def _remove_partial(self, name: str) -> bool:
        """Remove a half-created container, and return whether there was one.

        After a power cut, Podman does not list it but would refuse its name forever.
        """
        path = f"/containers/{name}"
        return not self._api.exists(path) and self._api.delete(path, force="true")

    def _owner(self, container: str) -> UserIds:
        user = str(self._api.get(f"/containers/{container}/json")["Config"].get("User") or "")
        if user_ids.is_numeric_user(user):
            return user_ids.resolve_user_ids(user, "", "")
        passwd = self._account_file(container, "/etc/passwd")
        group = self._account_file(container, "/etc/group")
        return user_ids.resolve_user_ids(user, passwd, group)

    def _account_file(self, container: str, path: str) -> str:
        """Return a container's /etc/passwd or /etc/group, or "" if the file is missing."""
        request = PodmanRequest("GET", f"/containers/{container}/archive", {"path": path})
        answer = self._api.send_request(request, missing_is_fine=True)
        is_missing = answer.status == podman_api.HTTP_NOT_FOUND
        return "" if is_missing else user_ids.extract_single_file(answer.body)


def _ports(entries: Iterable[Mapping[str, Any]]) -> Iterable[Port]:
    for entry in entries:
        # One entry may stand for a range of consecutive ports.
        for offset in range(int(entry.get("range") or 1)):
            yield Port(
                host=int(entry["host_port"]) + offset,
                container=int(entry["container_port"]) + offset,
                protocol=cast(Protocol, entry["protocol"]),  # the same values as ours
                address=str(entry.get("host_ip") or ""),
            )


def _strip_frame_headers(body: bytes) -> bytes:
    """Strip the stream frame headers from a container log."""
    pieces = []
    at = 0
    while (start := at + LOG_FRAME_HEADER_BYTES) <= len(body):
        at = start + int.from_bytes(body[at + 4 : start], "big")
        pieces.append(body[start:at])
    return b"".join(pieces)
