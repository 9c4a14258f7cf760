"""The images of a manifest, as they are signed: looked up while the hub is asked."""

from collections.abc import Collection, Iterable, Mapping
from queue import SimpleQueue

from msgspec.structs import replace

from edge import image_volumes, manifest
from edge.api.nodes import NodeRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.home import contexts
from edge.ctl.output import terminal
from edge.ctl.registry import indexes
from edge.ctl.registry.asking import Desk, Resolved
from edge.ctl.registry.indexes import USUAL
from edge.ctl.registry.lookup import NoEntry
from edge.ctl.secrets import registry_logins
from edge.errors import ManifestError
from edge.manifest import Manifest
from edge.model import Image, Workload
from edge.placement import platforms
from edge.registry.access import Access

FOLDER = "manifests"
"""Where what registries said is kept, in the home of edgectl."""
VolumePaths = Mapping[str, tuple[str, ...]]


def desk(opened: Fleet) -> Desk:
    """Return where a fleet's images are looked up."""
    context = opened.context
    return Desk(
        contexts.folder() / FOLDER,
        context.insecure_registries,
        mirrored=context.mirrors,
    )


def volumes_by_workload(
    opened: Fleet, workloads: Collection[Workload], declared: VolumePaths
) -> VolumePaths:
    """Return workload name → the `VOLUME` paths that get an image volume.

    ``declared`` has the paths by image ID. Other images are read from the cache; no
    registry is contacted. Workloads without such paths are left out.
    """
    missing = _image_names(workloads).keys() - declared.keys()
    known = {**desk(opened).cached_volumes(missing), **declared}
    by_workload = {}
    for workload in workloads:
        paths = (p for each in _image_names([workload]) for p in known.get(each, ()))
        if uncovered := image_volumes.uncovered(workload, paths):
            by_workload[workload.name] = uncovered
    return by_workload


class Images:
    """The images of one manifest; registries are asked from the first moment."""

    def __init__(self, opened: Fleet, written: Manifest) -> None:
        """Begin to ask; for which architectures is said when the fleet is known."""
        self._opened = opened
        self._written = written
        names = manifest.images(written)
        self._names = {name: manifest.reference(name) for name in names}
        self._desk = desk(opened)
        self._wanted: SimpleQueue[frozenset[str]] = SimpleQueue()
        self._asking = self._desk.images(self._names, self._wanted.get)
        self.declared_volumes: VolumePaths = {}
        """Image ID → `VOLUME` paths; set by `workloads`."""

    def workloads(self, nodes: Iterable[NodeRow]) -> tuple[Workload, ...]:
        """Return the workloads with images for every device there is.

        Raises `ManifestError` at the line of an image that cannot be used.
        """
        there = [each for each in nodes if each.facts]
        old = _architectures(e for e in there if e.schema < platforms.UNREAD_SINCE)
        # Where one device is old, others that join may be, too.
        wanted = _architectures(there) | (USUAL if old or not there else frozenset())
        self._wanted.put(wanted)
        found = self._asking.answer()
        logins = self._logins(found)
        if logins:  # what was asked already is remembered
            found = self._desk.images(self._names, lambda: wanted, logins).answer()
        known = self._signed()
        images: dict[str, Image] = {}
        for name, image in found.items():
            if isinstance(image, ManifestError):
                raise manifest.image_error(
                    self._written, name, image.problem
                ) from image
            images[name] = indexes.merged(image, known, old)
        self._check_disks(images, logins)
        workloads = manifest.resolve(self._written, images)
        self.declared_volumes = self._read_volumes(workloads, logins)
        return self._with_exposed(workloads, logins)

    def _read_volumes(
        self, workloads: tuple[Workload, ...], logins: Mapping[str, Access]
    ) -> VolumePaths:
        """Return the `VOLUME` paths of the new images and of those they replace."""
        new = _image_names(workloads)
        newest = self._opened.ledger.deployments.get(self._written.name)
        old = _image_names(newest.workloads if newest else ())
        # A repository that the manifest no longer uses may be unreachable.
        old = {image_id: name for image_id, name in old.items() if name in new.values()}
        declared = self._desk.volumes(new | old, logins)
        for name in sorted({new[each] for each in new.keys() - declared.keys()}):
            terminal.tell(
                f"warning: cannot read the configuration of image {name}, "
                "so there are no warnings about its VOLUME paths"
            )
        return declared

    def _check_disks(
        self, images: Mapping[str, Image], logins: Mapping[str, Access]
    ) -> None:
        """Raise for a new ``disk`` that is some other image."""
        newest = self._opened.ledger.deployments.get(self._written.name)
        seen = [each.disk for each in newest.workloads] if newest else []
        for name in sorted({each.disk for each in self._written.workloads} - {""}):
            if images[name] not in seen and self._desk.lacks_disk(images[name], logins):
                problem = (
                    f"cannot boot {name}: it has no file under /disk; push one with "
                    "`edgectl image disk`, or write `image` for a container"
                )
                raise manifest.image_error(self._written, name, problem)

    def _with_exposed(
        self, workloads: tuple[Workload, ...], logins: Mapping[str, Access]
    ) -> tuple[Workload, ...]:
        """Return workloads with the ports of their images, where those are served."""
        wanted = {each.name for each in self._written.workloads if each.is_exposed}
        ids = {
            each.name: next(
                one.image_id
                for one in (each.disk or each.image).platforms
                if not platforms.is_unread(one)
            )
            for each in workloads
            if each.name in wanted
        }
        pairs = {
            ((e.disk or e.image).reference, ids[e.name])
            for e in workloads
            if e.name in ids
        }
        found = self._desk.exposed(pairs, logins) if pairs else {}
        return tuple(
            replace(each, serves=indexes.served(each.serves, found[ids[each.name]]))
            if each.name in ids
            else each
            for each in workloads
        )

    def _logins(self, found: Resolved) -> Mapping[str, Access]:
        """Return the fleet's logins where registries refuse this machine.

        Those that need one are remembered: devices may have to be handed it.
        """
        refused = {each.image for each in found.values() if isinstance(each, NoEntry)}
        if special := refused | self._desk.special:
            registry_logins.learn(self._opened, sorted(special))
        scope = self._opened.scope_of(self._written.name)
        return registry_logins.usable(self._opened, scope) if refused else {}

    def _signed(self) -> tuple[Image, ...]:
        """Return the images that the newest version of the deployment has."""
        newest = self._opened.ledger.deployments.get(self._written.name)
        workloads = newest.workloads if newest else ()
        return tuple(image for each in workloads for image in each.images)


def _image_names(workloads: Iterable[Workload]) -> dict[str, str]:
    """Return image ID → image name, for the workloads that can have image volumes."""
    return {
        platform.image_id: each.image.reference
        for each in workloads
        if not (each.run or each.disk)
        for platform in each.image.platforms
        if not platforms.is_unread(platform)
    }


def _architectures(nodes: Iterable[NodeRow]) -> frozenset[str]:
    """Return the architectures of devices, as far as they are known."""
    return frozenset(each.facts.architecture for each in nodes if each.facts) - {""}
