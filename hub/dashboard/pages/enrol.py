"""The enrolment page: devices awaiting approval, and join tokens."""

from collections.abc import Sequence

from msgspec import Struct

from edge.api.nodes import VoucherRow
from edge.names import NodeName
from edge.util.text_utils import join_truncated, pluralise
from hub.dashboard.model.devices import group_by_site
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.pages.node import format_fingerprint
from hub.dashboard.parts.times import TimeFormatter

PENDING_DEVICES_SHOWN_MAX = 100


class PendingDevice(Struct, frozen=True, kw_only=True):
    """A device that awaits approval, with the details that identify it."""

    name: str
    device: str
    groups: Sequence[str]
    """The device's key fingerprint, in groups of four characters as on its console."""
    text: str
    is_chosen: bool


class JoinTokenRow(Struct, frozen=True, kw_only=True):
    """A row in the enrolment page's table of join tokens: those still valid or expired today."""

    site: str
    used: str
    share: float
    """Percentage of the join token's allowed uses that are used up."""
    is_full: bool
    text: str


class EnrolPage(Struct, frozen=True, kw_only=True):
    """The data of the enrolment page."""

    title: str
    text: str
    sites: Sequence[tuple[str, Sequence[PendingDevice]]]
    more: int
    command: str
    tokens: Sequence[JoinTokenRow]


def build_page(
    snapshot: DashboardSnapshot, filters: PageFilters, clock: TimeFormatter
) -> EnrolPage:
    """Build the device enrolment page; devices named in the URL are preselected."""
    waiting = snapshot.unapproved_devices
    shown = waiting[:PENDING_DEVICES_SHOWN_MAX]
    chosen = [e.name for e in shown if e.name in filters.devices]
    names = chosen or [each.name for each in shown]
    count = len(waiting)
    title = f"{pluralise(count, 'device')} awaiting approval."
    text = "These devices run nothing and get no secrets until you approve them."
    if count > len(snapshot.pending_devices):
        text = "These devices get no secrets or replicated data until you approve them."
    return EnrolPage(
        title=title if count else "No devices awaiting approval.",
        text=text if waiting else "Devices that need approval appear here.",
        sites=tuple(
            (site, tuple(_pending_device(snapshot, e.name, chosen, clock) for e in devices))
            for site, devices in group_by_site(shown)
        ),
        more=count - len(shown),
        command=f"edgectl node approve {' '.join(names)}",
        tokens=tuple(
            _token(each, clock)
            for each in sorted(snapshot.tokens, key=lambda e: -e.opens_at)
            if not each.revoked and (each.closes_at > clock.now or clock.is_today(each.closes_at))
        )[:12],
    )


def _pending_device(
    snapshot: DashboardSnapshot, name: str, chosen: Sequence[str], clock: TimeFormatter
) -> PendingDevice:
    view = snapshot.rollouts.fleet
    device = view.statuses[NodeName(name)]
    report = device.report
    facts = device.facts
    member = view.ledger.members[device.device].member
    joined_at = view.join_time(device)
    details = [
        facts.model if facts else "",
        f"serial …{facts.serial[-4:]}" if facts and facts.serial else "",
        report.address if report else "",
        f"joined {clock.short_time(joined_at)}" if joined_at else "",
        f"with token {member.voucher}",
    ]
    return PendingDevice(
        name=name,
        device=device.device,
        groups=format_fingerprint(device.device).split(),
        text=" · ".join(filter(None, details)),
        is_chosen=name in chosen,
    )


def _token(token: VoucherRow, clock: TimeFormatter) -> JoinTokenRow:
    labels = join_truncated(f"{key}={value}" for key, value in sorted(token.labels.items()))
    is_full = token.used >= token.uses
    is_over = token.closes_at <= clock.now
    status = "Used up." if is_full else f"Expires {clock.minute_time(token.closes_at)}."
    status = f"Expired at {clock.minute_time(token.closes_at)}." if is_over else status
    status += " Requires approval." if token.approve else ""
    return JoinTokenRow(
        site=token.site,
        used=f"{token.used} of {token.uses} used",
        share=min(100.0 * token.used / max(token.uses, 1), 100.0),
        is_full=is_full,
        text=f"{status} {labels}".strip(),
    )
