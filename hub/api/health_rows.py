"""Collects the input of `edge.health.find_problems` from the hub's state."""

from collections.abc import Iterator

from edge.health import FleetRows, secrets
from edge.names import deployment_of
from edge.trust import succession
from hub.api import rollout_rows, rows, secret_delivery
from hub.api.rollout_rows import RolloutSnapshot
from hub.fleet.devices import DeviceStatus
from hub.store.state import HubState
from hub.upgrades.models import UpgradePlan


def collect_rows(state: HubState, now: float, snapshot: RolloutSnapshot | None = None) -> FleetRows:
    """Return the rows as of ``now``. Passing a ``snapshot`` of that time saves taking another."""
    snapshot = snapshot or rollout_rows.take_rollout_snapshot(state, now)
    view = snapshot.fleet
    ledger = state.ledger
    upgrade = state.plan_upgrade(view.statuses, now) if ledger.upgrade else UpgradePlan()
    incomplete = {deployment_of(each.slot) for each in view.placement.unplaced}
    incomplete.update(each.deployment for each in view.placement.unmatched)
    approved = (e for e in view.statuses.values() if e.is_approved and not e.is_revoked)
    reported = ((each.name, _versions(each)) for each in approved if each.latest)
    undelivered = secret_delivery.find_undelivered(view, state.secret_recipients)
    return FleetRows(
        now=now,
        ledger=ledger,
        nodes=[rows.brief_node_row(view, each) for each in view.statuses.values()],
        replicas=rows.replica_rows(view),
        unplaced={name: rows.unplaced_rows(view, name) for name in sorted(incomplete)},
        effective=view.targets.deployments,
        previous=view.targets.previous,
        rollouts=tuple(rollout_rows.decided_rollout_rows(snapshot)),
        upgrade=upgrade.progress,
        reported_at={e.name: e.latest.received_at for e in view.statuses.values() if e.latest},
        upgrading={name for name, permit in upgrade.permits.items() if permit.granted_at},
        next_to_reboot=upgrade.rebooting,
        left_behind=view.left_behind,
        missing_secrets=sorted({*secrets.used_secrets(ledger), *undelivered} - {*ledger.secrets}),
        undelivered_secrets={name: e for name, e in undelivered.items() if name in ledger.secrets},
        unapproved_devices=secret_delivery.find_unapproved(view, undelivered),
        lapsed_operators=sorted(succession.lapsed_documents(ledger, now)),
        missed_deletions=succession.missed_deletions(ledger, reported, now),
        lapsed_rollbacks=dict(_lapsed_rollbacks(state, now)),
        recovering=state.recovery.summary,
        broker_problem=state.broker_problem,
    )


def _versions(device: DeviceStatus) -> Iterator[tuple[str, int]]:
    return ((each.stream, each.version) for each in device.held)


def _lapsed_rollbacks(state: HubState, now: float) -> Iterator[tuple[str, str]]:
    for name, rollout in state.rollout_states.items():
        if not rollout.is_rollback:
            continue
        old = state.cache.history.revision(name, rollout.spec.newest.fallback)
        if old and (why := succession.lapsed_rollback_target(old.envelope, state.ledger, now)):
            yield name, why
