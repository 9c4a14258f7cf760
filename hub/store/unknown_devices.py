"""Recovers devices that a restored hub does not know, because they enrolled after the backup.

The broker accepted such a device, so it has a certificate from the fleet's CA. Its status report
cannot be verified until its enrolment record is recovered, so the report only indicates which
device to ask. The report is held here and processed afterwards.

No I/O happens here; the caller passes times in seconds since the epoch.
"""

from dataclasses import dataclass, field

from edge.documents import Report, codec, kinds
from edge.errors import WireError
from edge.mqtt.events import MqttMessage

MAX_UNKNOWN_DEVICES = 1_000
IDENTITY_DOCUMENTS_MAX = 8  # per device: one of each kind, plus its vouchers


@dataclass(frozen=True, slots=True, kw_only=True)
class UnknownDevice:
    """A device that the hub has no record of, as described by its unverified report."""

    device: str
    streams: tuple[str, ...]
    report: MqttMessage = field(repr=False)
    until: float


@dataclass(slots=True, kw_only=True)
class UnknownDevices:
    """The devices that a restored hub does not know and has asked for their enrolment records."""

    waiting: dict[str, UnknownDevice] = field(default_factory=dict)
    distrusted: dict[str, float] = field(default_factory=dict)
    """Until when each device is not asked for its enrolment records again, by name."""

    def request_enrolment(self, node: str, message: MqttMessage, until: float, now: float) -> bool:
        """Ask an unknown device for its enrolment records; return whether a request was made."""
        is_full = node not in self.waiting and len(self.waiting) >= MAX_UNKNOWN_DEVICES
        if now < self.distrusted.get(node, 0.0) or is_full:
            return False
        report = parse_unverified_report(message.payload)
        if report is None or report.node != node or not _identity_streams(report):
            return False
        before = self.waiting.get(node)
        self.waiting[node] = UnknownDevice(
            device=report.device,
            streams=_identity_streams(report),
            report=message,
            until=before.until if before else until,
        )
        return True

    def requested_document_names(self, node: str) -> tuple[str, ...]:
        """Return the names of the enrolment documents that the hub requested from a device."""
        device = self.waiting.get(node)
        return device.streams if device else ()

    def was_sent_document_request(self, node: str) -> bool:
        """Return whether the broker may still hold this hub's document request to a device."""
        return node in self.waiting or node in self.distrusted

    def finish_request(self, node: str, distrust_until: float, *, is_known: bool) -> UnknownDevice:
        """End the request for a device's enrolment records.

        If the hub still does not know the device, it is ignored until ``distrust_until``.
        """
        if not is_known:
            self.distrusted[node] = distrust_until
        return self.waiting.pop(node)

    def expire_unanswered_requests(self, distrust_until: float, now: float) -> tuple[str, ...]:
        """Temporarily ignore devices that sent no enrolment records in time; return their names."""
        expired = sorted(n for n, each in self.waiting.items() if now >= each.until)
        for node in expired:
            self.finish_request(node, distrust_until, is_known=False)
        return tuple(expired)


def parse_unverified_report(data: bytes) -> Report | None:
    """Parse a report without checking its signature; None if it is not a report."""
    try:
        document = codec.parse_unverified(data)
    except WireError:
        return None
    return document if isinstance(document, Report) else None


def _identity_streams(report: Report) -> tuple[str, ...]:
    """Return the names of the enrolment documents to request from an unknown device.

    The result is empty if the device does not report having its own enrolment record.
    """
    identity = {f"member/{report.device}", f"node/{report.device}", "trust", "revocation"}
    streams = (each.stream for each in report.held)
    listed = [stream for stream in streams if stream in identity or stream.startswith("voucher/")]
    if f"member/{report.device}" not in listed:
        return ()
    return tuple(kinds.in_verification_order(listed)[:IDENTITY_DOCUMENTS_MAX])
