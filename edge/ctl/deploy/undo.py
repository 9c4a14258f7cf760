"""`edgectl rollout undo`: picks the revision to roll back to, and its rollout.

An undo signs old content as a new revision. It uses the newest revision's rollout
settings, and gets its own rollback target like any other. By default it restores the
newest revision's rollback target, or else the previous revision.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from edge.api.deployments import Revision
from edge.ctl.deploy.wave_resolution import RolloutDevice
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.documents import Deployment
from edge.rollout.shapes import Rollout, Wave


def revision_to_restore(newest: Deployment, rows: Iterable[Revision], requested: int | None) -> int:
    """Return the revision number that `rollout undo` restores; raise if there is none.

    ``rows`` is the hub's unverified revision history, used only to check that the revision exists.
    """
    known = {row.version: row for row in rows if row.version < newest.version}
    if requested == newest.version:
        return requested
    if requested is None:
        return _default_target(newest, known.values())
    subject = f"cannot roll {newest.name} back to revision {requested}"
    see = f"see `edgectl rollout history {newest.name}`"
    if requested not in known:
        raise not_found(f"{subject}: there is no such revision; {see}")
    if known[requested].deleted:
        raise CommandExit(ExitCode.FAILURE, f"{subject}: that revision is a deletion record; {see}")
    return requested


def recompute_rollout_waves(
    deployment: Deployment, fleet: Sequence[RolloutDevice], fallback: int
) -> Deployment:
    """Return a revision with its rollout waves recomputed for the fleet's current devices.

    Waves keep only the devices that still exist, because an empty wave could never pass. Without
    rollout settings, all devices update at once.
    """
    if deployment.rollout is None:
        return deployment
    rollout = _with_existing_devices(deployment.rollout, {each.name for each in fleet})
    return replace(deployment, rollout=rollout, fallback=fallback)


def _default_target(newest: Deployment, rows: Iterable[Revision]) -> int:
    numbers = [row.version for row in rows if not row.deleted]
    if newest.fallback in numbers:
        return newest.fallback
    if not numbers:
        problem = f"cannot undo {newest.name}: {newest.version} is its first revision"
        advice = f"`edgectl delete {newest.name}` removes the deployment"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    return max(numbers)


def _with_existing_devices(rollout: Rollout, names: set[str]) -> Rollout:
    waves: list[Wave] = []
    share, remaining = 0, set(names)
    for wave in rollout.waves:
        nodes = tuple(each for each in wave.nodes if each in remaining)
        if nodes or wave.share > share:
            waves.append(replace(wave, nodes=nodes))
            share, remaining = wave.share, remaining.difference(nodes)
    return replace(rollout, waves=tuple(waves))
