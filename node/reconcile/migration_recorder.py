"""Saves each start of a new program on data, in a default rollout (`node.rollout.migrations`).

The record is saved before the start, so that it survives a power cut. It is withdrawn if the
program then turns out never to have run, as with a command that does not exist.
"""

from collections.abc import Container
from contextlib import suppress

from msgspec import Struct, field

from edge.errors import StoreError
from edge.model import ReplicaStatus, conditions
from node.containers.actions import Start
from node.containers.container_spec import HostSettings
from node.containers.replica import RuntimeSnapshot
from node.desired.agent import Agent
from node.reconcile import standby
from node.rollout import migrations
from node.rollout.migrations import Migration


class MigrationRecorder(Struct):
    """Connects container starts with the stored migrations."""

    _unconfirmed: dict[str, tuple[str, Migration | None]] = field(default_factory=dict)
    """Replica ID → the container that may not have started, and the record before that start."""

    def record_start(
        self, start: Start, agent: Agent, snapshot: RuntimeSnapshot, host: HostSettings
    ) -> None:
        """Save the migration that a start may cause; raise `StoreError` if that fails."""
        replica = agent.replica(start.slot)
        rollouts = agent.rollouts
        is_baking = rollouts.bake.baking_revision(start.slot) == start.version
        # After a layout switch, a failed revision is retried until the hub switches the site back.
        is_retried = rollouts.bake.has_failed(start.slot, start.version)
        if replica is None or not (is_baking or is_retried):
            return
        new = agent.revisions.get((replica.deployment, start.version))
        if new is None or not new.has_default_rollout:
            return
        name = replica.workload.name
        previous = rollouts.bake.state.before.get(start.slot, 0)
        old = agent.revisions.get((new.name, previous or new.fallback))
        if not migrations.has_new_program(old, new, name, agent.device_status()):
            return
        local = (each for each in agent.replicas() if each.deployment == new.name)
        storing = {e.workload.name for e in local if standby.has_image_volumes(e, snapshot, host)}
        affected = migrations.affected_workloads(old, new, name, storing)
        before = rollouts.migrations.get(start.slot)
        if not affected or (before and before.version == start.version):
            return
        rollouts.set_migration(start.slot, Migration(version=start.version, workloads=affected))
        if previous:  # after a takeover, the program may have run on another device
            self._unconfirmed[start.slot] = (start.container, before)

    def withdraw_failed_starts(
        self, agent: Agent, snapshot: RuntimeSnapshot, busy: Container[str]
    ) -> None:
        """Restore the earlier record of each replica whose program has never run."""
        watched = agent.rollouts.bake.state.watched
        for slot in [each for each in self._unconfirmed if each not in busy]:
            started, before = self._unconfirmed[slot]
            container = next((e for e in snapshot.containers if started in {e.id, e.name}), None)
            if container and (container.has_never_run or container.has_failed_exec):
                with suppress(StoreError):  # the replica is then not rolled back
                    agent.rollouts.set_migration(slot, before)
            elif container and not container.exit_reason and slot in watched:
                continue  # its init process may yet fail to start the command
            del self._unconfirmed[slot]


def with_migration(status: ReplicaStatus, agent: Agent) -> ReplicaStatus:
    """Add the condition `MIGRATED` if a replica's data is too new for the rollback target."""
    newest = agent.ledger.site_revisions.get(status.deployment)
    if newest is None or not newest.has_default_rollout:
        return status
    recorded = agent.rollouts.migrations
    oldest = migrations.oldest_safe_revision(recorded, newest.name, status.workload)
    if oldest <= newest.fallback:
        return status
    return conditions.add(status, conditions.create(conditions.MIGRATED, str(oldest)))
