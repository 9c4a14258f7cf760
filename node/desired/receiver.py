"""Verifies the signed documents that a device receives, and stores the accepted ones.

A document is on disk before the device acts on it. If a write fails, the in-memory set of verified
documents is reloaded from disk and the documents are requested again later. Only deletions and
stops take effect meanwhile (`node.desired.pending_stops`).
"""

from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field

from edge import documents
from edge.errors import StoreError
from edge.trust import Accepted, Known, Ledger, Refused
from node.desired import inventory
from node.desired.desired_replicas import RevisionKey
from node.desired.pending_stops import PendingStops
from node.desired.verification import DocumentVerifier, VerifiedDocuments
from node.device.device import Device


@dataclass(slots=True, kw_only=True)
class DocumentReceiver:
    """Verifies and stores signed documents, and tracks whether a failed write lost any."""

    device: Device
    intake: DocumentVerifier
    emit: Callable[[str, str, str], None]
    """Records an event: kind, subject, text."""
    needs_resend: bool = False
    """Whether a document could not be stored and must be requested again."""
    pending_stops: PendingStops = field(default_factory=PendingStops)
    _has_foreign_secret: bool = False
    """Whether a secret was refused for its scope; it may have overtaken a handover."""

    def receive(
        self, payload: bytes, revisions: Container[RevisionKey]
    ) -> tuple[VerifiedDocuments, bool] | None:
        """Verify and store a hub message's documents; return them, and whether any were new.

        Returns None if storing failed. ``revisions`` are the deployment revisions already stored.
        """
        received = self.intake.receive(payload, self.device.clock())
        for refused in received.refused:
            self.emit("refused", refused.kind or "message", refused.problem)
            self._has_foreign_secret |= (refused.kind, refused.reason) == ("secret", "out-of-scope")
        new = (*self._missing(received.rollback_targets, revisions), *received.accepted)
        self.pending_stops.add(each.document for each in received.accepted)
        try:
            self.device.store.save_documents((*new, *received.known), self.device.ledger)
        except StoreError as error:
            self.record_store_error(error)
            self._reload_ledger()
            return None
        for accepted in new:
            self._emit_accepted(accepted)
            # The hub may have sent secrets before it learned that they were deleted.
            self.needs_resend |= self.device.store.lacks_deployment_secrets(accepted.document)
            if self._has_foreign_secret and isinstance(accepted.document, documents.Deployment):
                self.needs_resend = True
                self._has_foreign_secret = False
        return received, bool(new)

    def record_store_error(self, error: StoreError) -> None:
        """Count and log a failed disk write, and note that the hub must resend documents."""
        refused = Refused(reason="not-stored", problem=str(error), kind="store")
        self.intake.count_rejection(refused)
        self.emit("failed", "store", str(error))
        self.pending_stops.mark_write_failed()
        self.needs_resend = True

    def _missing(
        self, targets: Iterable[Accepted], stored: Container[RevisionKey]
    ) -> list[Accepted]:
        """Return the received rollback revisions that this device has not stored yet.

        A deployment is skipped if its newest revision is corrupt, because its rollback revision is
        then unknown.
        """
        return [
            each
            for each in targets
            if isinstance(each.document, documents.Deployment)
            and each.document.stream not in self.device.store.missing
            and (each.document.name, each.document.version) not in stored
        ]

    def _emit_accepted(self, accepted: Accepted | Known) -> None:
        kind = documents.kind_of(type(accepted.document))
        is_own = inventory.is_document_for_this_device(accepted.document.stream, self.device.ledger)
        if kind != "beacon" and is_own:
            number = ".".join(str(each) for each in accepted.document.counter)
            self.emit("accepted", accepted.document.stream, f"{kind} {number}")

    def _reload_ledger(self) -> None:
        ledger = self.device.ledger
        stored = Ledger(fleet=ledger.fleet, anchor=ledger.anchor, me=ledger.me)
        self.device.store.load(stored)
        ledger.take_over(stored)
