"""Implements `ResticHost`: gives the helper containers their image, secrets, network and cache."""

import asyncio
import os
import shutil
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import EdgeError
from edge.model import Workload
from edge.names import DeploymentName, Slot, deployment_of
from edge.util import files
from node.backup import helper_container, helper_spec
from node.backup.commands import ResticCommands
from node.backup.failures import BackupError
from node.backup.helper_container import ResticContainer
from node.backup.helper_spec import HelperSettings, ResticCommand
from node.backup.output import ResticOutput
from node.backup.restic import Restic, RetryCallback
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.network.network_spec import HOSTS_FILE, VethAttachment
from node.containers.network.veth import GATEWAY_ADDRESS
from node.containers.podman_api import HELPER_SUFFIX, PodmanApi, PodmanRequest, run_in_thread
from node.containers.podman_runtime import PodmanRuntime
from node.containers.replica import Replica
from node.containers.user_ids import ROOT_UID_GID
from node.containers.vault import SecretAccess, Vault
from node.desired.agent import Agent
from node.network.dns.etc_files import HOST_ALIASES
from node.network.manager import NetworkManager
lazy from node.backup import proxy_route
lazy from node.device import proxy_forwarder

NAME_PREFIX = f"{container_spec.TUTTI_PREFIX}-backup-"
CACHE_FOLDER = "backup-cache"
IMAGE_TIMEOUT = 60
"""Seconds in which the reconciler's pull of the image is no problem yet."""
READERS_MAX = 2
"""Limits restic's memory, and still lets an operator list files during a download."""


class PodmanResticHost(Struct, kw_only=True):
    """Runs restic in containers that the reconciler does not see."""

    agent: Agent
    api: PodmanApi
    runtime: PodmanRuntime
    network: NetworkManager
    host: HostSettings
    vault: Vault
    _active: set[str] = field(default_factory=set)
    """The names of the containers of the current operations."""
    _checked_images: set[str] = field(default_factory=set)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    _readers: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(READERS_MAX))

    @asynccontextmanager
    async def open(
        self, slot: str, helper: Workload, on_retry: RetryCallback
    ) -> AsyncIterator[Restic]:
        async with AsyncExitStack() as cleanup:
            try:
                replica = await self._wait_for_image(slot, helper)
                secrets = self._decrypt_secrets(replica.deployment, helper)
                texts = {path: text.encode() for path, text in helper.files.items()}
                settings = await self._prepare(replica, secrets | texts, cleanup)
                settings = await self._add_proxy(settings, cleanup)
            except (EdgeError, OSError) as error:
                raise BackupError("local", str(error)) from error

            def new_container() -> ResticContainer:
                return ResticContainer(
                    api=self.api,
                    runtime=self.runtime,
                    host=self.host,
                    settings=settings,
                    secret_values=secrets.values(),
                    on_retry=on_retry,
                )

            async def run(command: ResticCommand) -> ResticOutput:
                return await new_container().run(command)

            async def stream(command: ResticCommand) -> AsyncGenerator[bytes]:
                async with self._readers, aclosing(new_container().stream(command)) as chunks:
                    async for chunk in chunks:
                        yield chunk

            restic = ResticCommands(run, self._turn, stream)
            image_id = container_spec.image_id(replica, self.host.architecture)
            if image_id not in self._checked_images:
                await restic.check_version()
                self._checked_images.add(image_id)
            yield restic

    async def remove_helpers(self) -> None:
        label = f"{helper_spec.HELPER_LABEL}={self.host.fleet}"
        query = {"all": "true", "filters": msgspec.json.encode({"label": [label]}).decode()}
        request = PodmanRequest("GET", "/containers/json", query)
        for container in (await run_in_thread(self.api.send_request, request)).json() or ():
            name = container["Names"][0]  # a workload's image could have the label too
            if name.endswith(HELPER_SUFFIX) and name not in self._active:
                await run_in_thread(helper_container.remove_container, self.api, container["Id"])
        for folder in self.vault.root.glob(f"{NAME_PREFIX}*{HELPER_SUFFIX}"):
            if folder.name not in self._active:
                self.vault.wipe(folder.name)

    def keep_caches(self, deployments: Collection[str]) -> None:
        for folder in self._caches.glob("*"):
            if folder.name not in deployments:
                shutil.rmtree(folder, ignore_errors=True)

    @property
    def _caches(self) -> Path:
        return self.agent.device.store.private_folder / CACHE_FOLDER

    async def _wait_for_image(self, slot: str, helper: Workload) -> Replica:
        replica = Replica(
            slot=Slot(slot),
            deployment=DeploymentName(deployment_of(slot)),
            version=0,
            workload=helper_spec.helper_workload(helper, f"tutti-{os.urandom(8).hex()}"),
        )
        architecture = self.host.architecture
        name = f"the backup image {helper.image.reference}"
        for second in range(IMAGE_TIMEOUT):
            (replica,) = self.agent.image_ids.fill_in_image_ids([replica])
            if not (image_id := container_spec.image_id(replica, architecture)):
                raise BackupError("local", f"{name} is not for {architecture}; set backup.image")
            is_observed = self.agent.observed.has_images(replica, architecture)
            if is_observed or (not second and await self.runtime.has_image(image_id)):
                return replica
            await asyncio.sleep(1)
        raise BackupError("local", f"{name} has not been pulled yet; see `edgectl events`")

    def _decrypt_secrets(self, deployment: str, helper: Workload) -> dict[str, bytes]:
        """Return restic's decrypted secrets, by their path or variable name in the container."""
        sealed = self.agent.device.secret_versions()
        for name in helper.secrets:
            if f"{deployment}/{name}" not in sealed:
                problem = f"this device does not have the secret {deployment}/{name}"
                raise BackupError("local", f"{problem}; see `edgectl doctor`")
        values = self.agent.device.decrypt_secrets(deployment, helper.secrets)
        return {target: values[name] for name, target in helper.secrets.items()}

    async def _prepare(
        self, replica: Replica, contents: Mapping[str, bytes], cleanup: AsyncExitStack
    ) -> HelperSettings:
        # Names are reused, because only its name finds a container that a power cut left half made.
        names = (f"{NAME_PREFIX}{self.host.node}-{each}{HELPER_SUFFIX}" for each in count(1))
        name = next(each for each in names if each not in self._active)
        self._active.add(name)
        cleanup.callback(self._release, name)
        self.vault.write_secrets(name, contents, SecretAccess(owner=ROOT_UID_GID), "")
        files.make_folder(self._caches / replica.deployment)
        return HelperSettings(
            name=name,
            replica=replica,
            attachment=await self.network.attach_helper(replica, name),
            cache_folder=str(self._caches / replica.deployment),
            log_file=f"{self.host.logs.memory}/{name}.output",
        )

    async def _add_proxy(self, settings: HelperSettings, cleanup: AsyncExitStack) -> HelperSettings:
        """Let restic reach the repository, and nothing else, through the device's HTTP proxy."""
        device = self.agent.device
        if device.proxy is None:
            return settings
        workload = settings.replica.workload
        attachment = settings.attachment
        server = proxy_route.find_proxied_server(workload, device.proxy, _read_hosts(attachment))
        if server is None:
            return settings
        # On Podman's own network, only Podman knows the device's address.
        forwarder = proxy_forwarder.ProxyForwarder(
            listener=proxy_forwarder.listen(GATEWAY_ADDRESS if attachment else ""),
            current_proxy=lambda: device.proxy,
            is_allowed=server.matches,
        )
        await cleanup.enter_async_context(forwarder.serving())
        url = forwarder.url(GATEWAY_ADDRESS if attachment else HOST_ALIASES[0])
        env = {**workload.env, **dict.fromkeys(proxy_route.PROXY_VARIABLES, url)}
        replica = replace(settings.replica, workload=replace(workload, env=env))
        return replace(settings, replica=replica)

    def _release(self, name: str) -> None:
        self._active.discard(name)
        self.network.detach_helper(name)
        with suppress(EdgeError):  # the next operation replaces them
            self.vault.wipe(name)


def _read_hosts(attachment: VethAttachment | None) -> str:
    return Path(attachment.folder, HOSTS_FILE).read_text(errors="replace") if attachment else ""
