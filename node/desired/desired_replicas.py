"""Builds the list of replicas to run from the hub's assignment and the signed deployments.

A replica is not started until all its secrets have arrived, because a partial configuration is
worse than none. A running replica keeps running while a newer version of a secret is on its way.
"""

import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import ALL_SITES
from edge.model import ReplicaPlace, Workload, conditions, control_labels, substitution
from edge.names import DeploymentName, Slot, deployment_of, workload_of
from edge.placement import layouts, volumes
from edge.rollout import order
from edge.runs import dependencies
from edge.secrets import secret_files, secret_values
from node.containers.replica import Blocker, OtherRuns, Replica, Seed
from node.desired.resolved import ReplicaRevision, resolve_revision
from node.rollout.limits import LocalDevice, workload_of_replica
from node.rollout.revision_rules import DeploymentsByRevision


def build_replicas(
    places: Iterable[ReplicaPlace],
    revisions: DeploymentsByRevision,
    secret_versions: Mapping[str, int],
    baked: Mapping[str, int] = frozendict(),
    device: LocalDevice | None = None,
) -> tuple[Replica, ...]:
    """Turn the assigned ``places`` into the replicas that the reconciler runs, sorted by ID.

    A replica whose revision is not in ``revisions`` is omitted. ``secret_versions`` has the secrets
    that this device can decrypt; a replica that lacks one is blocked from starting. ``baked`` has
    each replica's revision that has passed its bake time. ``device`` selects the images, settings
    and secrets that differ by site or device.
    """
    result = []
    for place in sorted(places, key=lambda each: each.slot):
        deployment = revisions.get((place.deployment, place.version))
        revision = resolve_revision(place, deployment)
        workload = revision.workload
        if deployment is None or workload is None:
            continue
        since = _scheduled_since(workload, deployment, device)
        held_at = 0
        value_hold = None
        if device is not None:
            value_hold = _missing_value_hold(workload, device)
            held_at = deployment.held_sites.get(device.site, 0) if workload.held else 0
            workload = localise_workload(workload, device)
        hold = missing_secret_hold(place.deployment, workload, secret_versions)
        workload = secret_files.without_seeds(workload)
        names = secret_names(place.deployment, workload)
        seeding = volumes.volume_init_jobs(deployment.workloads) if workload.run else ()
        site = device.site if device else ""
        first = control_labels.first_counted_run(workload, place.version, site)
        replica = Replica(
            slot=Slot(place.slot),
            deployment=DeploymentName(place.deployment),
            version=place.version,
            workload=workload,
            term=place.term,
            secrets=_digest({name: secret_versions.get(name, 0) for name in names}),
            holds=tuple(filter(None, (value_hold, hold))),
            held_at=held_at,
            fills_volume=workload.name in seeding,
            ended=0 if workload.name in seeding else place.ended,
            counts_from=first if first < place.version else 0,
            starts_first=starts_new_before_stopping_old(revision, revisions),
            stops_for_image_volumes=stops_for_image_volumes(revision),
            has_baked=baked.get(place.slot) == place.version,
            issued_at=deployment.issued_at,
            scheduled_since=since,
            inputs=_steps_before(workload, deployment),
            seeds=_seeds(workload, deployment),
        )
        result.append(_with_values(replica, device) if device and not value_hold else replica)
    return tuple(result)


def _scheduled_since(job: Workload, revision: Deployment, device: LocalDevice | None) -> float:
    """Return when a job got its schedule, from a revision or from a value of its site."""
    since = control_labels.scheduled_since(job, revision.issued_at)
    if job.run is None or device is None:
        return since
    keys = substitution.referenced_labels(job.run.templates.values())
    return max([since, *(device.site_values_changed_at.get(key, 0.0) for key in keys)])


def localise_workload(workload: Workload, device: LocalDevice) -> Workload:
    """Return a workload with the program, settings and secrets for a device and its site."""
    workload = substitution.workload_at_site(workload, device.site, device.site_values)
    return secret_values.resolve_secrets(workload, device.site, device.name)


def missing_secret_hold(
    deployment: str, workload: Workload, stored: Mapping[str, int]
) -> Blocker | None:
    """Return a hold that blocks a workload's start if one of its secrets has not arrived."""
    missing = ", ".join(name for name in secret_names(deployment, workload) if name not in stored)
    return Blocker("secret", "blocks start", f"waiting for secret {missing}") if missing else None


def _seeds(workload: Workload, deployment: Deployment) -> tuple[Seed, ...]:
    """Return the seeds of a workload's volumes.

    The files belong to the first writer whose `user` is a number other than 0, so that their owner
    does not depend on which workload starts first. A name may be unknown in this workload's image.
    """
    seeds = []
    for volume, folder in sorted(volumes.seeds_by_volume(deployment.workloads).items()):
        if volume not in volumes.named_volumes(workload):
            continue
        writers = [e for e in deployment.workloads if volume in volumes.writable_mount_sources(e)]
        numeric = (e.user for e in writers if re.fullmatch(r"[1-9][0-9]*(:[0-9]+)?", e.user))
        user = next(numeric, workload.user)
        is_shared = any(each.name != workload.name for each in writers)
        seeds.append(Seed(volume=volume, folder=folder, user=user, is_shared=is_shared))
    return tuple(seeds)


def _steps_before(workload: Workload, deployment: Deployment) -> tuple[str, ...]:
    """Return the jobs that precede this job in its workflow."""
    if workload.run is None or not workload.needs:
        return ()
    jobs = [each.name for each in deployment.workloads if each.run is not None]
    return tuple(each.workload for each in dependencies.job_dependencies(workload, jobs))


def _missing_value_hold(workload: Workload, device: LocalDevice) -> Blocker | None:
    """Return a hold that blocks a workload's start if a label or value is missing.

    Scheduling required them, so the device's copy of their document is damaged or outdated.
    """
    program = substitution.with_site_program(workload, device.site)
    if missing := substitution.missing_label(program, device.labels):
        return Blocker("label", "blocks start", f"label {missing} is missing on this device")
    if missing := substitution.missing_value(workload, device):
        reason = substitution.describe_missing_value(workload, missing, device)
        return Blocker("label", "blocks start", reason)
    return None


def _with_values(replica: Replica, status: LocalDevice) -> Replica:
    """Fill in the placeholders of a replica's container with this device's values."""
    template = replica.workload
    if not template.values:
        return replica
    keys = substitution.keys_from_site(template.value_tables) - status.labels.keys()
    return replace(
        replica,
        workload=substitution.workload_on_device(template, status),
        site_values={key: status.site_values[key] for key in sorted(keys)},
        template=template if keys else None,
    )


def with_site_values(replica: Replica, values: Mapping[str, str], device: LocalDevice) -> Replica:
    """Return a replica whose container has other texts for its `Replica.site_values`."""
    if replica.template is None or values == replica.site_values:
        return replica
    filled = substitution.workload_on_device(replica.template, replace(device, site_values=values))
    workload = replace(replica.workload, env=filled.env, files=filled.files)
    return replace(replica, workload=workload, site_values=values)


def with_site_stops(replicas: Iterable[Replica], stops: Collection[SiteStop]) -> Iterator[Replica]:
    """Yield the replicas, with a hold for each order by which an operator has stopped them."""
    for replica in replicas:
        holds = [_stop_hold(each) for each in stops if each.stops(replica.slot, replica.version)]
        yield replace(replica, holds=(*holds, *replica.holds)) if holds else replica


def _stop_hold(stop: SiteStop) -> Blocker:
    is_everywhere = stop.site == ALL_SITES
    option = "" if is_everywhere else f" --site {stop.site}"
    reason = f"stopped until `edgectl start {stop.name}{option}`"
    if stop.until:
        reason = f"stopped until it gets revision {stop.until}, or `edgectl start {stop.name}`"
    return Blocker(conditions.STOP_HOLD, "stops", reason, removes_containers=is_everywhere)


def mark_as_old_in_blue_green(replicas: Iterable[Replica]) -> tuple[Replica, ...]:
    """Return the replicas, marked as the old (blue) side of a blue-green rollout.

    Jobs and ``strict`` services are left out, because they must not run on both sides at once.
    """
    services = (each for each in replicas if not (each.workload.run or each.is_at_most_once))
    return tuple(replace(e, is_blue=True, starts_first=False, has_baked=False) for e in services)


def with_job_progress(
    replicas: Iterable[Replica], ended: Mapping[str, int], notes: Mapping[str, str]
) -> tuple[Replica, ...]:
    """Annotate each job replica with the runs that other devices have finished or started.

    Both mappings are keyed by replica ID. ``ended`` has the last finished run, as reported by the
    job's previous device. ``notes`` has the last started attempt, as stored by the lease quorum.
    """
    return tuple(_with_progress(e, ended.get(e.slot, 0), notes.get(e.slot)) for e in replicas)


def with_other_runs(
    replicas: Iterable[Replica], runs: Mapping[str, OtherRuns]
) -> tuple[Replica, ...]:
    """Annotate each job replica with the failed and unsaved runs of its previous device."""
    return tuple(
        replace(each, other_runs=runs[each.slot])
        if each.slot in runs and not each.fills_volume
        else each
        for each in replicas
    )


def with_finished_init_jobs(
    replicas: Iterable[Replica], finished: Mapping[str, int]
) -> tuple[Replica, ...]:
    """Return the replicas, with jobs that fill a volume marked as done if they ran elsewhere.

    ``finished`` maps the replica ID of such a job to its finished run. The job's output came here
    with the replicated data, so it must not run again.
    """
    return tuple(
        replace(each, ended=finished[each.slot])
        if each.fills_volume and each.slot in finished
        else each
        for each in replicas
    )


def with_repeated_jobs(
    replicas: Iterable[Replica],
    restored: Collection[str],
    revisions: Mapping[tuple[str, int], Deployment],
) -> tuple[Replica, ...]:
    """Return the replicas, with run-once jobs marked to run again after a restore of their data.

    ``restored`` has the IDs of the replicas whose volumes were restored. A job is marked if it, or
    a workload that it needs, is among them. Its earlier runs on other devices then no longer count.
    Jobs that fill a volume are not repeated.
    """

    def must_repeat(job: Replica) -> bool:
        revision = revisions.get((job.deployment, job.version))
        if revision is None or job.workload.run is None or job.fills_volume:
            return False
        name = job.workload.name
        workloads = revision.workloads_by_name
        used = {name, *dependencies.all_dependencies(workloads, name)}
        names = (workload_of(each) for each in restored if deployment_of(each) == job.deployment)
        return dependencies.is_run_once_job(name, workloads) and not used.isdisjoint(names)

    return tuple(
        replace(each, must_repeat=True, ended=0, other_runs=OtherRuns(), note=each.note and "")
        if must_repeat(each)
        else each
        for each in replicas
    )


def _with_progress(replica: Replica, ended: int, note: str | None) -> Replica:
    if not replica.workload.run:
        return replica
    if replica.fills_volume:  # it still waits for its lease, but only its own record counts
        return replace(replica, note=None if note is None else "")
    return replace(replica, ended=max(replica.ended, ended), note=note)


def with_secret_versions(replica: Replica, versions: Mapping[str, int]) -> Replica:
    """Return a replica that uses these versions of its secrets, keyed by full name."""
    return replace(replica, secrets=_digest(versions), secret_versions=versions)


def secret_names(deployment: str, workload: Workload) -> tuple[str, ...]:
    """Return the full names of a workload's secrets: ``sensor/token``."""
    return tuple(f"{deployment}/{short}" for short in sorted(workload.secrets))


def stops_for_image_volumes(revision: ReplicaRevision) -> bool:
    """Return whether data in an image's `VOLUME` overrides a rollout's start-first order."""
    rollout = revision.deployment.rollout if revision.deployment else None
    workload = revision.workload
    return bool(rollout and workload and order.stops_for_image_volumes(rollout, workload.order))


def starts_new_before_stopping_old(
    revision: ReplicaRevision, revisions: DeploymentsByRevision
) -> bool:
    """Return whether a rollout starts the new replica before stopping the old one."""
    place = revision.place
    deployment = revision.deployment
    workload = revision.workload
    if deployment is None or deployment.rollout is None or workload is None:
        return False
    older = (
        e
        for (name, number), e in revisions.items()
        if name == deployment.name and number < place.version
    )
    replaced = (each for each in older if workload_of_replica(place, each))
    if any(layouts.stops_first(each, deployment, workload.name) for each in replaced):
        return False
    return not order.clash(workload, deployment.rollout)


def _digest(versions: Mapping[str, int]) -> str:
    if not versions:
        return ""
    text = ",".join(f"{name}={number}" for name, number in sorted(versions.items()))
    return hashlib.sha256(text.encode()).hexdigest()


RevisionKey = tuple[str, int]
"""A deployment's name and revision."""


def load_revisions(
    newest: Mapping[str, Deployment],
    used: Iterable[RevisionKey],
    cached: Mapping[RevisionKey, Deployment],
    read: Callable[[str, int], Deployment | None],
) -> dict[RevisionKey, Deployment]:
    """Return each deployment's newest revision, those ``used``, and rollback targets.

    Revisions not in ``cached`` are loaded with ``read``; missing ones are omitted.
    """
    revisions = {(name, each.version): each for name, each in newest.items()}
    rollbacks = [(name, each.fallback) for name, each in newest.items() if each.fallback]
    for key in (*used, *rollbacks):
        old = revisions.get(key) or cached.get(key) or read(*key)
        if old is not None:
            revisions[key] = old
    return revisions
