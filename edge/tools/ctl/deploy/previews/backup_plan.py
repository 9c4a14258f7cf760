"""Describes backups and local restore points in a deploy preview, and warns of risky edits."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Backup, Workload
from edge.names import NodeName, matches_site
from edge.placement import NodeView, backups, data_moves, platforms, slot_kinds, volumes
from edge.status import revision_diff
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import DeployPlan
from edge.tools.ctl.failover.prediction import Prediction
from edge.util.text_utils import join_truncated
from edge.util.units import MIB

LOCAL_SPACE = (
    "its device needs twice the volumes' size for them and a local copy, and up to 4 times with"
    " restore points and while one is promoted"
)


def add_backups(plan: DeployPlan, inputs: ImpactInput) -> DeployPlan:
    """Add lines and warnings about backups and local restore points to a deploy preview.

    They cover the workloads with ``backup``, and those with ``copies = 0`` in ``replicate``.
    """
    lines: list[Prediction] = []
    warnings = [*_ended_backups(inputs), *_ended_exclusions(inputs)]
    for workload in inputs.after.workloads:
        settings = workload.replication
        if settings is None or (settings.copies and not workload.backup):
            continue
        names = sorted({e.node for e in plan.changes if e.workload == workload.name and e.node})
        hosts = [inputs.nodes[NodeName(name)] for name in names]
        lines += (Prediction(f"{workload.name}: {e}") for e in _describe(inputs, workload, hosts))
        if backup := workload.backup:
            texts = (
                *_exclusion_warnings(inputs.after, workload),
                *_device_warnings(workload, backup, hosts),
                *_repository_warnings(inputs, workload, backup),
            )
            warnings += (f"{workload.name}: {text}" for text in texts)
    return replace(plan, prospects=(*plan.prospects, *lines), warnings=(*plan.warnings, *warnings))


def _describe(inputs: ImpactInput, workload: Workload, hosts: Sequence[NodeView]) -> Iterator[str]:
    if not hosts:
        return
    names = join_truncated(sorted(data_moves.backed_up_volumes(inputs.after, workload)))
    if backup := workload.backup:
        kept = f"for {revision_diff.format_retention(backup.keep)}" if backup.keep else "for ever"
        zone = "in each site's time zone" if backup.templates else backup.zone
        schedule = f'"{backup.at}" {zone}'
        yield f"backs up {names} to {backup.repository} at {schedule}, and keeps backups {kept}"
        command = f"edgectl secret export {inputs.after.name}/{backup.password_secret} FOLDER"
        yield f"no backup can be read without its password; save that with `{command}`"
        if backup.repository.startswith("s3:"):
            yield "restic creates a mistyped bucket if it may; use a key without s3:CreateBucket"
    elif workload.leader:
        yield f"the leader keeps restore points of {names} on its device"
    else:
        yield f"keeps restore points of {names} on its own device, so a failed disk loses them too"
    free = [(inputs.free_disk[e.name], e.name) for e in hosts if e.name in inputs.free_disk]
    size, fullest = min(free, default=(0, ""))
    yield f"{LOCAL_SPACE}; {fullest} has {size // MIB} MiB free" if fullest else LOCAL_SPACE


def _exclusion_warnings(deployment: Deployment, owner: Workload) -> Iterator[str]:
    if not owner.excluded_from_backup:
        return
    settings = data_moves.replication_settings(deployment, owner)
    effect = "a replacement device starts without that data, and restore points lack it"
    if settings and settings.copies:
        effect = "only a standby's copy protects that data"
    yield f"backups leave out {', '.join(owner.excluded_from_backup)}; {effect}"


def _device_warnings(owner: Workload, backup: Backup, hosts: Sequence[NodeView]) -> Iterator[str]:
    by_reason: dict[str, list[str]] = {}
    for node in hosts:
        if key := backups.missing_placeholder(owner, node):
            reason = f"@{{{key}}} has no value there; add {key} to [values]"
            by_reason.setdefault(reason, []).append(node.name)
        architecture = node.architecture
        if architecture and not platforms.select_platform(backup.image.platforms, architecture):
            reason = f"the restic image is not built for {architecture}; set `backup.image`"
            by_reason.setdefault(reason, []).append(node.name)
    for reason, names in by_reason.items():
        yield f"{join_truncated(names)} cannot back up or restore: {reason}"


def _repository_warnings(inputs: ImpactInput, owner: Workload, backup: Backup) -> Iterator[str]:
    name, per = _password(backup)
    if owner.every and not per:
        advice = f'write {name} = {{ per = "site" }} under [secret]'
        yield f"all sites share one backup password, so a stolen device exposes them all; {advice}"
    previous = [each.backup for each in inputs.old_workloads.values() if each.backup]
    is_renamed = all(each.repository != backup.repository for each in previous)
    if previous and (is_renamed or _has_new_address(inputs, owner)):
        effect = "no backups are copied, and an unused address gets an empty repository"
        yield f"its backup repository changes; {effect}"
    elif previous and _access(backup) not in map(_access, previous):
        yield "the login or other settings for its backup repository change"
    if any(e.repository == backup.repository and _password(e) != (name, per) for e in previous):
        yield f"its backup password changes, {backups.OLD_PASSWORD_WARNING}"
    for slot, held in sorted(inputs.others.items()):
        node = inputs.nodes.get(held.node)
        if not (held.workload.backup and node and _may_run_at(owner, node)):
            continue
        address = backups.repository_on_device(held.workload, node)
        if address == backups.repository_on_device(owner, node):
            yield f"{slot} already backs up to {address}; give each its own repository"
            return


def _has_new_address(inputs: ImpactInput, owner: Workload) -> bool:
    """Return whether a changed value gives one of the devices another repository."""
    old = inputs.old_workloads.get(owner.name)
    if not (old and old.backup and owner.backup):
        return False
    if old.backup.value_tables == owner.backup.value_tables:
        return False
    return any(
        backups.repository_on_device(old, node) != backups.repository_on_device(owner, node)
        for node in inputs.nodes.values()
        if _may_run_at(owner, node)
        and not any(backups.missing_placeholder(each, node) for each in (old, owner))
    )


def _may_run_at(owner: Workload, node: NodeView) -> bool:
    return not owner.every or matches_site(owner.sites, node.site)


def _access(backup: Backup) -> object:
    return backup.repository, backup.env, backup.secrets, backup.files


def _password(backup: Backup) -> tuple[str, str]:
    return backup.password_secret, backup.secrets_per.get(backup.password_secret, "")


def _ended_backups(inputs: ImpactInput) -> Iterator[str]:
    """Warn of the volumes that stay in use but are no longer backed up."""
    if inputs.before is None or not (before := _backed_up_volumes(inputs.before)):
        return
    services = (e for e in inputs.after.workloads if slot_kinds.is_active(e) and not e.run)
    if ended := (before & volumes.all_named_volumes(services)) - _backed_up_volumes(inputs.after):
        yield f"volume {join_truncated(sorted(ended))} is no longer backed up"


def _backed_up_volumes(deployment: Deployment) -> set[str]:
    owners = (each for each in deployment.workloads if each.backup and slot_kinds.is_active(each))
    return {name for owner in owners for name in data_moves.backed_up_volumes(deployment, owner)}


def _ended_exclusions(inputs: ImpactInput) -> Iterator[str]:
    """Warn that a volume with excluded files is backed up in full once no workload mounts it."""
    if not any(each.backup for each in inputs.after.workloads):
        return
    entries = (entry for e in inputs.old_workloads.values() for entry in e.excluded_from_backup)
    names = {each.partition("/")[0] for each in entries if not each.startswith("/")}
    for name in sorted(names - volumes.all_named_volumes(inputs.after.workloads)):
        command = f"edgectl volumes remove {inputs.after.name}/{name}"
        yield f"the unmounted volume {name} is backed up in full until you run `{command}`"
