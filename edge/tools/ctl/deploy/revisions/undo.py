"""`edgectl rollout undo`: picks the revision to roll back to, and its rollout.

An undo signs the content of an old revision as a new revision. It uses the newest revision's
rollout settings, and gets its own rollback target like any other. Held sites stay held.

By default it restores the newest revision's rollback target, or else the previous revision. It
skips revisions that were created by `edgectl scale`, `stop`, `start`, `move` or `rollout hold`. It
also keeps the replica counts that `scale` and `stop` have set (the overrides).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from edge.api.deployments import Revision
from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.placement import slot_kinds
from edge.rollout.shapes import Rollout, Wave
from edge.secrets import secret_files
from edge.tools.ctl.deploy.revisions import overrides, wave_resolution
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.deploy.revisions.stored_holds import without_holds
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.util.text_utils import join_truncated

type AncestorLoader = Callable[[Deployment, int], Deployment]
"""Returns the verified revision with a given number, from a later verified revision."""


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


def describe_failure(row: Revision) -> str:
    """Return how a revision has failed before, to follow its name; "" if it has not."""
    if row.is_rolled_back:
        return "was rolled back before"
    return f"has failed at {join_truncated(row.failed_sites)} before" if row.failed_sites else ""


def previous_content(
    newest: Deployment, rows: Sequence[Revision], load: AncestorLoader
) -> Deployment:
    """Return the revision that a default undo restores, skipping overrides and moves."""
    kept = {row.version for row in rows if not row.deleted}
    content = _content(newest)
    revision = newest
    while revision is newest or min(kept) < revision.version:
        parent = load(revision, revision_to_restore(revision, rows, None))
        if (
            revision is newest
            and _content(parent) == content
            and parent.held_sites != newest.held_sites
        ):
            problem = f"revision {newest.version} only changed a hold"  # as release 0.6.0 does
            advice = "use `edgectl rollout hold`, or choose a revision with --to"
            raise CommandExit(ExitCode.FAILURE, f"cannot undo {newest.name}: {problem}; {advice}")
        is_command = bool(summarise_commands(revision))
        if is_command and not revision.fallback and parent.fallback in kept:
            # After a failed rollout, an override or a move is based on its rollback target.
            target = load(parent, parent.fallback)
            parent = target if _content(target) == content else parent
        is_skipping = is_command or revision is not newest
        if _content(parent) != content or not (is_skipping or summarise_commands(parent)):
            return parent
        revision = parent
    problem = "its earlier revisions differ only by `scale`, `stop`, `start`, `move` or holds"
    advice = f"use those commands, or choose from `edgectl rollout history {newest.name}` with --to"
    raise CommandExit(ExitCode.FAILURE, f"cannot undo {newest.name}: {problem}; {advice}")


def find_reverted_change(
    newest: Deployment, rows: Sequence[Revision], load: AncestorLoader
) -> tuple[int, int] | None:
    """Detect that the newest revision only reverts the previous change, as an undo would.

    Returns the numbers of the revisions before and after that change, or else None. ``rows`` is the
    deployment's history, and ``load`` fetches one of its revisions.
    """
    with suppress(CommandExit):  # there are too few revisions
        after = previous_content(newest, rows, load)
        before = previous_content(after, rows, load)
        if _content(before) == _content(newest) != _content(after):
            return before.version, after.version
    return None


def summarise_commands(revision: Deployment) -> str:
    """Summarise what `scale`, `stop`, `move` and `rollout hold` have set in a revision."""
    moves = (
        f"move of {workload.name} to {node}"
        for workload in revision.workloads
        for node in control_labels.move_requests(workload).values()
    )
    held = join_truncated(revision.held_sites)
    parts = (overrides.summarise_overrides(revision), *moves, held and f"{held} held")
    return ", ".join(filter(None, parts))


def describe_undo(newest: Deployment, restored: Deployment, number: int) -> str:
    """Describe an undo to revision ``number``, which deploys ``restored``."""
    if number == newest.version:
        return f"retrying revision {number}"
    has_same_overrides = overrides.summarise_overrides(newest) == overrides.summarise_overrides(
        restored
    )
    if has_same_overrides and _content(newest) == _content(restored):
        return (
            f"nothing to roll back: revision {newest.version} has the same workloads as {number};"
            f" choose another from `edgectl rollout history {newest.name}` with --to"
        )
    return f"rolling back from revision {newest.version} to {number}"


def workloads_to_restore(
    newest: Deployment, old: Deployment, *, keep_overrides: bool
) -> tuple[Workload, ...]:
    """Return the workloads that an undo signs; raise if one would need a stopped workload."""
    workloads = tuple(map(control_labels.without_move_requests, old.workloads))
    if not keep_overrides:
        return workloads
    workloads = overrides.copy_overrides(newest, workloads)
    for name in (each.name for each in workloads if old.together and each.every and each.replicas):
        problem = f"revision {old.version} has `together`, which allows one replica per site"
        advice = f"run `edgectl scale {newest.name}/{name} 1` first"
        raise CommandExit(ExitCode.FAILURE, f"cannot undo {newest.name}: {problem}; {advice}")
    unmet = overrides.unmet_dependencies(workloads) - overrides.unmet_dependencies(old.workloads)
    for dependent, needed in sorted(unmet):
        problem = f"in revision {old.version}, {dependent} needs {needed}, which is stopped"
        advice = f"run `edgectl start {newest.name}/{needed}` first"
        raise CommandExit(ExitCode.FAILURE, f"cannot undo {newest.name}: {problem}; {advice}")
    return workloads


def override_warnings(newest: Deployment, restored: Iterable[Workload]) -> Iterator[str]:
    """Yield a warning for each workload that an undo stops, or that has or had an override."""
    current = newest.workloads_by_name
    for new in restored:
        old = current.get(new.name, new)
        before, after = map(overrides.describe_replicas, (old, new))
        override = overrides.describe_override(old)
        if slot_kinds.is_active(old) and not slot_kinds.is_active(new):
            yield f"this undo stops {new.name}"
        elif override and before == after:
            yield f"{new.name} {override}; this undo keeps that"
        elif override or overrides.describe_override(new):
            yield f"this undo changes {new.name} from {before} to {after}"


def dropped_override_warnings(old: Deployment, restored: Iterable[Workload]) -> Iterator[str]:
    """Yield a warning for each override of revision ``old`` that an undo to it leaves out."""
    for new in restored:
        original = old.workloads_by_name[new.name]
        before, after = map(overrides.describe_replicas, (original, new))
        if before != after and (override := overrides.describe_override(original)):
            yield (
                f"in revision {old.version}, {new.name} {override}; this undo does not restore"
                f" that ({after}), but `--to {old.version}` does"
            )


def sealed_file_warnings(restored: Iterable[Workload]) -> Iterator[str]:
    """Yield a warning for each workload with mounted files that are stored as secrets."""
    for workload in restored:
        folders = tuple(f"{target}/" for target in workload.mounts)
        paths = {path for path in workload.secrets.values() if path.startswith(folders)}
        if paths := paths | secret_files.world_readable_secret_paths(workload):
            yield (
                f"{workload.name}: this undo does not roll back files that are stored as secrets: "
                f"{join_truncated(sorted(paths))}. If they changed since that revision, restore "
                "the old files locally and deploy instead"
            )


def recompute_rollout_waves(
    deployment: Deployment, fleet: Sequence[RolloutDevice], fallback: int
) -> Deployment:
    """Return a revision with its rollout waves recomputed for the fleet's current devices.

    Waves keep only the devices that still exist, because an empty wave could never pass. If no
    device of the first wave is left, another one becomes the canary. ``fallback`` becomes the
    rollback target. Without rollout settings, the default rollout applies.
    """
    deployment = wave_resolution.with_current_sites(deployment, fleet)
    if not overrides.has_replicas(deployment):
        return deployment
    if deployment.rollout is None:
        return replace(deployment, fallback=fallback)
    rollout = deployment.rollout
    names = [each.name for each in wave_resolution.rank_canaries(deployment.name, fleet)]
    first, *later = rollout.waves
    if first.nodes and set(first.nodes).isdisjoint(names):
        rollout = replace(rollout, waves=(replace(first, nodes=tuple(names[:1])), *later))
    rollout = _with_existing_devices(rollout, set(names))
    return replace(deployment, rollout=rollout, fallback=fallback)


def _content(revision: Deployment) -> tuple[list[Workload], bool]:
    workloads = map(control_labels.without_move_requests, without_holds(revision.workloads))
    return list(map(overrides.without_overrides, workloads)), revision.together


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
    share = 0
    remaining = set(names)
    for wave in rollout.waves:
        nodes = tuple(each for each in wave.nodes if each in remaining)
        if nodes or wave.share > share:
            waves.append(replace(wave, nodes=nodes))
            share = wave.share
            remaining = remaining.difference(nodes)
    return replace(rollout, waves=tuple(waves))
