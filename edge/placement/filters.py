"""May this replica be on this device? Each filter answers None or why not.

The order is the order in which a person would want to hear it: what the operator
allowed, whether the device takes part, what it is, what room is left.

A replica that is there already *stays*: a cordon or silence does not move it, and a
port it holds is its own. While nothing about it was changed, only the operator moves
it: a device keeps what it runs when a camera is unplugged or a reading of memory
shrinks, so a hub that thought otherwise would run it twice.

CPU limits are not summed: they are ceilings the kernel shares out, not reservations,
and a device is rarely busy with all of them. Memory is reserved, because the kernel
kills when it runs out.
"""

from collections.abc import Callable, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from edge.documents import schemas
from edge.model import MIB, Image, Resources, Workload
from edge.names import Slot
from edge.placement import devices, platforms, ports, slot_kinds, values
from edge.placement.views import GIB, Load, NodeView, free_memory

CANNOT_LIMIT = {
    "memory": "cannot limit memory: add cgroup_enable=memory to its kernel's command "
    "line (Raspberry Pi: /boot/firmware/cmdline.txt) and reboot it",
    "cpu": "cannot limit cpus: its kernel lacks CONFIG_CFS_BANDWIDTH",
    "pids": "cannot limit pids: its kernel lacks CONFIG_CGROUP_PIDS",
}
"""What a device's kernel does not limit → what a person reads."""


class Ask(msgspec.Struct, frozen=True, kw_only=True):
    """One replica that wants a place."""

    deployment: str
    workload: Workload
    was: Workload | None = None
    """What the replica is on this very device until now; None when it comes anew."""
    needs: tuple[int, str] = (schemas.FIRST, "")
    """What it takes to read the whole deployment (`schemas.needed`): a device reads
    all of a document or nothing."""
    beside: tuple["Ask", ...] = ()
    """Other replicas that have to be on the same device."""
    copy: int = 0
    """The number of this one, where several are to be on one device."""
    is_tied: bool = False
    """Whether its data keeps it on this device, even if that is drained or cordoned."""

    @property
    def stays(self) -> bool:
        """Return whether it is there already."""
        return self.was is not None


def eligible(workload: Workload, *, site: str, labels: Mapping[str, str]) -> str | None:
    """Return None when the operator's limits allow the place, or why not.

    ``labels`` are all a device carries, ``fact.`` ones included. Devices use the same
    test on what the hub gives them, so a hub can not widen what was signed.
    """
    if workload.sites and site not in workload.sites:
        return f"site {site} is not among {', '.join(sorted(workload.sites))}"
    for key, value in _wanted(workload):
        if labels.get(key) != value:
            has = f", has {key}={labels[key]}" if key in labels else ""
            return f"needs label {key}={value}{has}"
    if lacks := values.lacking(workload, labels):
        return f"has no label {lacks}, whose value {workload.name} needs"
    return None


def reason(ask: Ask, node: NodeView, load: Load) -> str | None:
    """Return why ``ask`` can not be on ``node`` beside ``load``, or None."""
    if ask.beside:
        return _reason_for_all(ask, node, load)
    is_settled = ask.was == ask.workload
    for test in _SETTLED if is_settled else _FILTERS:
        if why := test(ask, node, load):
            return why
    return None


def unavailable(ask: Ask, node: NodeView) -> str | None:
    """Return why a device takes no new replica for now, whatever the replica needs."""
    reasons = (test(ask, node, Load()) for test in (_scheduled, _heard, _works))
    return next(filter(None, reasons), None)


def _reason_for_all(ask: Ask, node: NodeView, load: Load) -> str | None:
    """Return which of several workloads cannot be there beside the others, and why."""
    each_alone = [replace(each, beside=()) for each in (ask, *ask.beside)]
    room = load.copy()
    for each in each_alone:
        if why := reason(each, node, room):
            is_the_nodes = all(reason(one, node, load) == why for one in each_alone)
            return why if is_the_nodes else f"{each.workload.name}: {why}"
        room.add(Slot(f"{each.deployment}/{each.workload.name}"), each.workload)
    return None


def _wanted(workload: Workload) -> Iterable[tuple[str, str]]:
    if workload.every not in {"", slot_kinds.EVERYWHERE, slot_kinds.SITE}:
        key, _, value = workload.every.partition("=")
        yield key, value
    if workload.require:
        yield from sorted(workload.require.items())


def _allowed(ask: Ask, node: NodeView, _load: Load) -> str | None:
    return eligible(ask.workload, site=node.site, labels=node.labels)


def _approved(_ask: Ask, node: NodeView, _load: Load) -> str | None:
    return None if node.ready else "not approved yet"


def _understands(ask: Ask, node: NodeView, _load: Load) -> str | None:
    if not node.schema or node.schema >= schemas.newest():
        return None
    number, name = max(ask.needs, schemas.needed(ask.workload))
    if number <= node.schema:
        return None
    return f"its edge-node is too old for `{name}`: upgrade it"


def _scheduled(ask: Ask, node: NodeView, _load: Load) -> str | None:
    if ask.is_tied:
        return None
    if node.scheduling == "drained":
        return "is drained"
    if node.scheduling == "cordoned" and not ask.stays:
        return "is cordoned"
    return None


def _heard(ask: Ask, node: NodeView, _load: Load) -> str | None:
    # What belongs to one device has no other to go to: its place waits for its return.
    if node.reporting or ask.stays or slot_kinds.is_bound(ask.workload):
        return None
    return "not heard from"


def _works(ask: Ask, node: NodeView, _load: Load) -> str | None:
    # What is there already stays: it runs on, or starts when the trouble is over.
    return None if ask.stays else node.trouble or None


def _runs_image(ask: Ask, node: NodeView, _load: Load) -> str | None:
    image, disk = ask.workload.image, ask.workload.disk
    if disk is None:
        return _runs("image", image, node)
    return _runs("disk", disk, node) or _runs("QEMU's image", image, node)


def _runs(what: str, image: Image, node: NodeView) -> str | None:
    found = platforms.chosen(image.platforms, node.architecture)
    if found is None:
        return f"{what} has no {node.architecture}" if node.is_known else None
    if platforms.is_unread(found) and 0 < node.schema < platforms.UNREAD_SINCE:
        before = f"images signed before the fleet had {node.architecture}"
        return f"its edge-node is too old for {before}: upgrade it"
    is_old = 0 < node.schema < platforms.SINCE
    if found.architecture == node.architecture or not is_old:
        return None
    return f"its edge-node is too old for images of {found.architecture}: upgrade it"


def _has_cpus(ask: Ask, node: NodeView, _load: Load) -> str | None:
    cpus = ask.workload.resources.cpus
    if not node.is_known or cpus <= node.cpus:
        return None
    return f"needs {cpus:g} cpus, has {node.cpus}"


def _has_limits(ask: Ask, node: NodeView, _load: Load) -> str | None:
    resources = ask.workload.resources
    is_asked = {
        "memory": resources.memory > 0,
        "cpu": resources.cpus > 0,
        # The default is left out where nobody holds it: most of all is to run.
        "pids": resources.pids != Resources().pids,
    }
    lacking = (each for each in node.unlimited if is_asked.get(each))
    return next((CANNOT_LIMIT[each] for each in lacking), None)


def _has_devices(ask: Ask, node: NodeView, _load: Load) -> str | None:
    if not node.is_known:
        return None
    asked = (
        devices.reason(each, node.devices, node.device_marks)
        for each in ask.workload.devices
    )
    return next(filter(None, asked), None)


def _holds_secrets(ask: Ask, node: NodeView, _load: Load) -> str | None:
    for name in sorted(ask.workload.secrets):
        if f"{ask.deployment}/{name}" not in node.sealed:
            return f"secret {ask.deployment}/{name} is not sealed to it"
    return None


def _has_ports(ask: Ask, _node: NodeView, load: Load) -> str | None:
    for port in ask.workload.ports:
        if holder := load.holder(port):
            return f"port {ports.spelled(port)} is taken by {holder}"
    return None


def _has_foreign_ports(ask: Ask, node: NodeView, _load: Load) -> str | None:
    own = ask.was.ports if ask.was else ()
    # What was signed without `ports` for its function has one all the same.
    heard = ports.of_function(ask.was) if ask.was else ()
    for port in ask.workload.ports:
        is_busy = any(ports.clash(port, busy) for busy in node.ports)
        is_own = port in own or any(ports.clash(port, each) for each in heard)
        if is_busy and not is_own:
            return f"port {ports.spelled(port)} is taken by a program of the device"
    return None


def _has_memory(ask: Ask, node: NodeView, load: Load) -> str | None:
    needs, free = ask.workload.reserved, free_memory(node, load)
    if not needs or not node.is_known or needs <= free:
        return None
    return f"needs {_mib(needs)}, has {_mib(max(free, 0))} free"


def _mib(count: int) -> str:
    if count >= 10 * GIB:
        return f"{count / GIB:.0f} GiB"
    return f"{count / MIB:.0f} MiB"


_Filter = Callable[[Ask, NodeView, Load], str | None]

_SETTLED: tuple[_Filter, ...] = (_allowed, _approved, _scheduled, _has_ports)
_FILTERS: tuple[_Filter, ...] = (
    _allowed,
    _approved,
    _understands,
    _scheduled,
    _heard,
    _works,
    _runs_image,
    _has_cpus,
    _has_limits,
    _has_devices,
    _holds_secrets,
    _has_ports,
    _has_foreign_ports,
    _has_memory,
)
