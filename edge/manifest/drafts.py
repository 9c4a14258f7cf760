"""A manifest as a value, and the step from image names to pinned images.

A `Draft` is a workload that lacks one thing: what its image's name stands for. The
caller asks the registry; `resolve` puts the answers in. An unresolved template has an
image that no registry answers to, so signing one by mistake runs nothing.
A `RolloutDraft` lacks the names of the devices in its waves: who signs looks at the
fleet (`edge.ctl.deploy.rollout_limits`).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from edge.errors import ManifestError
from edge.manifest.fields import Place
from edge.model import Image, Workload
from edge.names import DeploymentName
from edge.rollout.shapes import WHOLE, Rollout

UNRESOLVED = Image(reference="", digest=f"sha256:{'0' * 64}", platforms=())


@dataclass(frozen=True, slots=True)
class FileDraft:
    """A file that a workload gets, by its name beside the manifest."""

    target: str
    source: str
    place: Place = field(compare=False, repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Draft:
    """One workload of a manifest.

    ``image`` is what the person wrote; ``template`` holds every other field, validated
    (its own image is `UNRESOLVED`); ``line`` is that of ``image`` in the file and
    ``ports_line`` that of its ports, 0 when unknown.
    """

    image: str
    template: Workload
    files: tuple[FileDraft, ...] = ()
    """Those that `edge.manifest.texts.with_files` has to read."""
    line: int = field(default=0, compare=False)
    ports_line: int = field(default=0, compare=False)
    is_exposed: bool = False
    """Whether it serves the ports that its image names as well."""
    disk: str = ""
    """What a virtual machine boots from, as written; ``image`` is QEMU's then."""
    disk_line: int = field(default=0, compare=False)
    has_default_failover: bool = field(default=False, compare=False)
    """Whether the manifest leaves `failover` out."""

    @property
    def name(self) -> str:
        """Return the workload's name."""
        return self.template.name


@dataclass(frozen=True, slots=True, kw_only=True)
class WaveDraft:
    """One wave as written: exactly one of count, share and label."""

    count: int = 0
    """So many devices, those of earlier waves included."""
    share: int = 0
    """Ten-thousandths of all devices, those of earlier waves included."""
    label: tuple[str, str] | None = None
    """Devices that carry it; the key ``site`` is their site."""
    line: int = field(default=0, compare=False)

    @property
    def is_whole(self) -> bool:
        """Return whether it is the whole fleet."""
        return self.share == WHOLE


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutDraft:
    """The ``[rollout]`` of a manifest.

    ``template`` holds every other field, validated; its own waves are the whole fleet
    at once. ``line`` is that of the table, 0 when unknown.
    """

    template: Rollout
    waves: tuple[WaveDraft, ...]
    line: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """A deployment as written: name, workloads sorted by name, and its rollout."""

    name: DeploymentName
    workloads: tuple[Draft, ...]
    rollout: RolloutDraft | None = None
    together: bool = False
    """Whether all its workloads are on one device."""
    file: str = field(default="", compare=False)
    section: str = field(default="workload", compare=False)
    """Where its file has the workloads; a Compose file calls them services."""
    given: Mapping[str, bytes] = field(default_factory=dict, compare=False, repr=False)
    """Secrets that it brings along, by their short names; no manifest has any."""
    optional_secrets: frozenset[str] = field(default=frozenset(), compare=False)
    """Names in ``given`` that may be signed in plain text if sealing is impossible."""


def images(manifest: Manifest) -> tuple[str, ...]:
    """Return each image the manifest names, once, sorted."""
    found = {name for each in manifest.workloads for name in (each.image, each.disk)}
    return tuple(sorted(found - {""}))


def resolve(manifest: Manifest, images: Mapping[str, Image]) -> tuple[Workload, ...]:
    """Return the workloads with their images pinned.

    ``images`` maps what the person wrote to what the registry answered. Raises
    `ManifestError` for an image that is not in it.
    """
    for draft in manifest.workloads:
        for name in filter(None, (draft.image, draft.disk)):
            if name not in images:
                problem = f'cannot run "{name}": nobody resolved it to a digest'
                raise image_error(manifest, name, problem)
    return tuple(
        msgspec.structs.replace(
            draft.template, image=images[draft.image], disk=images.get(draft.disk)
        )
        for draft in manifest.workloads
    )


def image_error(manifest: Manifest, image: str, problem: str) -> ManifestError:
    """Return the error that says ``problem`` where the manifest first names ``image``.

    For whoever asks the registry: "no such image" belongs to a line of the file.
    """
    for draft in manifest.workloads:
        if image not in {draft.image, draft.disk}:
            continue
        key, line = "image", draft.line
        if image == draft.disk:
            key, line = "disk", draft.disk_line
        elif draft.disk:
            key = "qemu"
            problem += f"; `edgectl image qemu {image.partition('@')[0]}` makes it"
            problem += ', and qemu = "…" names another'
        path = f"{manifest.section}.{draft.name}.{key}"
        return ManifestError(problem, path=path, file=manifest.file, line=line)
    return ManifestError(problem, file=manifest.file)


def port_error(manifest: Manifest, workload: str, problem: str) -> ManifestError:
    """Return the error that says ``problem`` where a workload's ports are.

    For whoever knows the version that runs: its ports are in no file.
    """
    found = (each.ports_line for each in manifest.workloads if each.name == workload)
    path, line = f"{manifest.section}.{workload}.ports", next(found, 0)
    return ManifestError(problem, path=path, file=manifest.file, line=line)
