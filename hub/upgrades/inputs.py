"""Builds the input of the upgrade planner from the documents and reports that the hub has."""

from collections import Counter
from collections.abc import Mapping

from msgspec.structs import replace

from edge.documents import Assignment, Plan, Report, schemas
from edge.documents.upgrades import UpgradeStatus
from edge.names import NodeName
from edge.trust import Ledger
from edge.upgrades import releases
from edge.upgrades.deadlines import SLOW_RESTART
from edge.upgrades.states import UpgradeState
from hub.fleet import devices
from hub.fleet.devices import DeviceStatus, LivenessData
from hub.fleet.revisions import RevisionHistory
from hub.placement import fencing, gateways
from hub.upgrades.models import UpgradeDevice, UpgradeFleet

PERMIT_SCHEMA = schemas.SCHEMA_VERSION_BY_FEATURE[schemas.SchemaFeature(Assignment, "upgrade")]


def can_read_upgrades(report: Report) -> bool:
    """Return whether a device's daemon can read upgrades and permits."""
    return releases.FEATURE in schemas.reported_features(report.schemas)


def take_snapshot(
    ledger: Ledger,
    statuses: Mapping[NodeName, DeviceStatus],
    assignments: Mapping[str, Assignment],
    liveness: LivenessData,
    history: RevisionHistory,
) -> UpgradeFleet:
    """Return the planner's input."""
    members = {e.device: e for e in statuses.values() if e.is_approved and not e.is_revoked}
    reports = {device: each.latest.report for device, each in members.items() if each.latest}
    direct = {d for d, each in reports.items() if members[d].is_reporting and not each.passed_on}
    routes = Counter(members[each].site for each in direct)
    movable = _movable_gateways(ledger.plans, members)
    target = ledger.upgrade.target if ledger.upgrade else 0
    upgradable = {}
    for device, report in reports.items():
        member = members[device]
        last = assignments.get(device)
        status = report.upgrade
        permit = last.upgrade if last else None
        if status is None and permit and permit.granted_at and permit.target == target:
            # A broken release may report no status. Its attempt must keep counting.
            status = UpgradeStatus("", "", target=target, state=UpgradeState.INSTALLING)
        if status is None or member.schema < PERMIT_SCHEMA:
            continue
        presence = liveness.presence.get(device)
        left_at = presence.at if presence and not presence.is_online else member.last_seen
        upgradable[device] = UpgradeDevice(
            name=member.name,
            site=member.site,
            report=report,
            status=status,
            permit=permit,
            has_assignment=last is None or fencing.device_has_document(member, last),
            offline_since=None if member.is_reporting else left_at,
            is_only_route=device in direct and routes[member.site] == 1,
            must_move_gateway=device in movable,
            has_short_lease=member.site in ledger.voters and has_short_lease(report, history),
        )
    return UpgradeFleet(
        upgrade=ledger.upgrade,
        devices=tuple(upgradable.values()),
        without_updater=tuple(e.name for device, e in members.items() if device not in upgradable),
        voters={
            site: tuple(members[e].name if e in members else e for e in each.voters)
            for site, each in ledger.voters.items()
        },
        online=frozenset(each.name for each in members.values() if each.is_reporting),
        known_at=devices.liveness_known_at(ledger, liveness),
    )


def with_lost_tunnels(
    fleet: UpgradeFleet, ledger: Ledger, active: frozenset[int], lost: Mapping[int, int]
) -> UpgradeFleet:
    """Return ``fleet`` with the site gateways whose tunnels went down during this upgrade.

    ``active`` has the ports of the hub's UDP relay that carry traffic. ``lost`` maps each port that
    has gone quiet to the upgrade during which it did. A gateway that still has a working tunnel is
    left out.
    """
    if not (lost and fleet.upgrade):
        return fleet
    links = [link for plan in ledger.plans.values() for link in plan.doors]
    working = {link.by for link in links if link.port in active}
    tunnels: dict[str, tuple[str, ...]] = {}
    for link in links:
        if lost.get(link.port) != fleet.upgrade.target or link.by in working:
            continue
        local = ledger.members.get(link.by)
        remote = ledger.members.get(link.device)
        if local and remote:
            name = local.member.name
            tunnels[name] = (*tunnels.get(name, ()), remote.member.name)
    return replace(fleet, lost_tunnels=tunnels)


def has_short_lease(report: Report, history: RevisionHistory) -> bool:
    running = (each for each in report.replicas if each.state in {"starting", "running"})
    specs = (history.find_spec(e.deployment, e.version, e.slot) for e in running)
    return any(e and 0 < e[1].required_lease < SLOW_RESTART for e in specs)


def _movable_gateways(plans: Mapping[str, Plan], members: Mapping[str, DeviceStatus]) -> set[str]:
    """Return the devices that may still carry a tunnel between sites, and have a replacement.

    Until both ends of a tunnel have their newest plan, any device of the two sites may carry it.
    """
    linked = [each for each in plans.values() if each.doors]
    used = {end for plan in linked for door in plan.doors for end in (door.by, door.device)}
    online = (members[each] for each in used if each in members and members[each].is_reporting)
    behind = {
        e.device
        for e in online
        if e.site in plans and not fencing.device_has_document(e, plans[e.site])
    }
    movable: set[str] = set()
    for plan in linked:
        numbers = {each.device: each.number for each in plan.members if each.device in members}
        eligible = {each for each in numbers if gateways.is_eligible(members[each], numbers)}
        is_moving = any(door.by in behind or door.device in behind for door in plan.doors)
        movable.update(e for e in numbers if (is_moving or e in used) and eligible - {e})
    return movable
