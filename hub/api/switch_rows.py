"""Lists the sites that wait for a layout switch, or are in the middle of one."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from edge.api.deployments import SwitchRow
from edge.model.switches import BLOCKED, OFFLINE, SWITCHING, Switch
from edge.names import NodeName
from edge.util.text_utils import join_truncated
from hub.fleet.devices import DeviceStatus
from hub.placement.switch_gate import SiteWait
from hub.placement.switches import Switches, has_finished, has_stopped


def switch_rows(
    switches: Switches, statuses: Mapping[NodeName, DeviceStatus], name: str
) -> tuple[SwitchRow, ...]:
    """Return the sites that do not have the layout of a deployment's scheduled revision yet."""
    waits = dict(_barriers(switches, statuses.values(), name)) if switches.listed else {}
    waits.update((site, wait) for (other, site), wait in switches.waits.items() if other == name)
    return tuple(SwitchRow(site=k, code=e.code, reason=e.reason) for k, e in sorted(waits.items()))


def _barriers(
    switches: Switches, devices: Iterable[DeviceStatus], name: str
) -> Iterator[tuple[str, SiteWait]]:
    members: dict[str, list[DeviceStatus]] = {}
    for device in devices:
        if (name, device.site) in switches.listed and device.is_approved and not device.is_revoked:
            members.setdefault(device.site, []).append(device)
    for site, own in members.items():
        if wait := _barrier_wait(switches.listed[name, site], [e for e in own if e.latest]):
            yield site, wait


def _barrier_wait(switch: Switch, devices: Sequence[DeviceStatus]) -> SiteWait | None:
    """Return what a begun switch waits for; None if only devices that it has skipped are left."""
    running = [each for each in devices if not has_stopped(each, switch)]
    unfinished = [each for each in devices if not has_finished(each, switch)]
    if not any(each.is_working for each in unfinished):
        is_unstarted = bool(devices) and len(unfinished) == len(devices)
        return SiteWait(OFFLINE, "waits until its devices are back") if is_unstarted else None
    if running and not any(each.is_working for each in running):
        names = join_truncated(each.name for each in running)
        return SiteWait(BLOCKED, f"cannot start its new replicas until {names} is back, or revoked")
    return SiteWait(SWITCHING, "is stopping its old replicas")
