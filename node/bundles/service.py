"""Runs a site's rollout from an offline bundle, on each device.

The device on which a bundle was imported offers it over the mesh. Every device fetches its sealed
documents from there, announces its progress, and fetches its neighbours' signed reports, which
open its wave or stop the update (`node.rollout.offline`). The loop is level-triggered, and has no
timer while nothing is being fetched.
"""

import asyncio
import os
from collections.abc import Sequence
from typing import Any

from edge.bundles import layout
from edge.errors import EdgeError, StoreError
from node.bundles import documents, import_status, messages, progress
from node.bundles.context import OFFER_KEY, PROGRESS_KEY, BundleContext
from node.bundles.messages import CHUNK_BYTES, FileRequest, Offer, Progress
from node.bundles.reports import SiteReports
from node.bundles.staging import ImportRecord, Staging
from node.bundles.transfers import FileTransfers
from node.failover.update_permits import GossipPublisher
from node.images.source_config import BundleSourceConfig
from node.lazy_service import OptionalService

STEP_INTERVAL = 0.5
"""The least seconds between steps, so that a neighbour can fetch a report before it changes."""
RETRY_DELAY = 5.0  # seconds
CATCH_UP_MIN, CATCH_UP_MAX = 3.0, 30.0
"""Seconds for which a device waits for its neighbours' reports after a start or a new bundle.

The minimum lets their gossip arrive. The maximum keeps one neighbour from blocking the update.
"""


class BundleService(OptionalService):
    """Applies bundles, serves the one that was imported here, and exchanges reports."""

    def __init__(self, context: BundleContext) -> None:
        """Read the state of an earlier import."""
        self._wakeup = asyncio.Event()
        self.transfers = FileTransfers(send=context.mesh.send_message, read_chunk=self._read_chunk)
        self.status: dict[str, Any] = {}
        self._context = context
        self._agent = context.agent
        self._staging = Staging(context.settings.state)
        self._staging.remove_interrupted_copies()
        self._reports = SiteReports(context)
        self._record = self._staging.read_record()
        self._applied = self._staging.read_applied()
        self._handled: dict[str, Offer] = {}
        """Device → its last offer that was accepted or refused."""
        self._refused = ""
        """The ID of the last bundle that could not be applied."""
        self._problem = ""
        self._is_disk_full = False
        self._timer: asyncio.TimerHandle | None = None
        self._fetching: set[str] = set()
        self._one_download = asyncio.Lock()
        self._gossip = GossipPublisher(context.mesh)
        self._catch_up_since = 0.0

    async def run(self) -> None:
        """Run until cancelled."""
        self._catch_up_since = asyncio.get_running_loop().time()
        async with asyncio.TaskGroup() as group:
            while True:
                self._wakeup.clear()
                await self._step(group)
                await asyncio.sleep(STEP_INTERVAL)
                await self._wakeup.wait()

    def wake(self) -> None:
        self._wakeup.set()

    def handle_message(self, device: str, body: bytes) -> bool:
        return self.transfers.handle_message(device, body)

    def sources(self, image_key: str, reader: str) -> Sequence[BundleSourceConfig]:
        """Return the bundle if it has an image. Every device in the bundle may read it."""
        record = self._record
        if record is None or image_key not in record.images or not self._staging.has_copy(record):
            return ()
        if reader and not self._is_recipient(reader, record):
            return ()
        folder = record.drive or str(self._staging.folder / record.attempt)
        return (BundleSourceConfig(folder=folder, pack_key=record.pack_key),)

    async def _step(self, group: asyncio.TaskGroup) -> None:
        self._record = self._staging.read_record()
        self._apply_own_import()
        offers = {e: offer for e in self._neighbours() if (offer := self._offer_of(e))}
        is_active = bool(self._agent.rollouts.is_ahead or offers or self._record)
        if is_active:
            self._start_fetches(group, offers)
        self._update_rollout()
        if is_active:
            await self._reports.refresh_own()
        own = self._own_progress() if is_active else None
        self._announce(PROGRESS_KEY, own)
        if own and own.lacks_images and (offers or self._own_offer()):
            self._wake_later()  # a finished pull changes no replica's status
        if self._record is not None and own is not None:
            self._serve(self._record, own)
        elif not is_active:
            self._staging.remove_all(None)
        self._announce(OFFER_KEY, self._own_offer())

    def _start_fetches(self, group: asyncio.TaskGroup, offers: dict[str, Offer]) -> None:
        for device in self._neighbours():
            offer = offers.get(device) if offers.get(device) != self._handled.get(device) else None
            if device not in self._fetching and (offer or self._lacks_report(device)):
                self._fetching.add(device)
                group.create_task(self._fetch(device, offer))

    def _apply_own_import(self) -> None:
        me = self._agent.ledger.me
        record = self._record
        if record is None or not self._staging.has_copy(record):
            return
        if record.offer == self._handled.get(me):
            return
        if record.drive and not os.access(f"{record.drive}/{layout.CATALOG_FILE}", os.R_OK):
            self._problem = (
                f"the daemon cannot read {record.drive}, and there is no room for a copy; "
                "mount the drive under /media or /mnt, or free space"
            )
            return
        box = self._staging.read_device_file(record, me, 0, layout.DEVICE_FILE_MAX_BYTES)
        if not self._apply(me, record.offer, box):
            self._wake_later()

    def _wake_later(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(RETRY_DELAY, self._wakeup.set)

    def _apply(self, holder: str, offer: Offer, box: bytes) -> bool:
        """Apply this device's documents; return False if that should be tried again."""
        try:
            content = documents.open_device_file(box, offer.bundle, self._agent.device)
            if offer.bundle != self._applied:  # its revisions may have failed on a neighbour
                self._agent.rollouts.is_catching_up = True
                self._catch_up_since = asyncio.get_running_loop().time()
            documents.apply_documents(content.batches, self._agent)
            self._staging.write_applied(offer.bundle)
        except EdgeError as error:
            if str(error) != self._problem:
                self._agent.emit_event("refused", "bundle", str(error))
            self._refused = offer.bundle
            self._problem = str(error)
            self._is_disk_full = isinstance(error, StoreError)
            if self._is_disk_full:
                return False
        else:
            if offer.bundle != self._applied:
                self._agent.emit_event("accepted", "bundle", f"offline bundle {offer.bundle}")
            self._applied = offer.bundle
            self._refused = ""
            self._problem = ""
            self._context.on_new_images()
        finally:
            self._context.on_desired_change()
        self._handled[holder] = offer
        return True

    async def _fetch(self, device: str, offer: Offer | None) -> None:
        """Fetch the offered documents from a neighbour, or else its report."""
        if offer is None:
            is_done = self._reports.add(device, await self.transfers.fetch(device, "report"))
        else:
            async with self._one_download:
                box = await self.transfers.fetch(device, "documents")
            is_done = bool(box) and self._apply(device, offer, box)
            if not is_done and self._lacks_report(device):
                self._reports.add(device, await self.transfers.fetch(device, "report"))
        if not is_done:
            self._wakeup.set()
            await asyncio.sleep(RETRY_DELAY)
        self._fetching.discard(device)
        self._wakeup.set()

    def _update_rollout(self) -> None:
        """Let the rollout rules act on the neighbours' reports."""
        rollouts = self._agent.rollouts
        loop = asyncio.get_running_loop()
        has_changed = self._reports.record_results()
        if rollouts.is_catching_up:
            waited = loop.time() - self._catch_up_since
            is_complete = not any(map(self._lacks_results, self._neighbours()))
            if waited >= (CATCH_UP_MIN if is_complete else CATCH_UP_MAX):
                rollouts.is_catching_up = False
                has_changed = True
            else:
                self._wakeup.set()
        if has_changed:
            self._agent.recompute_desired_state()
            self._context.on_desired_change()

    def _serve(self, record: ImportRecord, own: Progress) -> None:
        """Track the site's progress, and remove the copy once no device needs it."""
        ledger = self._agent.ledger
        self._reports.save()
        recipients = (each for each in record.devices if self._is_recipient(each, record))
        states = {each: self._state_of(each, record, own) for each in recipients}
        is_handled = self._handled.get(ledger.me) == record.offer
        is_current = self._applied == record.bundle and self._agent.rollouts.is_ahead
        announced = (own, *filter(None, map(self._progress_of, self._neighbours())))
        is_needed = any(each.lacks_images for each in announced)
        is_finished = progress.FINAL_STATES.issuperset(states.values()) and not is_needed
        has_copy = self._staging.has_copy(record)
        if has_copy and is_handled and (is_finished or not is_current):
            self._staging.remove_copy(record)
            has_copy = False
        is_obsolete = not has_copy and not is_current
        if is_obsolete:
            self._staging.remove_all(record)
            self._wakeup.set()
        problem = self._problem if not is_handled or self._refused == record.bundle else ""
        status = import_status.encode_status(
            record, states, problem, has_copy=has_copy, is_obsolete=is_obsolete
        )
        if status != self.status:
            self.status = status
            self._context.on_status_change()

    def _state_of(self, device: str, record: ImportRecord, own: Progress) -> str:
        """Return a device's state; a final one only when its last report has arrived."""
        is_me = device == self._agent.ledger.me
        is_online = is_me or device in self._neighbours()
        announced = own if is_me else self._progress_of(device)
        is_same_import = self.status.get("attempt") == record.attempt
        previous = self.status["devices"].get(device) if is_same_import else None
        if announced is None or announced.bundle != record.bundle:
            if previous == "refused":
                return "refused"  # announced only while the bundle is offered
            return "receiving" if is_online else "offline"
        if previous == announced.state == "failed":
            return "failed"  # in a crash loop, its report never stops changing
        is_final = announced.state in progress.FINAL_STATES
        is_reported = self._reports.is_saved(device, announced.report)
        if not is_online:
            return announced.state if is_final else "offline"
        return announced.state if is_reported or not is_final else "updating"

    def _own_progress(self) -> Progress:
        signed = self._reports.newest.get(self._agent.ledger.me)
        digests = (signed.digest, signed.results) if signed else (b"", b"")
        if self._refused and self._refused != self._applied and self._is_offered(self._refused):
            return Progress(
                self._refused, "disk-full" if self._is_disk_full else "refused", *digests
            )
        state = progress.device_state(self._agent, self._context.statuses())
        lacks_images = progress.lacks_standby_images(self._agent)
        return Progress(self._applied, state, *digests, lacks_images=lacks_images)

    def _own_offer(self) -> Offer | None:
        record = self._record
        if record is None or record.bundle != self._applied or not self._staging.has_copy(record):
            return None
        return record.offer

    def _announce(self, key: str, entry: Offer | Progress | None) -> None:
        body = messages.encode(entry) if entry else b""
        self._gossip.publish({**self._gossip.entries, key: body})

    def _read_chunk(self, device: str, request: FileRequest) -> bytes:
        ledger = self._agent.ledger
        record = self._record
        if ledger.is_revoked(device) or ledger.site_of(device) != ledger.site_of(ledger.me):
            return b""
        if request.kind == "report":
            own = self._reports.newest.get(ledger.me)
            return own.data[request.offset : request.offset + CHUNK_BYTES] if own else b""
        if record is None or not self._is_recipient(device, record):
            return b""
        return self._staging.read_device_file(record, device, request.offset, CHUNK_BYTES)

    def _lacks_report(self, device: str) -> bool:
        announced = self._progress_of(device)
        known = self._reports.newest.get(device)
        if self._record is None or announced is None or not announced.report:
            return self._lacks_results(device)
        return known is None or known.digest != announced.report

    def _lacks_results(self, device: str) -> bool:
        announced = self._progress_of(device)
        known = self._reports.newest.get(device)
        return announced is not None and announced.results != (known.results if known else b"")

    def _is_offered(self, bundle: str) -> bool:
        offers = (self._offer_of(each) for each in self._context.mesh.view.peers)
        return any(each is not None and each.bundle == bundle for each in offers)

    def _is_recipient(self, device: str, record: ImportRecord) -> bool:
        return device in record.devices and not self._agent.ledger.is_revoked(device)

    def _neighbours(self) -> list[str]:
        peers = self._context.mesh.view.peers.values()
        return [each.device for each in peers if each.is_reachable]

    def _offer_of(self, device: str) -> Offer | None:
        return messages.decode(self._context.mesh.view.gossip_body(device, OFFER_KEY), Offer)

    def _progress_of(self, device: str) -> Progress | None:
        return messages.decode(self._context.mesh.view.gossip_body(device, PROGRESS_KEY), Progress)
