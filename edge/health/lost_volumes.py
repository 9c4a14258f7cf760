"""Checks for volumes that were lost together with a revoked device, and for lost writes."""

from collections.abc import Iterator

from edge.api.nodes import NodeRow
from edge.health import encryption, volumes
from edge.health.problems import Kind, Problem, deployment_subject
from edge.health.rows import FleetRows
from edge.model import VolumeStatus
from edge.placement import data_moves


def check_losses(rows: FleetRows) -> Iterator[Problem]:
    for device in (each for each in rows.devices.values() if each.lost_volumes):
        yield from _takeovers(rows, device)
        losses = {f"{e.deployment}/{e.volume}": e for e in device.lost_volumes if not e.takeover}
        for volume, loss in losses.items():
            name = f"{volume}@{device.name}"
            accept = f"run `edgectl volumes accept-loss {name}`"
            subject = deployment_subject(name, device.site)
            if loss.is_promotion:
                summary = (
                    f"{volume} lacks acknowledged writes, because an outdated copy was promoted;"
                    " if a device returns with them, `edgectl volumes` lists its data as diverged"
                )
                advice = f"to go on without those writes, {accept}"
                yield Problem(Kind.VOLUME_LOST, subject, "error", summary, advice)
                continue
            summary = (
                f"the data of {name} was lost with the revoked device {loss.node};"
                f" to go on without it, {accept}"
            )
            deployment = rows.ledger.deployments.get(loss.deployment)
            if data_moves.is_excluded_from_backup(deployment, loss.volume):
                summary += "; `backup.exclude` leaves it out of the backups"
            elif "@" in loss.slot and loss.node != device.name:
                summary += f"; only a device named {loss.node} would restore any backup of it"
            elif data_moves.backup_names(deployment, VolumeStatus(loss.deployment, loss.volume)):
                command = f"edgectl volumes promote {name} --from ID"
                summary += f"; if `edgectl volumes` lists an earlier backup, run `{command}`"
            has_volume = any(f"{e.deployment}/{e.volume}" == volume for e in device.volumes or ())
            advice = f"edgectl volumes restore FILE {name}{' --replace' if has_volume else ''}"
            yield Problem(Kind.VOLUME_LOST, subject, "error", summary, advice)


def _takeovers(rows: FleetRows, device: NodeRow) -> Iterator[Problem]:
    """Yield the tails that takeovers may have left on former primaries that are still away."""
    for loss in device.lost_volumes:
        if (takeover := loss.takeover) is None:
            continue
        member = rows.ledger.members.get(takeover.device)
        former = member.member.name if member else "the former primary"
        name = f"{loss.deployment}/{loss.volume}@{device.name}"
        summary = (
            f"a failover of {loss.deployment} from {former} to {loss.node} may have lost"
            f" {volumes.describe_loss(takeover, rows.now)}"
        )
        advice = f"go on without them: edgectl volumes accept-loss {name}"
        if rows.ledger.is_revoked(takeover.device):
            summary += "; they were only on that device, which is revoked"
        else:
            summary += f"; only {former} has them"
            advice = f"bring {former} back to export them, or {advice}"
            if former in rows.devices and rows.devices[former].is_locked:
                advice = encryption.unlock_advice([former])
        subject = deployment_subject(name, device.site)
        code = f"takeover-{takeover.generation}-{takeover.since}"
        yield Problem(Kind.VOLUME_TAIL, subject, "notice", summary, advice, code=code)
