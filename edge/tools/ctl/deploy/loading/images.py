"""Resolves a manifest's images to digests, in parallel with the hub requests."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import closing
from queue import SimpleQueue

from msgspec import ValidationError
from msgspec.structs import replace

from edge import manifest
from edge.api.nodes import NodeRow
from edge.errors import EdgeError, ImageError, ManifestError, TemporaryError, WireError
from edge.manifest import Manifest, drafts
from edge.manifest.builds import LOCAL_PREFIX
from edge.model import Image, Workload, image_volumes
from edge.placement import platforms
from edge.tools.ctl.build import hub_images, origins
from edge.tools.ctl.build.hub_images import ExtraLabels
from edge.tools.ctl.deploy.loading import image_defaults
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.home import contexts
from edge.tools.ctl.registry import indexes
from edge.tools.ctl.registry.indexes import DEFAULT_ARCHITECTURES, OciStartupConfig
from edge.tools.ctl.registry.lookup import RegistryAccessError, RegistryUnreachableError
from edge.tools.ctl.registry.resolver import ImageResolver, Logins, ResolvedImages
from edge.tools.ctl.secrets import registry_logins
lazy from edge.tools.ctl.build import local_images, resolution, upload
lazy from edge.tools.ctl.build.upload import ImageUploader
lazy from edge.tools.ctl.deploy.loading import folder_images

REGISTRY_CACHE_FOLDER = "manifests"
"""The folder in edgectl's home that caches registry responses."""
VolumePathsByName = Mapping[str, tuple[str, ...]]


def image_resolver(fleet: Fleet) -> ImageResolver:
    """Return an image resolver with the fleet's registry settings."""
    context = fleet.context
    cache = contexts.home_folder() / REGISTRY_CACHE_FOLDER
    return ImageResolver(
        cache, context.insecure_registries, mirrored=context.mirrors, notify=fleet.ui.print_message
    )


def volumes_by_workload(
    fleet: Fleet, workloads: Collection[Workload], declared: VolumePathsByName
) -> VolumePathsByName:
    """Return workload name → the `VOLUME` paths of its image that get an automatic volume.

    ``declared`` maps image IDs to their `VOLUME` paths. Other images are read from the cache; no
    registry is contacted. Workloads without such paths are left out.
    """
    known = _known_volumes(fleet, workloads, declared)
    by_workload = {}
    for workload in workloads:
        paths = (p for each in _image_names([workload]) for p in known.get(each, ()))
        if uncovered := image_volumes.unmounted_volume_paths(workload, paths):
            by_workload[workload.name] = uncovered
    return by_workload


def workloads_with_image_data(
    fleet: Fleet, workloads: Collection[Workload], declared: VolumePathsByName
) -> set[str]:
    """Return the workloads that get an automatic volume, or whose image could not be read."""
    known = _known_volumes(fleet, workloads, declared)
    unread = {each.name for each in workloads if _image_names([each]).keys() - known.keys()}
    return unread | volumes_by_workload(fleet, workloads, known).keys()


def _known_volumes(
    fleet: Fleet, workloads: Collection[Workload], declared: VolumePathsByName
) -> VolumePathsByName:
    missing = _image_names(workloads).keys() - declared.keys()
    return {**image_resolver(fleet).cached_image_volume_paths(missing), **declared}


def fetch_startup_config(fleet: Fleet, image: Image, logins: Logins) -> OciStartupConfig:
    """Return the configuration of a deployed image; raise `EdgeError`."""
    resolver = image_resolver(fleet)
    if not image.on_hub:  # by digest, because a deploy key could have forged the image ID
        return resolver.startup_config(manifest.reference(image.pinned), logins)
    image_id = first_image_id(image)
    with closing(fleet.hub.new_blob_client()) as hub:
        config = resolver.cache.get(image_id) or hub.fetch_index(image_id).config
    return indexes.startup_config(config)


def first_image_id(image: Image) -> str:
    """Return the ID of the platform from which a workload takes its image's settings."""
    for platform in image.platforms:
        if not platforms.lacks_image_id(platform):
            return platform.image_id
    raise ImageError(f"{image.pinned} is for none of the devices' architectures")


class ManifestImages:
    """Resolves the images of one manifest; the lookups start on construction."""

    def __init__(self, fleet: Fleet, parsed: Manifest) -> None:
        """Start looking up the images in their registries, in the background.

        `resolve_workloads` supplies the CPU architectures later.
        """
        self._fleet = fleet
        self._manifest = parsed
        self._resolver = image_resolver(fleet)
        names = {name: manifest.reference(name) for name in manifest.images(parsed)}
        built = {each.image for each in parsed.workloads if each.build}
        built |= drafts.mounted_folders(parsed).keys()
        self._local_names = [
            name
            for name, reference in names.items()
            if name.startswith(LOCAL_PREFIX)
            and (name in built or not self._resolver.is_registry(reference))
        ]
        self._names = {name: e for name, e in names.items() if name not in self._local_names}
        self._wanted: SimpleQueue[frozenset[str]] = SimpleQueue()
        self._lookup_task = self._resolver.resolve_images(self._names, self._wanted.get)
        self._fleet_logins: Logins = {}
        self.declared_volumes: VolumePathsByName = {}
        """Image ID → `VOLUME` paths; set by `resolve_workloads`."""
        self.uploader: ImageUploader | None = None
        """Set by `resolve_workloads` if the hub must store any of the images."""

    def resolve_workloads(
        self, nodes: Sequence[NodeRow], labels: ExtraLabels
    ) -> tuple[Workload, ...]:
        """Return the workloads with images resolved or built for the devices' architectures.

        Raises `ManifestError` at the line of an image that cannot be used.
        """
        probed = [each for each in nodes if each.facts]
        wanted = _architectures(probed) if probed else DEFAULT_ARCHITECTURES
        self._wanted.put(wanted)
        resolved = self._wait_for_lookup()
        logins = self._fleet_logins = self._logins(resolved)
        if logins:  # earlier responses are cached
            resolved = self._resolver.resolve_images(self._names, lambda: wanted, logins).result()
        known = origins.manifest_images(self._fleet.snapshot.deployment(self._manifest.name))
        copied = {name for e in self._manifest.workloads if e.via_hub for name in (e.image, e.disk)}
        copied |= {m.image for e in self._manifest.workloads if e.via_hub for m in e.image_mounts}
        backups = (each.backup for each in self._manifest.workloads if each.backup)
        copied |= {each.image for each in backups if each.via_hub}
        images: dict[str, Image] = {}
        for name, image in resolved.items():
            if isinstance(image, ManifestError):
                raise manifest.image_error(self._manifest, name, image.problem) from image
            # The hub serves an image by its ID, so `via_hub` needs that for every device.
            images[name] = indexes.merge_with_deployed(
                image, known, wanted if name in copied else ()
            )
        self._check_disks(images, logins)
        if self._local_names or copied or self._manifest.folder_layers:
            workloads = self._resolve_with_hub(images, logins, nodes, labels)
        else:
            workloads = self._resolve(images)
        self.declared_volumes = self._read_volumes(workloads, logins)
        return self._with_image_defaults(self._with_exposed(workloads, logins), logins)

    def _wait_for_lookup(self) -> ResolvedImages:
        """Return the images. An error explains the backup image, which a file need not name."""
        try:
            return self._lookup_task.result()
        except RegistryUnreachableError as error:
            backups = (each.backup for each in self._manifest.workloads if each.backup)
            if all(self._names.get(each.image) != error.reference for each in backups):
                raise
            advice = "or set `backup.image` to an image with restic in another registry"
            raise TemporaryError(f"{error}, {advice}") from error

    def with_released_defaults(self, workload: Workload) -> Workload:
        """Return a workload with the health check and command of its released image.

        The service ports stay those of the manifest's image, so a deploy key cannot open any.
        """
        draft = next(each for each in self._manifest.workloads if each.name == workload.name)
        if not image_defaults.needs_image_config(draft):
            return workload
        try:
            config = fetch_startup_config(self._fleet, workload.image, self._fleet_logins)
            as_written = replace(workload, entrypoint=draft.template.entrypoint)
            return image_defaults.with_image_defaults(as_written, draft, config)
        except (EdgeError, ValidationError) as error:
            problem = f"cannot use the HEALTHCHECK or CMD of {workload.name}'s released image"
            self._fleet.ui.print_message(f"warning: {problem}: {error}")
            return workload

    def _resolve(self, images: Mapping[str, Image]) -> tuple[Workload, ...]:
        return tuple(
            each.with_mounted_images(
                {path: hub_images.for_mount(e.image) for path, e in each.image_mounts.items()}
            )
            for each in manifest.resolve(self._manifest, images)
        )

    def _resolve_with_hub(
        self,
        images: Mapping[str, Image],
        logins: Logins,
        nodes: Sequence[NodeRow],
        labels: ExtraLabels,
    ) -> tuple[Workload, ...]:
        """Build the images that have no registry, and mark those that the hub is to store."""
        builder = resolution.ImageBuilder(self._fleet, self._manifest, nodes, labels)
        builder.folder_images = folder_images.read_folders(self._manifest, folder_images.make_image)
        for image_id, (config, tar) in self._manifest.folder_layers.items():
            builder.local_images[image_id] = local_images.from_memory(config, tar)
        local = {name: builder.resolve(name) for name in self._local_names}
        workloads = builder.apply_via_hub(self._resolve({**images, **local}))
        self.uploader = upload.ImageUploader(self._fleet, builder, self._resolver, logins)
        self.uploader.cache_configs(workloads, self._deployed)
        return workloads

    def _with_image_defaults(
        self, workloads: tuple[Workload, ...], logins: Logins
    ) -> tuple[Workload, ...]:
        """Add the image's health check and command to the workloads that ask for them."""
        result = []
        for draft, workload in zip(self._manifest.workloads, workloads, strict=True):
            if not image_defaults.needs_image_config(draft):
                result.append(workload)
                continue
            image = workload.image
            image_id = first_image_id(image)
            try:
                config = self._resolver.startup_config_by_id(image.reference, image_id, logins)
                result.append(image_defaults.with_image_defaults(workload, draft, config))
                if warning := image_defaults.release_warning(result[-1], draft):
                    self._fleet.ui.print_message(warning)
            except (WireError, ValidationError) as error:
                problem = f"cannot use the HEALTHCHECK or CMD of image {draft.image}"
                self._fleet.ui.print_message(f"warning: {problem}: {error}")
                result.append(workload)
        return tuple(result)

    def _read_volumes(self, workloads: tuple[Workload, ...], logins: Logins) -> VolumePathsByName:
        """Return image ID → `VOLUME` paths, for the new images and the images that they replace."""
        new = _image_names(workloads)
        old = _image_names(self._deployed)
        # A repository that the manifest no longer uses may be unreachable.
        old = {image_id: name for image_id, name in old.items() if name in new.values()}
        local = {manifest.reference(name).name for name in self._local_names}
        remote = {image_id: name for image_id, name in (new | old).items() if name not in local}
        declared = self._resolver.cached_image_volume_paths((new | old).keys() - remote.keys())
        declared |= self._resolver.fetch_image_volume_paths(remote, logins)
        for name in sorted({new[each] for each in new.keys() - declared.keys()}):
            self._fleet.ui.print_message(
                f"warning: cannot read the configuration of image {name}, "
                "so it may have a VOLUME, and does not fail over by default"
            )
        return declared

    def _check_disks(self, images: Mapping[str, Image], logins: Logins) -> None:
        """Raise if a virtual machine's new ``disk`` image contains no disk file."""
        seen = [each.disk for each in self._deployed]
        for name in sorted({each.disk for each in self._manifest.workloads} & images.keys()):
            if images[name] not in seen and self._resolver.lacks_vm_disk(images[name], logins):
                problem = (
                    f"cannot boot {name}: it has no file under /disk; push a VM disk with "
                    "`edgectl image disk`, or write `image` for a container"
                )
                raise manifest.image_error(self._manifest, name, problem)

    def _with_exposed(
        self, workloads: tuple[Workload, ...], logins: Logins
    ) -> tuple[Workload, ...]:
        """Add the image's `EXPOSE` ports to each workload whose ``serves`` lists ``exposed``."""
        wanted = {each.name for each in self._manifest.workloads if each.is_exposed}
        ids = {e.name: first_image_id(e.disk or e.image) for e in workloads if e.name in wanted}
        pairs = {((e.disk or e.image).reference, ids[e.name]) for e in workloads if e.name in ids}
        exposed = self._resolver.exposed_ports(pairs, logins) if pairs else {}
        return tuple(
            replace(each, serves=indexes.with_exposed_ports(each.serves, exposed[ids[each.name]]))
            if each.name in ids
            else each
            for each in workloads
        )

    def _logins(self, resolved: ResolvedImages) -> Logins:
        """Return the fleet's registry logins if a registry denied this machine access.

        The logins of all non-public images are fetched, because devices may need them.
        """
        refused = {e.image for e in resolved.values() if isinstance(e, RegistryAccessError)}
        if private := refused | self._resolver.non_public:
            registry_logins.fetch_logins(self._fleet, sorted(private))
        scope = self._fleet.deployment_permission_scope(self._manifest.name)
        return registry_logins.logins_for_scope(self._fleet, scope) if refused else {}

    @property
    def _deployed(self) -> tuple[Workload, ...]:
        """The workloads of the newest deployed revision; empty before the first deploy."""
        newest = self._fleet.snapshot.deployment(self._manifest.name)
        return newest.workloads if newest else ()


def _image_names(workloads: Iterable[Workload]) -> dict[str, str]:
    """Return image ID → image name, for workloads whose `VOLUME` paths can get a volume."""
    return {
        platform.image_id: each.image.reference
        for each in workloads
        if not (each.run or each.disk)
        for platform in each.image.platforms
        if not platforms.lacks_image_id(platform)
    }


def _architectures(nodes: Iterable[NodeRow]) -> frozenset[str]:
    """Return the known architectures of the devices."""
    return frozenset(each.facts.architecture for each in nodes if each.facts) - {""}
