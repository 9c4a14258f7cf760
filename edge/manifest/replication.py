"""Parses a workload's ``replicate`` key, and rejects workloads whose data cannot be replicated.

The rules apply to the unit that fails over as one: a ``together`` deployment, or a service with the
jobs that share its volumes. Stopped workloads count too, so that starting one breaks no rule.
"""

from collections.abc import Iterator, Sequence

from edge.errors import ManifestError
from edge.manifest import backup_exclusions, scalars
from edge.manifest.fields import Place, TomlTable, toml_keys_of_struct
from edge.model import Workload
from edge.model.replication import MAX_COPIES, MAX_SYNC_INTERVAL, MIN_SYNC_INTERVAL, Replicate
from edge.placement import slot_kinds, volumes
from edge.util.units import DAY, format_exact_duration

FAILOVER_AFTER_RANGE = (0.0, DAY)
MAX_LAG_RANGE = (MIN_SYNC_INTERVAL, 365 * DAY)
DEFAULT_LAG_IN_SYNCS = 10
"""By default, a copy may miss this many syncs and still start without an operator."""
REPLICATE_KEYS = {
    **toml_keys_of_struct(Replicate),
    "count": "write `copies`",
    "interval": "write `every`",
    "replicas": "write `copies`",
}


def read_replicate(table: TomlTable) -> Replicate | None:
    """Return a workload's replication settings, None if it has none."""
    value = table.content.get("replicate", False)
    default = Replicate()
    if isinstance(value, bool):
        return default if value else None
    if not isinstance(value, dict):
        advice = 'write replicate = true, or replicate = { every = "1m" }'
        raise table.error("replicate", f"cannot use {scalars.quote_value(value)}: {advice}")
    inner = table.subtable("replicate", REPLICATE_KEYS)
    every = inner.read_seconds("every", (MIN_SYNC_INTERVAL, MAX_SYNC_INTERVAL), default.every)
    max_lag = inner.read_seconds("max_lag", MAX_LAG_RANGE, DEFAULT_LAG_IN_SYNCS * every)
    if max_lag < every:
        problem = "cannot have `max_lag` below `every`, because each copy would become too old"
        example = format_exact_duration(DEFAULT_LAG_IN_SYNCS * every)
        raise inner.error("max_lag", f'{problem}: write max_lag = "{example}"')
    return Replicate(
        every=every,
        copies=inner.read("copies", scalars.int_parser(0, MAX_COPIES), default.copies),
        failover_after=inner.read_seconds(
            "failover_after", FAILOVER_AFTER_RANGE, default.failover_after
        ),
        max_lag=max_lag,
    )


def check_replication(workloads: Sequence[Workload], root: TomlTable, *, is_together: bool) -> None:
    """Raise `ManifestError` if ``replicate`` or ``backup`` conflicts with the other settings.

    Each workload with one of these keys is checked together with the workloads that share its data:
    its `together` group, or else the jobs that mount its volumes.
    """
    for owner in (each for each in workloads if each.replicate or each.backup):
        jobs = (each for each in workloads if volumes.services_sharing_volume((owner,), each))
        unit = workloads if is_together else (owner, *jobs)
        errors = (
            *_workload_kind_errors(owner, unit, root.place),
            *_job_errors(owner, unit, workloads, root.place),
            *backup_exclusions.find_errors(owner, unit, root.place),
            *_host_folder_errors(owner, unit, root.place),
            *_volume_errors(owner, unit, workloads, root.place),
            *_settings_errors(owner, unit, root.place),
            *_rollout_errors(owner, root),
        )
        if errors:
            raise errors[0]


def _key_and_verb(owner: Workload) -> tuple[str, str]:
    return ("replicate", "replicate") if owner.replicate else ("backup", "back up")


def _workload_kind_errors(
    owner: Workload, unit: Sequence[Workload], top: Place
) -> Iterator[ManifestError]:
    key, verb = _key_and_verb(owner)
    at = top.at("workload", owner.name)
    for machine in (each for each in unit if each.disk):
        problem = f"cannot {verb} the virtual machine {machine.name}"
        advice = f"remove `{key}`" if machine is owner else "move it to another deployment"
        yield at.at(key).error(f"{problem}: {advice}")
    if slot_kinds.is_per_device(owner) and owner.replicate and owner.replicate.copies:
        problem = f"cannot {verb} a workload that runs on every matching device"
        advice = 'write every = "site", or replicate = { copies = 0 } for restore points only'
        yield at.at("every").error(f"{problem}: {advice}")
    if owner.scale or owner.replicas > 1:
        problem = f"cannot {verb} more than one replica, because each has its own data"
        yield at.at("replicas").error(f"{problem}: write replicas = 1, or remove `{key}`")


def _job_errors(
    owner: Workload, unit: Sequence[Workload], workloads: Sequence[Workload], top: Place
) -> Iterator[ManifestError]:
    """Yield an error if only jobs use the volumes that ``owner`` replicates or backs up.

    ``unit`` has ``owner`` and the workloads that share its data; ``workloads`` has all of the
    manifest's. One case is allowed: a scheduled job that shares no volume, and has ``backup`` but
    not ``replicate``.
    """
    if not all(each.run for each in unit):
        return
    others = volumes.all_named_volumes(each for each in workloads if each is not owner)
    is_alone = len(unit) == 1 and others.isdisjoint(volumes.named_volumes(owner))
    if is_alone and owner.run and owner.run.at and not owner.replicate:
        return
    key, verb = _key_and_verb(owner)
    problem = f"cannot {verb} a job or function on its own"
    if not owner.replicate:
        problem += ", unless it has a schedule and shares neither volumes nor a `together` group"
    advice = f"write `{key}` in a service that mounts the same volume"
    yield top.at("workload", owner.name, key).error(f"{problem}: {advice}")


def _host_folder_errors(
    owner: Workload, unit: Sequence[Workload], top: Place
) -> Iterator[ManifestError]:
    """Yield an error for each writable host folder, which cannot be replicated or backed up.

    A folder in ``backup.exclude`` is allowed if there are no standbys.
    """
    _, verb = _key_and_verb(owner)
    has_standbys = any(each.replicate and each.replicate.copies for each in unit)
    excluded = {entry for each in unit for entry in each.excluded_from_backup}
    for member in unit:
        for index, mount in enumerate(member.volumes):
            if mount.read_only or not mount.source.startswith("/"):
                continue
            problem = f"cannot {verb} the host folder {mount.source}"
            advice = (
                f'use a named volume, as in "data:{mount.target}", or make it read-only:'
                f' "{mount.source}:{mount.target}:ro"'
            )
            if mount.source in excluded:
                if not has_standbys:
                    continue
                problem = f"cannot replicate the host folder {mount.source}"
                advice = f"`backup.exclude` does not apply to a standby's copy; {advice}"
            elif not has_standbys and any(each.backup for each in unit):
                advice = f"list it in `backup.exclude` to leave it out, {advice}"
            yield top.at("workload", member.name, "volumes", index).error(f"{problem}: {advice}")


def _volume_errors(
    owner: Workload, unit: Sequence[Workload], workloads: Sequence[Workload], top: Place
) -> Iterator[ManifestError]:
    key, verb = _key_and_verb(owner)
    at = top.at("workload", owner.name, key)
    mounted = volumes.all_named_volumes(unit)
    if not any(
        volumes.data_volumes(e).intersection(volumes.writable_mount_sources(e)) for e in unit
    ):
        problem = f"cannot {verb} without a writable named volume that is not a cache"
        yield at.error(f'{problem}: write volumes = ["data:/path/in/container"], or remove `{key}`')
    for other in (each for each in workloads if each.run is None and each not in unit):
        if shared := mounted & volumes.named_volumes(other):
            problem = f"cannot {verb} volume {min(shared)}, which {other.name} also mounts"
            yield at.error(f"{problem}: write together = true at the top")


def _settings_errors(
    owner: Workload, unit: Sequence[Workload], top: Place
) -> Iterator[ManifestError]:
    key, _ = _key_and_verb(owner)
    copies = owner.replicate.copies if owner.replicate else 0
    for member in unit:
        at = top.at("workload", member.name)
        if owner.replicate and member.replicate not in {None, owner.replicate}:
            problem = f"cannot have other `replicate` settings than {owner.name}"
            why = "because their volumes are replicated as one unit"
            yield at.at("replicate").error(f"{problem}, {why}: keep it in only one of them")
        if member.order == "start-first" and (member.replication or member.volumes):
            problem = f"cannot run an old and a new replica of {member.name} with `{key}`"
            yield at.at("order").error(f"{problem}: remove `order`")
        if member.all_secrets and member.takers < copies:
            problem = f"cannot keep more copies ({copies}) than standby devices get the secrets"
            yield at.at("takers").error(f"{problem} ({member.takers}): write takers = {copies}")


def _rollout_errors(owner: Workload, root: TomlTable) -> Iterator[ManifestError]:
    settings = root.content.get("rollout")
    setting, _ = _key_and_verb(owner)
    problem = f"cannot run an old and a new replica of {owner.name} with `{setting}`"
    for key, value, remedy in (
        ("strategy", "blue-green", "rolling"),
        ("order", "start-first", "auto"),
    ):
        if isinstance(settings, dict) and settings.get(key) == value:
            yield root.place.at("rollout", key).error(f'{problem}: write {key} = "{remedy}"')
