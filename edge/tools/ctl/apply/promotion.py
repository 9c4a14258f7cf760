"""`edgectl pin`: pins a folder's images to the digests that run healthily in staging."""

from pathlib import Path

from edge import manifest, names
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.errors import ConfigError
from edge.model import conditions
from edge.tools.ctl.apply import build_pins, fleet_file, folder, pins
from edge.tools.ctl.apply.folder import ManifestFolder
from edge.tools.ctl.apply.pins import ImagePins
from edge.tools.ctl.build import hub_images
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.rollout import all_at_once, outcome


def pin_images(fleet: Fleet, path: Path) -> ImagePins:
    """Write the image digests that staging runs to a folder's ``images.lock``; return them.

    ``fleet`` is the staging fleet.
    """
    target = folder.read_unpinned_folder(path)
    if not target.fleet.images_from:
        advice = f'write images_from = "../staging" into its {fleet_file.FLEET_FILE_NAME}'
        raise ConfigError(f"cannot find the staging folder for {path}: {advice}")
    source = folder.read_unpinned_folder(path / target.fleet.images_from)
    fleet_file.check_target_fleet(source.fleet, fleet.context.fleet, file=source.path)
    staged = [_require_healthy(fleet, source, each.name) for each in source.manifests]
    digests = pins.staging_digests(target.manifests, staged)
    builds = build_pins.collect_builds(target.manifests, (w for e in staged for w in e.workloads))
    folder.write_lock_file(path, digests, builds, build_pins.collect_settings(target.manifests, {}))
    built = (hub_images.make_image(manifest.reference(name), e) for name, e in builds.items())
    return {**digests, **{each.reference: each.digest for each in built}}


def _require_healthy(fleet: Fleet, source: ManifestFolder, name: str) -> Deployment:
    """Return the signed deployment; raise unless it is healthy everywhere."""
    deployment = fleet.snapshot.deployments().get(name)
    problem = f"cannot pin the images of staging deployment {name}"
    if deployment is None or source.fleet.set not in {"", deployment.set}:
        where = f"fleet {fleet.context.fleet!r}"
        raise not_found(f"{problem}: {source.path} was not applied to {where}")
    if not _is_healthy(fleet, deployment):
        why = f"revision {deployment.version} is not healthy everywhere"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}: {why}; see `edgectl ps {name}`")
    return deployment


def _is_healthy(fleet: Fleet, deployment: Deployment) -> bool:
    """Return whether the rollout is done and every workload runs healthily."""
    hub = fleet.hub
    name = deployment.name
    status, _ = hub.status(name)
    status = sites.without_held_sites(status) if status else None
    now = all_at_once.rollout_from_status(status, deployment.workloads) if status else None
    waves = hub.get_rollout_status(name)[0] if outcome.has_staged_rollout(deployment) else now
    if status is None or now is None or waves is None:
        return False
    untested = {each.slot for each in status.replicas if _is_held_or_stopped(each)}
    ran = {names.workload_of(e.slot) for e in now.units if e.proved and e.slot not in untested}
    is_done = all((e.version, e.phase) == (deployment.version, "done") for e in (now, waves))
    return is_done and all(each.name in ran for each in deployment.workloads)


def _is_held_or_stopped(row: ReplicaRow) -> bool:
    return conditions.is_stopped(row) or conditions.find(row, conditions.HELD_PROGRAM) is not None
