"""The request that passes through the steps of a deploy."""

import os
from collections.abc import Callable, Mapping, Sequence
from typing import Literal

import msgspec
from msgspec.structs import replace

from edge import manifest
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, ImageOrigin
from edge.errors import EdgeError, ManifestError, TrustError
from edge.manifest import Manifest
from edge.manifest.drafts import LocalFolder
from edge.manifest.swarm import SwarmPlacement
from edge.model import Workload
from edge.rollout.shapes import Rollout
from edge.tools.ctl.build import origins
from edge.tools.ctl.deploy.loading import images
from edge.tools.ctl.deploy.revisions import wave_resolution
from edge.tools.ctl.deploy.revisions.port_conflicts import BlueGreenConflict
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.fleet.snapshot import FleetStatus, Snapshot
lazy from edge.tools.ctl.build.upload import ImageUploader

# Without an alias, a field's annotation would load the import.
type LazyImageUploader = ImageUploader


type RolloutResolver = Callable[[Deployment, Sequence[RolloutDevice], int], Deployment]
"""A function that adds rollout waves and a rollback target to a revision.

Its arguments are the revision, the devices that will run it and the revision to roll back to.
"""


class DeployRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What the user wants to deploy: workloads with resolved images, and options."""

    name: str
    workloads: tuple[Workload, ...]
    apply_rollout: RolloutResolver
    rollout: Rollout | None = None
    """The manifest's rollout settings, without their waves."""
    together: bool = False
    """Whether all workloads are co-located on one device."""
    set: str = ""
    """The `set` name of the folder that owns the deployment; "" keeps the current owner."""
    given: Mapping[str, bytes] = {}
    """Secret name → value, for the secrets that a Compose file supplies."""
    declared_volumes: images.VolumePathsByName = {}
    """Image ID → `VOLUME` paths, for the images that were looked up."""
    uploader: LazyImageUploader | None = None
    """Provides the manifest's images that the hub must store."""
    guessed_secrets: frozenset[str] = frozenset()
    """Those of `given` that release 0.6.0 may have signed in plain text."""
    exposed: tuple[str, ...] = ()
    """What seems to hold a credential and is not encrypted, as ``public`` would name it."""
    public: tuple[str, ...] = ()
    """The file's ``public`` list."""
    closed_ports: tuple[tuple[str, str], ...] = ()
    """The workload and the mapping of each Compose port that internal networks keep closed."""
    local_folders: Mapping[str, LocalFolder] = {}
    """Volume name → the local folder that it is meant to start with."""
    project_folder: str = ""
    """The folder of the manifest, to which the sources of mounts are relative."""
    note: str = ""
    """The text of ``--note``."""
    is_temporary: bool = False
    """Whether the revision comes from `deploy --watch`."""
    is_compose: bool = False
    """Whether the request comes from a Compose file, which assumes a single machine."""
    swarm: Mapping[str, SwarmPlacement] = {}
    """Workload name → its placement settings that come from a Swarm stack file."""
    reading: str = ""
    """The ``read_as`` of a Compose file, or ""."""
    default_failover: frozenset[str] = frozenset()
    """Workloads whose manifest does not set `failover`."""
    implied_timeouts: frozenset[str] = frozenset()
    """Jobs whose timeout follows from the ``restart`` of a Compose service."""
    literal_placeholders: tuple[tuple[str, ManifestError], ...] = ()
    """Keys that are not replaced, each with the warning to show if it is a device's label."""
    origins: Mapping[str, ImageOrigin] = {}
    """Workload name → the manifest's image, for the workloads with deploy keys."""
    image_lookup: images.ManifestImages | None = None
    """The lookup that resolved the manifest's images, which can also read released ones."""
    has_implied_name: bool = False
    """Whether ``name`` is that of a Compose file or its folder."""
    is_file_unchanged: bool = False
    """Whether the file is the deployed one, so that its settings are not checked again."""
    leaves_data: bool = False
    """Whether replicas may start without their data."""
    is_as_written: bool = False
    """Whether the manifest's images replace released ones."""
    sets_holds: bool = False
    """Whether `workloads` has the holds to sign; otherwise those in force replace its own."""
    ends_fleet_order: bool = False
    """Whether the revision is exempt from `edgectl stop` and `scale`, as that of a deploy is."""
    is_forced: bool = False
    """Whether to sign a new revision even if the newest one is identical."""
    based_on: Deployment | None = None
    """The revision that a command modifies, if that may not be the one in effect."""
    repeats_jobs: bool = False
    """Whether finished run-once jobs run again even if no program changes."""
    is_now: bool = False
    """Whether waiting replicas are freed, so that they change even without a new revision."""
    skips_waves: bool = False
    """Whether all devices update at once, as for `rollout undo --now`."""
    can_retry: bool = False
    """Whether to sign a new revision if an identical one failed for some replicas.

    It is off for `edgectl apply`, which would sign a revision each time that a timer runs it.
    """
    port_conflict_error: Callable[[BlueGreenConflict], EdgeError] = lambda c: EdgeError(c.problem)
    """Builds the error for a host port conflict between blue and green replicas."""
    is_dry: bool = False
    """Whether the deploy is only previewed, which never prompts or decrypts."""
    labels: Mapping[str, Mapping[str, str]] = {}
    """Device name → the labels that the same command adds."""
    voters: Mapping[str, tuple[str, ...]] = {}
    """Site → the names of the voters that the same command sets."""
    addresses: Mapping[str, str] = {}
    """Site → the floating address that the same command sets."""
    arriving: tuple[ReplicaRow, ...] = ()
    """Unassigned rows for the replicas that move, so that their new device gets their secrets."""

    def refuse_unless_dry(self, problem: str) -> list[DeployNotice]:
        """Raise for a problem; a dry run warns instead, so that the user can review the changes."""
        if problem and not self.is_dry:
            raise TrustError("not-authorised", f"cannot deploy {self.name}: {problem}")
        return [DeployNotice(problem, "plan-warning")] if problem else []

    def expected_status(self, snapshot: Snapshot) -> FleetStatus:
        """Return the fleet's status with the changes that accompany this request."""
        return FleetStatus(
            nodes=snapshot.nodes(),
            replicas=snapshot.replicas() + self.arriving,
            labels=self.labels,
            voters=self.voters,
        )


class DeployNotice(msgspec.Struct, frozen=True):
    """Something that the user should know about a step's change to a request."""

    text: str
    kind: Literal["message", "plan-warning"] = "message"
    """A message is a complete line for stderr. A warning becomes part of the plan."""


StepResult = tuple[DeployRequest, Sequence[DeployNotice]]


def build_request(
    parsed: Manifest,
    workloads: tuple[Workload, ...],
    declared_volumes: images.VolumePathsByName,
) -> DeployRequest:
    """Return the deploy request for a manifest whose images are resolved."""
    return DeployRequest(
        name=parsed.name,
        workloads=workloads,
        declared_volumes=declared_volumes,
        apply_rollout=lambda deployment, devices, fallback: wave_resolution.with_rollout_settings(
            deployment, parsed, devices, fallback
        ),
        port_conflict_error=lambda conflict: manifest.port_error(parsed, *conflict),
        rollout=parsed.rollout.template if parsed.rollout else None,
        together=parsed.together,
        has_implied_name=parsed.has_implied_name,
        default_failover=frozenset(w.name for w in parsed.workloads if w.has_default_failover),
        implied_timeouts=frozenset(w.name for w in parsed.workloads if w.has_implied_timeout),
        literal_placeholders=parsed.literal_placeholders,
        origins=origins.manifest_origins(parsed, workloads),
        given=parsed.given,
        guessed_secrets=parsed.optional_secrets,
        exposed=parsed.exposed,
        public=parsed.public,
        closed_ports=parsed.closed_ports,
        local_folders=parsed.local_folders,
        project_folder=os.path.dirname(parsed.file),  # noqa: PTH120 - "" for the current folder
        swarm=parsed.swarm,
        reading=parsed.reading,
        is_compose=parsed.section != "workload",
    )


def resolve_request(
    parsed: Manifest, lookup: images.ManifestImages, rows: FleetStatus
) -> DeployRequest:
    """Return the request for a manifest, with its images resolved or built for the devices."""
    workloads = lookup.resolve_workloads(rows.nodes, rows.labels)
    return replace(
        build_request(parsed, workloads, lookup.declared_volumes),
        uploader=lookup.uploader,
        image_lookup=lookup,
        labels=rows.labels,
        voters=rows.voters,
    )
