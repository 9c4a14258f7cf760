"""Decides whether a release on trial is committed: the device must be no worse off than before."""

from typing import get_args

from msgspec import Struct
from msgspec.structs import replace

from node.upgrade.messages import NETWORK_KINDS, Health, Record

HEALTH_MAX_AGE = 30.0
"""Seconds after which a health snapshot shows that the daemon hangs or has exited."""
FAILURES_MAX = 2
ATTEMPTS_MAX = 3
"""The limit on attempts keeps a hub that drops connections from causing a reboot loop."""
_HUB_ROUTES = get_args(Health.__annotations__["hub"])  # from worst to best


class Regression(Struct, frozen=True):
    """Something that worked before the upgrade and does not work now."""

    text: str
    is_local: bool = True
    """False if the cause may lie outside the device."""


def find_regression(baseline: Health, health: Health | None, now: float) -> Regression | None:
    """Return how the device is worse off than at ``baseline``; ``now`` is seconds since boot."""
    if health is None or now - health.written_at > HEALTH_MAX_AGE:
        return Regression("edge-node is not running or does not respond")
    if health.is_locked:  # its unlockers may be offline
        return Regression("the encrypted disk is still locked", is_local=False)
    if health.problem and not baseline.problem:
        return Regression(health.problem)
    if baseline.is_hub_proxy and not health.is_hub_proxy:
        return Regression("edge-node does not accept the connections of its neighbours")
    return (
        _capability_regression(baseline, health)
        or _network_regression(baseline, health)
        or _replica_regression(baseline, health)
        or _sync_regression(baseline, health)
    )


def _capability_regression(baseline: Health, health: Health) -> Regression | None:
    if baseline.faults is None or health.faults is None:
        return None
    lost = health.faults.keys() - baseline.faults.keys()
    kind = min(lost - NETWORK_KINDS or lost, default="")
    return Regression(health.faults[kind], is_local=kind not in NETWORK_KINDS) if kind else None


def _network_regression(baseline: Health, health: Health) -> Regression | None:
    if not health.hub:
        text = "edge-node cannot reach the hub"
    elif _HUB_ROUTES.index(health.hub) < _HUB_ROUTES.index(baseline.hub):
        text = "edge-node reaches the hub only through a neighbour"
    elif baseline.neighbours and not health.neighbours:
        text = "edge-node cannot reach any neighbour"
    elif neighbour := _first_broken(baseline.tunnels, health.tunnels):
        text = f"{neighbour} does not answer through its WireGuard tunnel"
    elif not health.can_download:
        text = "edge-node cannot download from the hub, so it could not take another upgrade"
    else:
        return None
    return Regression(text, is_local=False)


def _replica_regression(baseline: Health, health: Health) -> Regression | None:
    """Return a replica that was healthy and has neither moved nor changed its revision."""
    broken = _first_broken(baseline.replicas, health.replicas)
    return Regression(f"{broken} is not healthy") if broken else None


def _sync_regression(baseline: Health, health: Health) -> Regression | None:
    """Return a regression if a volume that synced before the upgrade no longer does, or None.

    ``baseline`` is the state before the upgrade. The regression counts as this device's own fault,
    so the upgrade is not tried again. A second attempt could pass wrongly, because another device
    may have replaced this one as the standby by then.
    """
    broken = _first_broken(baseline.syncs, health.syncs)
    return Regression(f"the copy of {broken} is not being synced") if broken else None


def _first_broken(before: dict[str, bool], now: dict[str, bool]) -> str:
    """Return the name of a check that passed before the upgrade and fails now, or ""."""
    return min((name for name in before if before[name] and not now.get(name, True)), default="")


def after_rollback(record: Record, regression: Regression) -> Record:
    """Return the record for a failed trial. A local fault is final."""
    return replace(
        record, phase="failed" if regression.is_local else "control", reason=regression.text
    )


def after_control(record: Record, *, is_previous_healthy: bool) -> Record:
    """Return the record once it is known whether the old release has the same problem."""
    failures = record.failures + is_previous_healthy
    is_final = failures >= FAILURES_MAX or record.attempts >= ATTEMPTS_MAX
    return replace(record, phase="failed" if is_final else "idle", failures=failures)
