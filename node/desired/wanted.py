"""From what this device may run to replicas: at which version, and what each waits for.

The versions at hand are the newest, what runs, and the ways back. A replica whose
secrets are not all here is not started: half a configuration is worse than none. One
that runs keeps running while a newer version of a secret is on its way.
"""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaPlace, Workload
from edge.names import DeploymentName, Slot
from edge.placement import values, volumes
from edge.rollout import order
from edge.runs import needs
from node.containers.replica import Replica
from node.rollout.limits import Standing, workload_of

Revisions = Mapping[tuple[str, int], Deployment]


def replicas(
    places: Iterable[ReplicaPlace],
    revisions: Revisions,
    sealed: Mapping[str, int],
    proved: Mapping[str, int] = MappingProxyType({}),
) -> tuple[Replica, ...]:
    """Return what to run, in the order of slots.

    ``revisions`` are the deployments kept on disk, ``sealed`` the versions of the
    secrets this device can open, by full name, ``proved`` the version that has proved
    itself in each slot. A place whose revision is not kept is left out: its container,
    if any, is then not wanted by anyone.
    """
    found = []
    for place in sorted(places, key=lambda each: each.slot):
        deployment = revisions.get((place.deployment, place.version))
        workload = workload_of(place, deployment) if deployment else None
        if deployment is not None and workload is not None:
            replica = _replica(place, workload, sealed)
            fills_volume = workload.run is not None and (
                workload.name in volumes.filling_jobs(deployment.workloads)
            )
            found.append(
                replace(
                    replica,
                    fills_volume=fills_volume,
                    ended=0 if fills_volume else replica.ended,
                    starts_first=starts_first(place, revisions),
                    is_proved=proved.get(place.slot) == place.version,
                    issued_at=deployment.issued_at,
                    inputs=_steps_before(workload, deployment),
                )
            )
    return tuple(found)


def _steps_before(workload: Workload, deployment: Deployment) -> tuple[str, ...]:
    """Return the jobs that a job follows in its run."""
    if workload.run is None or not workload.needs:
        return ()
    jobs = [each.name for each in deployment.workloads if each.run is not None]
    return tuple(each.workload for each in needs.jobs(workload, jobs))


def configured(replicas: Iterable[Replica], standing: Standing) -> tuple[Replica, ...]:
    """Return these with what this device puts in place of labels in their texts."""
    own = {values.SITE: standing.site, values.NODE: standing.name}
    given = {**dict(standing.labels), **own}
    return tuple(
        _configured(each, given) if each.workload.values else each for each in replicas
    )


def _configured(replica: Replica, given: Mapping[str, str]) -> Replica:
    """Return a replica with its values; without one, what runs is let be.

    Its place was judged by the same labels, so their document was damaged since.
    """
    if lost := values.lacking(replica.workload, given):
        return replace(replica, waits_for=f"this device lost its label {lost}")
    return replace(replica, workload=values.configured(replica.workload, given))


def elders(replicas: Iterable[Replica]) -> tuple[Replica, ...]:
    """Return these as copies that run on beside the newer one of their slot.

    Work that ends has none: it would be done twice.
    """
    return tuple(
        replace(each, is_elder=True, starts_first=False, is_proved=False)
        for each in replicas
        if each.workload.run is None
    )


def informed(
    replicas: Iterable[Replica], ended: Mapping[str, int], notes: Mapping[str, str]
) -> tuple[Replica, ...]:
    """Return these with what others know of their jobs: what is over, what was begun.

    ``ended`` is by their last holders' word, ``notes`` by that of the voters.
    """
    return tuple(
        _informed(each, ended.get(each.slot, 0), notes.get(each.slot))
        if each.workload.run
        else each
        for each in replicas
    )


def _informed(job: Replica, ended: int, note: str | None) -> Replica:
    if job.fills_volume:  # it still waits for its lease, but only its own record counts
        return replace(job, note=None if note is None else "")
    return replace(job, ended=max(job.ended, ended), note=note)


def held_back(
    replicas: Iterable[Replica], waits: Mapping[str, str], lapsed: frozenset[str]
) -> tuple[Replica, ...]:
    """Return what may run, each with what it has to wait for; ``lapsed`` may not."""
    return tuple(
        replace(each, waits_for=waits[each.slot])
        if each.slot in waits and not each.waits_for
        else each
        for each in replicas
        if each.slot not in lapsed
    )


def secret_names(deployment: str, workload: Workload) -> tuple[str, ...]:
    """Return the full names of a workload's secrets: ``sensor/token``."""
    return tuple(f"{deployment}/{short}" for short in sorted(workload.secrets))


def starts_first(place: ReplicaPlace, revisions: Revisions) -> bool:
    """Return whether a rollout is to run the new one beside the old one."""
    deployment = revisions.get((place.deployment, place.version))
    workload = workload_of(place, deployment) if deployment else None
    if deployment is None or deployment.rollout is None or workload is None:
        return False
    return not order.clash(workload, deployment.rollout)


def _replica(
    place: ReplicaPlace, workload: Workload, sealed: Mapping[str, int]
) -> Replica:
    names = secret_names(place.deployment, workload)
    missing = [name for name in names if name not in sealed]
    waits_for = f"waiting for secret {', '.join(missing)}" if missing else ""
    return Replica(
        slot=Slot(place.slot),
        deployment=DeploymentName(place.deployment),
        version=place.version,
        workload=workload,
        term=place.term,
        ended=place.ended,
        secrets=_digest({name: sealed.get(name, 0) for name in names}),
        waits_for=waits_for,
    )


def _digest(versions: Mapping[str, int]) -> str:
    if not versions:
        return ""
    spelled = ",".join(f"{name}={number}" for name, number in sorted(versions.items()))
    return hashlib.sha256(spelled.encode()).hexdigest()


Key = tuple[str, int]
"""A deployment's name and version."""


def at_hand(
    newest: Mapping[str, Deployment],
    used: Iterable[Key],
    held: Mapping[Key, Deployment],
    read: Callable[[str, int], Deployment | None],
) -> dict[Key, Deployment]:
    """Return the newest of each deployment, those ``used``, and the ways back.

    What is not in ``held`` is read from the disk; what ``read`` lacks is left out.
    """
    found = {(name, each.version): each for name, each in newest.items()}
    back = [(name, each.fallback) for name, each in newest.items() if each.fallback]
    for key in (*used, *back):
        old = found.get(key) or held.get(key) or read(*key)
        if old is not None:
            found[key] = old
    return found
