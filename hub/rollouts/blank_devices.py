"""Gives a blank device the revision that its site runs, if the site still waits for its update.

The replica is then updated like any other: in the site's update window, and when its application is
not busy. `hub.placement.site_revisions` does the same for a site that is held or must switch.
"""

from msgspec.structs import replace

from hub.fleet.devices import DeviceStatus
from hub.placement import moves
from hub.rollouts.inputs import FleetSnapshot, RolloutSpec
from hub.rollouts.models import RolloutReplica


def with_site_revision(
    spec: RolloutSpec, snapshot: FleetSnapshot, unit: RolloutReplica, device: DeviceStatus
) -> RolloutReplica:
    """Return a replica as if it had its site's revision, if it has yet to start on a new device."""
    revision = _revision_to_start(spec, snapshot, unit, device)
    return replace(unit, assigned=revision, site_revision=revision) if revision else unit


def _revision_to_start(
    spec: RolloutSpec, snapshot: FleetSnapshot, unit: RolloutReplica, device: DeviceStatus
) -> int:
    """Return the old revision at which a replica must first run on a blank device, or 0.

    That is its revision on the replaced device. A per-device replica of an additional device gets
    that of the neighbours.
    """
    newest = spec.newest
    if not newest.lets_sites_wait or spec.is_emergency or unit.running == newest.version:
        return 0
    if unit.healthy or unit.is_failing:
        return 0
    revision = snapshot.last_revisions(device).get(unit.slot, 0)
    if not (revision or unit.running) and "@" in unit.slot:
        revision = snapshot.site_revision(device.site, newest.name)
    assigned = {
        (each.slot, each.version) for each in device.assigned_replicas(snapshot.current.last)
    }
    if any(slot == unit.slot and version != revision for slot, version in assigned):
        return 0
    old = spec.outgoing_spec(unit.slot, revision)
    if old is None or old[0].version != revision or unit.running not in {0, revision}:
        return 0
    return revision if moves.workload_matches_device(old, device) else 0
