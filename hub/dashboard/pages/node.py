"""The dashboard's device page: replicas, connectivity, commands and hardware."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import NodeRow
from edge.health.encryption import describe_lock, list_unlockers
from edge.model import Facts
from edge.names import NodeName
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import GIB
from hub.api import rows
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.devices import DeviceSummary, as_sentence, is_or_are, strip_site_prefix
from hub.dashboard.model.replicas import REPLICA_LABELS, ReplicaSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts import attention, event_log, ports, verdict
from hub.dashboard.parts.attention import AttentionItem, SuggestedAction
from hub.dashboard.parts.event_log import DeviceLogEntry
from hub.dashboard.parts.ports import PortLink
from hub.dashboard.parts.recoveries import format_seconds
from hub.dashboard.parts.times import TimeFormatter

EVENTS_SHOWN_MAX = 8
DEVICE_STATE_HEADLINES = {
    "ready": "is online",
    "down": "has replicas that are down",
    "closed": "is off while its site is closed",
    "dead": "is dead",
    "offline": "is offline",
    "relayed": "cannot reach the hub",
    "cut from hub": "cannot reach the hub",
    "partitioned": "cannot reach its neighbours",
    "pending": "is awaiting approval",
    "drained": "is drained",
    "cordoned": "is cordoned",
    "leaving": "has shut down",
    "revoked": "is revoked",
    "not ready": "cannot run containers",
}


class DeviceReplica(Struct, frozen=True, kw_only=True):
    """A replica that the device runs, or ran before a failover."""

    replica: ReplicaSummary
    node: str
    """The device that took over this replica, or "" if the replica has not moved."""
    where: str
    ports: Sequence[PortLink]
    downtime: str = ""
    """How long the replica was unavailable after its device went down, or has been so far."""


class NodePage(Struct, frozen=True, kw_only=True):
    """The data of the device page."""

    device: DeviceSummary
    title: str
    tab: str
    text: Sequence[tuple[Badge, str]]
    """The number of replicas in each state, as a status badge and text, worst first."""
    reason: str
    """An explanation of why the device is in its current state."""
    attention: Sequence[AttentionItem]
    """Alerts and maintenance notices for the device."""
    replicas: Sequence[DeviceReplica]
    events: Sequence[DeviceLogEntry]
    steps: Sequence[SuggestedAction]
    facts: Sequence[tuple[str, str]]
    fingerprint: str
    can_receive_secrets: bool


def build_page(snapshot: DashboardSnapshot, name: str, clock: TimeFormatter) -> NodePage | None:
    """Build a device's page, or return None if it does not exist."""
    device = snapshot.devices.get(name)
    if device is None:
        return None
    view = snapshot.rollouts.fleet
    row = rows.node_row(view, view.statuses[NodeName(name)])
    is_listed = any(each.name == name for each in snapshot.unapproved_devices)
    is_unapproved = is_listed or bool(view.ledger.secrets and not row.approved_scopes)
    is_trusted = not is_unapproved and device.state != "revoked"
    title = f"{name} {DEVICE_STATE_HEADLINES.get(device.state, f'is {device.state}')}."
    notices = attention.site_notices(snapshot, device.site, {name})
    is_troubled = device.state in {"ready", "closed"} and (
        verdict.needs_attention(snapshot, node=name)
        or any(each.badge in {"down", "warning"} for each in notices)
    )
    if row.is_locked:
        title = f"{name} is locked."
    return NodePage(
        device=device,
        title=verdict.qualify_headline(title) if is_troubled else title,
        tab=verdict.ATTENTION_TAB if is_troubled else device.state,
        text=tuple(_replica_counts(device)),
        reason=as_sentence(describe_lock(row) if row.is_locked else device.reason),
        attention=notices,
        replicas=tuple(_replicas(snapshot, device, clock)),
        events=event_log.device_log(snapshot.extras.events, name, EVENTS_SHOWN_MAX),
        steps=tuple(_steps(device, row, is_unapproved=is_unapproved)),
        facts=tuple(_facts(row, device, clock)),
        fingerprint=format_fingerprint(row.id),
        can_receive_secrets=is_trusted and bool(view.ledger.secrets),
    )


def format_fingerprint(device: str) -> str:
    """Return a device's key fingerprint in groups of four characters, as on its console."""
    digits = device.removeprefix("d-")
    return " ".join(digits[i : i + 4] for i in range(0, len(digits), 4))


def _replica_counts(device: DeviceSummary) -> Iterator[tuple[Badge, str]]:
    """Yield the number of replicas in each state, worst first."""
    for badge, count in count_badges(each.badge for each in device.replicas).items():
        yield badge, f"{pluralise(count, 'replica')} {is_or_are(count)} {REPLICA_LABELS[badge]}"
    if device.moved:
        yield "ok", f"{len(device.moved)} moved to neighbours"


def _downtimes(snapshot: DashboardSnapshot, device: DeviceSummary) -> Mapping[str, float]:
    """Return the downtime of each replica that failed over, as reported by its new device."""
    failure = next((each for each in snapshot.failures if each.peer == device.name), None)
    moves = failure.moves.values() if failure and device.state == "dead" else ()
    return {each.slot: each.served_after for each in moves if each.served_after}


def _replicas(
    snapshot: DashboardSnapshot, device: DeviceSummary, clock: TimeFormatter
) -> Iterator[DeviceReplica]:
    downtimes = _downtimes(snapshot, device)
    for replica in (*device.replicas, *device.moved):
        row = replica.row
        is_here = row.node == device.name
        is_down = replica.badge == "down" and device.state == "dead"
        bound = ": it is bound to this device" if replica.is_bound else ""
        where = f"nowhere{bound}" if is_down else "here"
        downtime = format_seconds(downtimes[row.slot]) if row.slot in downtimes else ""
        yield DeviceReplica(
            replica=replica,
            node="" if is_here else row.node,
            where=where if is_here else strip_site_prefix(row.node, device.site),
            ports=ports.list_ports(snapshot, row),
            downtime=clock.age(device.since) if is_down else downtime,
        )


def _steps(
    device: DeviceSummary, row: NodeRow, *, is_unapproved: bool
) -> Iterator[SuggestedAction]:
    """Yield the actions that an operator can take on this device, the most likely first."""

    def action(name: str, hint: str, text: str = "") -> SuggestedAction:
        return SuggestedAction(name, hint, text, f"edgectl node {name.lower()} {device.name}")

    if device.state == "revoked":
        return
    if row.is_locked:
        yield action("Unlock", "if the device is at its site", "Nothing was deleted.")
    if is_unapproved:
        text = "First compare the key fingerprint with the one on the device's own screen."
        effect = "run replicas" if device.state == "pending" else "receive secrets and data"
        yield action("Approve", f"let the device {effect}", text)
    if device.state in {"dead", "offline"}:
        text = "When the device is back, each failed-over replica stays where it has run longest."
        yield SuggestedAction("Check", "the device's power, network cable and screen", text)
    if row.scheduling != "active":
        yield action("Uncordon", "allow new replicas")
    elif device.state != "pending":
        yield action("Cordon", "schedule no new replicas")
    if row.reporting and row.scheduling != "drained" and device.replicas and not row.is_locked:
        movable = pluralise(sum(not each.is_bound for each in device.replicas), "replica")
        text = f"{movable} can move to other devices; the other replicas stop."
        yield action("Drain", "before repairs", text)
    may_have_updater = row.upgrade or row.sickness  # a failed disk can hide it
    if row.reporting and device.state != "pending" and may_have_updater:
        yield action("Reboot", "replicas without data move first")
    secrets = pluralise(len(row.sealed), "secret")
    advice = f" Rotate the {secrets} that this device can read." if row.sealed else ""
    text = f"The fleet stops trusting the device.{advice}"
    yield action("Revoke", "if the device is gone for good", text)


def _facts(row: NodeRow, device: DeviceSummary, clock: TimeFormatter) -> Iterator[tuple[str, str]]:
    """Yield the device's properties as label and value."""
    if row.facts:
        yield from _hardware(row.facts)
    if row.cdi_devices:
        yield "CDI devices", ", ".join(row.cdi_devices)
    yield from (("CDI problem", each) for each in row.cdi_problems)
    yield from (("Problem", f"{each.summary}; {each.advice}") for each in row.problems)
    if row.encryption:
        yield "Unlockers", join_truncated(list_unlockers(row.encryption), at_most=12)
    if row.address:
        yield "Address", row.address
    labels = [f"{k}={v}" for k, v in row.labels.items() if not k.startswith("fact.")]
    if labels:
        yield "Labels", join_truncated(labels, at_most=12)
    if row.sealed:
        yield "Secrets", join_truncated(row.sealed, at_most=12)
    if row.version:
        yield "Software", f"edge-node {row.version}"
    if device.upgrade and device.upgrade_state:
        yield "Upgrade", ": ".join(filter(None, (device.upgrade_state, device.upgrade.reason)))
    by_token = f"with token {row.voucher}" if row.voucher else ""
    joined = clock.short_date(row.joined_at) if row.joined_at else ""
    if joined or by_token:
        yield "Joined", ", ".join(filter(None, (joined, by_token)))


def _hardware(facts: Facts) -> Iterator[tuple[str, str]]:
    yield "Model", ", ".join(filter(None, (facts.model, facts.architecture)))
    yield ("Size", f"{pluralise(facts.cpus, 'core')}, {facts.memory / GIB:.1f} GiB memory")
    if facts.disk_total:
        free = facts.disk / GIB
        total = facts.disk_total / GIB
        yield "Disk", f"{free:.1f} of {total:.0f} GiB free"
