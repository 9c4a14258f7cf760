"""Image promotion: pins a folder to the images that run healthily in staging."""

from pathlib import Path

from edge import files, names
from edge.ctl.apply import fleet_file, folder, pins
from edge.ctl.apply.folder import Folder
from edge.ctl.apply.pins import Pins
from edge.ctl.deploy import watch
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.documents import Deployment
from edge.errors import ConfigError

READABLE = 0o644  # like other files in git


def pin(opened: Fleet, path: Path) -> Pins:
    """Write and return a folder's pins; ``opened`` is the staging fleet."""
    target = folder.as_written(path)
    if not target.fleet.images_from:
        advice = f'write images_from = "../staging" into its {fleet_file.NAME}'
        raise ConfigError(f"cannot find the staging folder for {path}: {advice}")
    source = folder.as_written(path / target.fleet.images_from)
    fleet_file.refuse_other(source.fleet, opened.context.fleet, file=source.path)
    opened.sync_trust()
    opened.fetch("deployment/")
    opened.warn()
    staged = [_require_healthy(opened, source, each.name) for each in source.manifests]
    digests = pins.taken(target.manifests, staged)
    files.write(path / pins.NAME, pins.text(digests).encode(), mode=READABLE)
    return digests


def _require_healthy(opened: Fleet, source: Folder, name: str) -> Deployment:
    """Return the signed deployment; raise unless it is healthy everywhere."""
    deployment = opened.ledger.deployments.get(name)
    problem = f"cannot take images from {name}"
    if deployment is None or source.fleet.set not in {"", deployment.set}:
        where = f"fleet {opened.context.fleet!r}"
        raise not_found(f"{problem}: {source.path} was not applied to {where}")
    if not _is_healthy(opened, deployment):
        why = f"revision {deployment.version} is not healthy everywhere"
        raise Ended(Exit.ROLLOUT_FAILED, f"{problem}: {why}; see `edgectl ps {name}`")
    return deployment


def _is_healthy(opened: Fleet, deployment: Deployment) -> bool:
    """Return whether the rollout is done and every workload runs healthily."""
    now, _ = watch.everywhere(opened.hub, deployment.name, deployment.workloads)(
        "", 0.0
    )
    waves = opened.hub.stage(deployment.name)[0] if watch.is_staged(deployment) else now
    if now is None or waves is None:
        return False
    ran = {names.workload_of(each.slot) for each in now.units if each.proved}
    is_done = all(
        (e.version, e.phase) == (deployment.version, "done") for e in (now, waves)
    )
    return is_done and all(each.name in ran for each in deployment.workloads)
