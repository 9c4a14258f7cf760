"""Lists the sites that wait for a layout switch, or are in the middle of one."""

from collections.abc import Iterator, Mapping, Sequence

from edge.api.deployments import SwitchRow
from edge.model.switches import BLOCKED, DEVICE_WAITS, NEEDED, SWITCHING, TURN, Switch
from edge.names import NodeName
from edge.util.text_utils import join_truncated
from hub.api.closed_rows import closed_until
from hub.fleet.devices import DeviceStatus
from hub.placement.moves import SiteKey
from hub.placement.site_revisions import has_finished, has_stopped, is_blocked
from hub.placement.switch_gate import SiteWait, describe_silent
from hub.placement.switches import Switches
from hub.store.state import FleetView

SITE_OFFLINE = SiteWait(NEEDED, "waits until its devices are back")


def switch_rows(view: FleetView, name: str) -> tuple[SwitchRow, ...]:
    """Return the sites that do not have the layout of a deployment's scheduled revision yet."""
    return tuple(
        _switch_row(view, site, wait, devices)
        for site, wait, devices in list_waits(view.switches, view.statuses, name)
    )


def list_waits(
    switches: Switches, statuses: Mapping[NodeName, DeviceStatus], name: str
) -> Iterator[tuple[str, SiteWait, Sequence[DeviceStatus]]]:
    """Yield each waiting site, its wait, and the devices of the site that causes the wait."""
    sites = sorted({site for other, site in (*switches.waits, *switches.listed) if other == name})
    if not sites:
        return
    members: dict[str, list[DeviceStatus]] = {}
    for device in statuses.values():
        if device.is_approved and not device.is_revoked and device.latest:
            members.setdefault(device.site, []).append(device)
    for site in sites:
        if wait := _find_wait(switches, (name, site), members.get(site, ())):
            yield site, wait, members.get(wait.other_site or site, ())


def _switch_row(
    view: FleetView, site: str, wait: SiteWait, devices: Sequence[DeviceStatus]
) -> SwitchRow:
    """Return a site's row, which names the opening if all awaited ``devices`` are closed."""
    openings = {closed_until(view, each.name) for each in devices if not each.is_working}
    if wait.code not in {*DEVICE_WAITS, BLOCKED} or not openings or "" in openings:
        return SwitchRow(site=site, code=wait.code, reason=wait.reason)
    closed = SiteWait(wait.code, f"is closed until {max(openings)}")
    if wait.other_site:
        closed = closed.shared_from(wait.other_site)
    return SwitchRow(site=site, code=wait.code, reason=closed.reason, is_closed=True)


def _find_wait(
    switches: Switches, key: SiteKey, devices: Sequence[DeviceStatus]
) -> SiteWait | None:
    wait = switches.waits.get(key)
    if wait is None:
        return _barrier_wait(switches.listed[key], devices)
    is_offline = not any(each.is_working for each in devices)  # a rollout does not reach it
    return SITE_OFFLINE if wait.code == TURN and is_offline else wait


def _barrier_wait(switch: Switch, devices: Sequence[DeviceStatus]) -> SiteWait | None:
    """Return what a begun switch waits for; None if only devices that it has skipped are left."""
    running = [each for each in devices if not has_stopped(each, switch)]
    unfinished = [each for each in devices if not has_finished(each, switch)]
    if not any(each.is_working for each in unfinished):
        is_unstarted = bool(devices) and len(unfinished) == len(devices)
        return SITE_OFFLINE if is_unstarted else None
    if running and not any(each.is_working for each in running):
        if not is_blocked(switch, devices):
            names = join_truncated(each.name for each in running)
            return SiteWait(SWITCHING, f"waits until the old leases of {names} have expired")
        return SiteWait(BLOCKED, f"cannot start its new replicas until {describe_silent(running)}")
    return SiteWait(SWITCHING, "is stopping its old replicas")
