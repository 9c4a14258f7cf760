"""Takes the images of a folder from what another one has running, once that works."""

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

READABLE = 0o644  # as other files in git


def pin(opened: Fleet, path: Path) -> Pins:
    """Write the pins of a folder, and return them; ``opened`` runs the other one."""
    target = folder.as_written(path)
    if not target.fleet.images_from:
        advice = f'write images_from = "../staging" into its {fleet_file.NAME}'
        raise ConfigError(f"cannot tell where the images of {path} are tried: {advice}")
    source = folder.as_written(path / target.fleet.images_from)
    fleet_file.refuse_other(source.fleet, opened.context.fleet, file=source.path)
    opened.sync_trust()
    opened.fetch("deployment/")
    opened.warn()
    tried = [_proved(opened, source, each.name) for each in source.manifests]
    found = pins.taken(target.manifests, tried)
    files.write(path / pins.NAME, pins.text(found).encode(), mode=READABLE)
    return found


def _proved(opened: Fleet, source: Folder, name: str) -> Deployment:
    """Return a deployment of a folder as it is signed; raise unless it works."""
    found = opened.ledger.deployments.get(name)
    problem = f"cannot take images from {name}"
    if found is None or source.fleet.set not in {"", found.set}:
        where = f"fleet {opened.context.fleet!r}"
        raise not_found(f"{problem}: {source.path} was not applied to {where}")
    if not _works(opened, found):
        why = f"version {found.version} does not work everywhere"
        raise Ended(Exit.ROLLOUT_FAILED, f"{problem}: {why}; see `edgectl ps {name}`")
    return found


def _works(opened: Fleet, found: Deployment) -> bool:
    """Return whether each workload runs, no replica is unwell, no rollout is open."""
    now, _ = watch.everywhere(opened.hub, found.name, found.workloads)("", 0.0)
    waves = opened.hub.stage(found.name)[0] if watch.is_staged(found) else now
    if now is None or waves is None:
        return False
    ran = {names.workload_of(each.slot) for each in now.units if each.proved}
    is_done = all((e.version, e.phase) == (found.version, "done") for e in (now, waves))
    return is_done and all(each.name in ran for each in found.workloads)
