"""Encodes and decodes the reserved labels in which commands record their requests.

They are device labels and `Workload.prefer` labels instead of new fields, because older devices
reject signed documents with unknown fields.
"""

from binascii import crc32
from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from edge.model import Scale, Workload
from edge.names import FACT_PREFIX, NodeName, Slot, parts_of
from edge.util import decoding

RESERVED_PREFIX = "tutti."
STOPPED_LABEL = "tutti.stopped"
"""Holds the `ReplicaSettings` that a workload had when it was stopped, as JSON."""
SCALED_LABEL = "tutti.scaled-from"
"""Holds the `ReplicaSettings` of a scaled workload's manifest, as JSON."""
REPLICA_MOVE_LABEL_PREFIX = "tutti.move."
"""The prefix of the `Workload.prefer` labels that request a one-time move of a replica."""
MOVE_LABEL_PREFIX = "tutti.move-data."
"""The prefix of the `Workload.prefer` labels with which `edgectl move` names a target."""
CACHE_LABEL_PREFIX = "tutti.cache."
"""The prefix of the `Workload.prefer` labels that mark a volume as a cache; its source follows."""
WRITTEN_FAILOVER_LABEL = "tutti.failover-written"
"""Marks a ``failover = "available"`` that a file has chosen against the default for its data."""
PUBLIC_LABEL = "tutti.public"
"""Marks a workload in which the file's ``public`` list overrules a detected credential."""
LEAVE_DATA_LABEL_PREFIX = "tutti.leave-data."
"""The prefix of the workload and device labels that record ``--leave-data`` outside a drain."""
COUNTED_RUNS_LABEL = "tutti.counted-runs"
"""Holds the revisions whose run counts for a run-once job, such as ``3-5``; ``.SITE`` may follow.

The range ends with the revision that has the label. A copy in another revision has no effect, so a
deploy key's release, which cannot change labels, runs the job.
"""
SCHEDULED_SINCE_LABEL = f"{COUNTED_RUNS_LABEL}-since"
"""Holds the Unix time from which a scheduled job's runs count: when its schedule was first signed.

A device may have been off since before then, so it cannot know. `without_counted_runs` removes this
label too.
"""
COUNTED_RUNS_FEATURE = "counted-runs"
"""UNTIL 0.8.0: devices of 0.6.0 do not read these labels, and lack this feature."""
DRAIN_LEAVE_DATA_LABEL = "tutti.leave-data"
"""The device label that `edgectl node drain --leave-data` sets."""
DRAIN_MOVE_DATA_LABEL = "tutti.move-data"
"""The device label with which `edgectl node drain` requests that data moves too."""
MISSED_DRAIN_LABEL = "tutti.missed-drain"
"""The device label with the version of a drain that ended before the device could act on it."""
VOTE_TRANSFER_LABEL = "tutti.vote-transfer"
"""The device label of a replacement, from its predecessor's removal as voter until it votes."""
MOVE_ALL = "all"
MOVE_WITHOUT_FAILOVER = "no-failover"
"""A drain mode that releases up to 0.6.0 signed: only replicas without failover take their data."""


class ReplicaSettings(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The settings of a workload that an override replaced."""

    replicas: int = 0
    every: str = ""
    scale: Scale | None = None
    added_require: str = ""
    """The key of the label that `edgectl stop` copied from ``every`` to ``require``."""


def read_settings(workload: Workload, label: str) -> ReplicaSettings | None:
    """Return the settings that `STOPPED_LABEL` or `SCALED_LABEL` records, if it is valid."""
    return decoding.try_decode(workload.prefer.get(label, ""), ReplicaSettings)


def write_settings(workload: Workload, label: str, saved: ReplicaSettings) -> Workload:
    """Return a workload that records the settings which an override replaced."""
    return replace(workload, prefer=workload.prefer | {label: msgspec.json.encode(saved).decode()})


def without_labels(workload: Workload, *labels: str) -> Workload:
    """Return a workload without these `Workload.prefer` labels."""
    return replace(workload, prefer={k: v for k, v in workload.prefer.items() if k not in labels})


def with_cache_marks(workload: Workload, sources: Iterable[str]) -> Workload:
    """Return a workload in which the volumes with these sources are marked as caches."""
    marks = {f"{CACHE_LABEL_PREFIX}{source}": "true" for source in sorted(sources)}
    return replace(workload, prefer=workload.prefer | marks) if marks else workload


def is_cache(workload: Workload, source: str) -> bool:
    """Return whether a volume is marked ``:cache``, so that the workload may start without it."""
    return f"{CACHE_LABEL_PREFIX}{source}" in workload.prefer


def without_setting_marks(workload: Workload) -> Workload:
    """Return a workload without the labels that a manifest expresses by other keys."""
    caches = (f"{CACHE_LABEL_PREFIX}{each.source}" for each in workload.volumes)
    marks = (WRITTEN_FAILOVER_LABEL, PUBLIC_LABEL, SCHEDULED_SINCE_LABEL)
    return without_labels(workload, *marks, *caches)


def with_leave_data(workload: Workload, nodes: Iterable[str]) -> Workload:
    """Return a workload whose replicas may start without the data that they have on ``nodes``.

    Only the scheduler reads this, when such a device cannot run the revision. It allows no
    failover, and `without_move_requests` keeps it out of the next revision.
    """
    labels = {f"{LEAVE_DATA_LABEL_PREFIX}{node}": "true" for node in sorted(nodes)}
    return replace(workload, prefer=workload.prefer | labels)


def without_leave_data(workload: Workload) -> Workload:
    """Return a workload without the record of ``--leave-data``, which is for one revision only."""
    consents = (key for key in workload.prefer if key.startswith(LEAVE_DATA_LABEL_PREFIX))
    return without_labels(workload, *consents)


def leaves_data_on(workload: Workload, node: str) -> bool:
    """Return whether `with_leave_data` has named a device."""
    return f"{LEAVE_DATA_LABEL_PREFIX}{node}" in workload.prefer


def with_released_workloads(labels: Mapping[str, str], workloads: Iterable[str]) -> dict[str, str]:
    """Return a device's new labels, with consent for the workloads that they exclude to leave data.

    ``workloads`` are written ``deployment/workload``, and replace those of an earlier call. The
    consent ends with the next change of the device's labels.
    """
    kept = {k: v for k, v in labels.items() if not k.startswith(LEAVE_DATA_LABEL_PREFIX)}
    return kept | {_release_key(each): _labels_checksum(labels) for each in sorted(workloads)}


def releases_workload(labels: Mapping[str, str], workload: str) -> bool:
    """Return whether `with_released_workloads` has named a workload for exactly these labels."""
    return labels.get(_release_key(workload)) == _labels_checksum(labels)


def _release_key(workload: str) -> str:
    """Return a label's key; the workload's name could exceed the 63 characters of a key."""
    return f"{LEAVE_DATA_LABEL_PREFIX}{crc32(workload.encode()):08x}"


def _labels_checksum(labels: Mapping[str, str]) -> str:
    own = (e for e in labels.items() if not e[0].startswith((RESERVED_PREFIX, FACT_PREFIX)))
    return f"{crc32(msgspec.json.encode(sorted(own))):08x}"


def has_placement_preference(workload: Workload) -> bool:
    """Return whether a manifest's ``prefer`` or an operator's move has chosen some device."""
    is_written = any(not key.startswith(RESERVED_PREFIX) for key in workload.prefer)
    return is_written or bool(move_requests(workload))


def with_counted_runs(job: Workload, firsts: Mapping[str, int], revision: int) -> Workload:
    """Return a job of ``revision`` for which a run of an earlier revision counts.

    ``firsts`` maps a site, or "" for all others, to the first such revision.
    """
    labels = {
        f"{COUNTED_RUNS_LABEL}.{site}".removesuffix("."): f"{first}-{revision}"
        for site, first in firsts.items()
    }
    return replace(job, prefer=job.prefer | labels)


def first_counted_run(job: Workload, revision: int, site: str = "") -> int:
    """Return the first revision whose run counts for a run-once job of ``revision``."""
    common = job.prefer.get(COUNTED_RUNS_LABEL, "")
    first, _, last = job.prefer.get(f"{COUNTED_RUNS_LABEL}.{site}", common).partition("-")
    is_valid = last == str(revision) and first.isdecimal() and 0 < int(first) <= revision
    return int(first) if is_valid else revision


def counted_run_sites(job: Workload) -> list[str]:
    """Return the sites for which a job has its own `COUNTED_RUNS_LABEL`."""
    prefix = f"{COUNTED_RUNS_LABEL}."
    return [key.removeprefix(prefix) for key in job.prefer if key.startswith(prefix)]


def with_scheduled_since(job: Workload, since: float) -> Workload:
    """Return a scheduled job whose runs count from the time ``since``."""
    return replace(job, prefer=job.prefer | {SCHEDULED_SINCE_LABEL: str(int(since))})


def scheduled_since(job: Workload, issued_at: float) -> float:
    """Return when a job got its schedule; ``issued_at`` is the time of its revision."""
    since = job.prefer.get(SCHEDULED_SINCE_LABEL, "")
    return min(float(since), issued_at) if since.isdecimal() else issued_at


def without_counted_runs(job: Workload) -> Workload:
    labels = [key for key in job.prefer if key.startswith(COUNTED_RUNS_LABEL)]
    return without_labels(job, *labels) if labels else job


def with_replica_move_request(workload: Workload, slot: str, node: str, revision: int) -> Workload:
    """Return a copy of the workload, marked to move one of its replicas to ``node``."""
    move = {f"{REPLICA_MOVE_LABEL_PREFIX}{revision}.{parts_of(slot)[2]}": node}
    return replace(workload, prefer={**workload.prefer, **move})


def pending_move(workload: Workload, before: Workload | None, slot: Slot) -> NodeName | None:
    """Return the target of a replica's move request, unless ``before`` had the same request."""
    for key, node in workload.prefer.items():
        is_done = before is not None and key in before.prefer
        is_own = key.removeprefix(REPLICA_MOVE_LABEL_PREFIX).partition(".")[2] == parts_of(slot)[2]
        if key.startswith(REPLICA_MOVE_LABEL_PREFIX) and is_own and not is_done:
            return NodeName(node)
    return None


def with_move_request(workload: Workload, slot: str, node: str, term: int) -> Workload:
    """Return a workload that asks for one replica and its data to move to ``node``.

    ``term`` is the replica's current takeover counter. The move raises it, which ends the request.
    """
    label = f"{MOVE_LABEL_PREFIX}{term}.{parts_of(slot)[2]}"
    return replace(workload, prefer={**workload.prefer, label: node})


def has_move_request(workload: Workload) -> bool:
    """Return whether `edgectl move` has named a target for any replica of a workload."""
    return any(key.startswith(MOVE_LABEL_PREFIX) for key in workload.prefer)


def move_request(workload: Workload, slot: str) -> tuple[NodeName, int] | None:
    """Return the target and the takeover counter of a replica's `edgectl move`, if it has one."""
    for key, node in sorted(workload.prefer.items()):
        term, _, replica = key.removeprefix(MOVE_LABEL_PREFIX).partition(".")
        if key.startswith(MOVE_LABEL_PREFIX) and term.isdecimal() and replica == parts_of(slot)[2]:
            return NodeName(node), int(term)
    return None


def move_requests(workload: Workload) -> dict[str, str]:
    """Return label → target device for a workload's moves, with or without data."""
    prefixes = (REPLICA_MOVE_LABEL_PREFIX, MOVE_LABEL_PREFIX)
    return {key: node for key, node in workload.prefer.items() if key.startswith(prefixes)}


def without_move_requests(workload: Workload) -> Workload:
    """Return a workload without its move markers and ``--leave-data``, so that none is repeated."""
    return without_labels(without_leave_data(workload), *move_requests(workload))


def with_drain_labels(
    labels: Mapping[str, str], *, leave_data: bool, move_data: str
) -> dict[str, str]:
    """Return a device's labels, with those that say what a drain does with data replaced."""
    reserved = {DRAIN_LEAVE_DATA_LABEL, DRAIN_MOVE_DATA_LABEL}
    result = {key: value for key, value in labels.items() if key not in reserved}
    if leave_data:
        result[DRAIN_LEAVE_DATA_LABEL] = "true"
    elif move_data:
        result[DRAIN_MOVE_DATA_LABEL] = move_data
    return result


def drain_mode(labels: Mapping[str, str]) -> str | None:
    """Return which data a device's drain moves, such as `MOVE_ALL`; None if it moves none."""
    return labels.get(DRAIN_MOVE_DATA_LABEL)


def drain_leaves_data(labels: Mapping[str, str]) -> bool:
    """Return whether a device's drain lets replicas leave without their data."""
    return DRAIN_LEAVE_DATA_LABEL in labels
