"""Tracks the signed documents that a hub restored from an old backup must get from devices.

The hub stores a document before it publishes it. If a device reports a document that the hub lacks,
or has in an older version, the hub has therefore lost it. Continuing would use stale data and reuse
sequence numbers, so the hub requests the document and signs nothing meanwhile.

- At most `DEVICES_ASKED_PER_DOCUMENT` devices are asked for one document, since ten thousand
  may hold the same one.
- Returned documents are verified as usual. A rejected one is not requested again.
- Signing resumes shortly after everything has arrived, or on a timeout. An online device that did
  not return what it reported is ignored for a while, so that it cannot pause the hub by inventing
  documents.

No I/O happens here; the caller passes times in seconds since the epoch.
"""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Assignment, Report, kinds
from edge.model import Held
from edge.mqtt.messages import Question
from edge.names import NodeName, Slot
from edge.util.text_utils import join_truncated
from hub.fleet.document_cache import DocumentCache
from hub.placement.inputs import ReplicaOwner
from hub.store.unknown_devices import UnknownDevices

REQUEST_TIMEOUT = 60.0
"""Seconds that a restored hub waits for a device to send back lost documents.

A device on a slow uplink needs about half of this.
"""
RECOVERY_SETTLE_SECONDS = 10.0
"""Seconds that a restored hub waits for further lost documents before it resumes signing.

Devices reconnect one by one, and each may have a document that the others do not.
"""
UNRESPONSIVE_DEVICE_BACKOFF = 3600.0
"""Seconds for which a device that failed to send back lost documents is not asked again."""
DEVICES_ASKED_PER_DOCUMENT = 3
"""How many devices are asked for the same lost document, in case one does not answer."""
DOCUMENTS_PER_REQUEST_MAX = 256
"""How many lost documents are requested from a device at a time."""
MAX_DOCUMENT_REQUESTS = 20_000


class LostDocumentRequest(Struct, frozen=True, kw_only=True):
    """A restored hub's request for a document that it lost: the devices asked, and the deadline."""

    held: Held
    devices: tuple[str, ...]
    until: float


class ExpiredRequests(Struct, frozen=True, kw_only=True):
    """The lost documents that a restored hub requested in vain, and the devices at fault."""

    streams: tuple[str, ...] = ()
    """The names of the lost documents that no device sent back."""
    distrusted: tuple[str, ...] = ()
    """The IDs of the devices that were online but did not send back the requested documents."""


class LostDocumentTracker(Struct, kw_only=True):
    """Tracks a restored hub's requests to devices for lost documents; signing pauses meanwhile."""

    requests: dict[str, LostDocumentRequest] = field(default_factory=dict)
    """The open requests for lost documents, by document name."""
    refused: dict[str, Held] = field(default_factory=dict)
    """The recovered documents that failed verification and are not requested again, by name."""
    unusable_key_lists: set[str] = field(default_factory=set)
    """The IDs of the devices whose key lists were rejected.

    A device that joined after a rotation lacks the rotation itself, so others are still asked.
    """
    distrusted: dict[str, float] = field(default_factory=dict)
    """Until when the hub ignores each device's claims to have lost documents, by device ID."""

    quiet_at: float = 0.0
    """When to stop waiting for reports of further lost documents; 0.0 if none are lost."""
    unknown_devices: UnknownDevices = field(default_factory=UnknownDevices)
    """The devices whose enrolment records the hub has lost."""
    boot_counters: dict[str, int] = field(default_factory=dict)
    """For each device with a restored disk, the value that its boot counter must exceed."""
    _key_list_count: int = 0

    @property
    def is_recovering(self) -> bool:
        """Return whether the hub is still recovering lost documents, or has only just finished."""
        return bool(self.requests or self.unknown_devices.waiting or self.quiet_at)

    @property
    def queried_device_ids(self) -> tuple[str, ...]:
        """Return the IDs of the devices that the hub is asking for lost documents."""
        ids = {device for each in self.requests.values() for device in each.devices}
        return tuple(sorted(ids))

    @property
    def summary(self) -> str:
        """Describe which lost documents the restored hub is waiting for, or return "" if none."""
        streams = kinds.in_verification_order(self.requests)
        streams += [f"the identity of {node}" for node in sorted(self.unknown_devices.waiting)]
        if not streams:
            return "any other lost documents" if self.is_recovering else ""
        return join_truncated(streams)

    def requested_document_names(self, device: str) -> tuple[str, ...]:
        """Return the names of the lost documents requested from a device, in verification order."""
        streams = (s for s, each in self.requests.items() if device in each.devices)
        return tuple(kinds.in_verification_order(streams)[:DOCUMENTS_PER_REQUEST_MAX])

    def request_missing_documents(self, cache: DocumentCache, report: Report, now: float) -> bool:
        """Request the documents that a device has but the hub lacks; return True if any."""
        if now < self.distrusted.get(report.device, 0.0):
            return False
        if self.unusable_key_lists and len(cache.trust) != self._key_list_count:
            self.unusable_key_lists.clear()
            self.refused.clear()  # the new key lists may verify them
        self._key_list_count = len(cache.trust)
        lost = [held for held in report.held if self._is_lost(cache, held)]
        if report.device in self.unusable_key_lists:
            lost = [held for held in lost if held.stream != "trust"]
        for held in lost:
            self._request(held, report.device, now)
            self.quiet_at = now + RECOVERY_SETTLE_SECONDS
        return bool(lost)

    def record_returned_documents(
        self, cache: DocumentCache, device: str, versions: Mapping[str, int]
    ) -> None:
        """Close the requests that a device has answered, and remember any rejected documents."""
        for stream, number in versions.items():
            request = self.requests.get(stream)
            if request is None or device not in request.devices:
                continue
            cached = cache.get(stream)
            # A hub document with a higher term but a lower number has replaced it.
            is_replaced = cached and len(cached.counter) > 1 and number == cached.counter[-1]
            is_match = is_replaced or number >= request.held.version
            if is_match and self._is_lost(cache, request.held):
                self._record_refusal(request, device)
        self._drop_fulfilled(cache)

    def extend_deadline(self, device: str, now: float) -> None:
        """Extend the deadline of a device that has sent back some of the lost documents."""
        for stream, request in self.requests.items():
            if device in request.devices:
                self.requests[stream] = replace(request, until=now + REQUEST_TIMEOUT)

    def expire_requests(
        self, cache: DocumentCache, online: Iterable[str], now: float
    ) -> ExpiredRequests:
        """Drop fulfilled and timed-out requests for lost documents.

        Devices in ``online`` that did not answer are ignored for a while. An offline device could
        not answer; its next status report starts a new request.
        """
        self._drop_fulfilled(cache)
        if now >= self.quiet_at:
            self.quiet_at = 0.0
        expired = {s: each for s, each in self.requests.items() if now >= each.until}
        devices = {device for each in expired.values() for device in each.devices}
        distrusted = sorted(devices & set(online))
        self.distrusted.update(dict.fromkeys(distrusted, now + UNRESPONSIVE_DEVICE_BACKOFF))
        for stream in expired:
            del self.requests[stream]
        return ExpiredRequests(
            streams=tuple(kinds.in_verification_order(expired)), distrusted=tuple(distrusted)
        )

    def _request(self, held: Held, device: str, now: float) -> None:
        request = self.requests.get(held.stream)
        if request is None or held.version > request.held.version:
            if request is None and len(self.requests) >= MAX_DOCUMENT_REQUESTS:
                return
            new = LostDocumentRequest(held=held, devices=(device,), until=now + REQUEST_TIMEOUT)
            self.requests[held.stream] = new
        elif held == request.held and len(request.devices) < DEVICES_ASKED_PER_DOCUMENT:
            devices = tuple(sorted({*request.devices, device}))
            self.requests[held.stream] = replace(request, devices=devices)

    def _record_refusal(self, request: LostDocumentRequest, device: str) -> None:
        if request.held.stream != "trust":
            self.refused[request.held.stream] = request.held
            return
        self.unusable_key_lists.add(device)
        if others := tuple(each for each in request.devices if each != device):
            self.requests["trust"] = replace(request, devices=others)
        else:
            del self.requests["trust"]

    def _drop_fulfilled(self, cache: DocumentCache) -> None:
        for stream, request in list(self.requests.items()):
            if not self._is_lost(cache, request.held):
                del self.requests[stream]

    def _is_lost(self, cache: DocumentCache, held: Held) -> bool:
        if held.stream.partition("/")[0] not in kinds.STORED_KINDS:
            return False
        refused = self.refused.get(held.stream)
        if refused is not None and held.version <= refused.version:
            return False
        cached = cache.get(held.stream)
        return cached is None or held.version > cached.counter[-1]


def encode_document_request(streams: tuple[str, ...], behind: int = 0) -> bytes:
    """Return the MQTT payload that asks a device for lost documents; b"" if none are needed.

    It is published on the device's ``wanted`` topic. ``behind`` is the boot counter that a device
    with a restored disk must continue after.
    """
    if not streams and not behind:
        return b""
    return msgspec.json.encode(Question(streams=streams, behind=behind))


def recovered_owners(
    assignments: Iterable[Assignment], current: Mapping[Slot, ReplicaOwner]
) -> dict[Slot, ReplicaOwner]:
    """Return the changes in replica ownership that follow from recovered replica assignments."""
    owners: dict[Slot, ReplicaOwner] = {}
    for assignment in assignments:
        for place in assignment.replicas:
            slot = Slot(place.slot)
            before = owners.get(slot) or current.get(slot)
            if "@" in slot or (before and before.term >= place.term):
                continue
            owners[slot] = ReplicaOwner(node=NodeName(assignment.node), term=place.term)
    return owners


def lost_document_names(cache: DocumentCache, report: Report) -> tuple[str, ...]:
    """Return the names of the documents that a device has in a newer or different version.

    Devices keep their documents, so such a difference means that the hub lost data.
    """
    return tuple(sorted(each.stream for each in report.held if _is_newer_or_different(cache, each)))


def _is_newer_or_different(cache: DocumentCache, held: Held) -> bool:
    cached = cache.get(held.stream)
    if cached is None or len(cached.counter) > 1:
        return cached is None  # the hub's own documents have multi-part counters
    if held.version == cached.counter[0]:
        return held.digest not in {cached.digest, cached.copy_digest}
    return held.version > cached.counter[0]
