"""Checks and applies the signed documents that a bundle has for this device."""

import copy
import os
from collections.abc import Sequence

from edge.bundles import layout, media, reader
from edge.bundles.layout import BundleError
from edge.bundles.reader import OfflineBundle
from edge.documents import Assignment, Report
from edge.errors import StoreError
from edge.trust import Accepted, Ledger, Refused, judge
from node.bundles.staging import ImportRecord
from node.desired.agent import Agent
from node.desired.verification import DocumentVerifier
from node.device.device import Device

EXPORT_ADVICE = "run `edgectl bundle export` again"


def describe_import(bundle: OfflineBundle, device: Device, *, has_room: bool) -> ImportRecord:
    """Return the record of a new import; raise `BundleError` if the device refuses the bundle."""
    box = reader.read_device_file(bundle, device.identity.device)
    content = open_device_file(box, bundle.index.id, device)
    check_documents(content.batches, device.ledger, device.clock())
    sealed = media.read_file(bundle.folder, layout.CATALOG_FILE, layout.CATALOG_MAX_BYTES)
    catalog = layout.open_catalog(sealed, content.pack_key)
    return ImportRecord(
        bundle=content.bundle,
        attempt=os.urandom(8).hex(),
        devices=bundle.index.devices,
        images=frozenset((*catalog.images, *catalog.origins)),
        pack_key=content.pack_key,
        drive="" if has_room else str(bundle.folder),
    )


def open_device_file(box: bytes, bundle_id: str, device: Device) -> layout.DeviceDocuments:
    """Decrypt this device's file of a bundle; raise `BundleError` if it is any other."""
    content = layout.open_documents(box, device.identity.seal)
    if content.bundle != bundle_id:
        raise layout.damaged("this device's file", "it belongs to another bundle")
    return content


def check_documents(batches: Sequence[bytes], ledger: Ledger, now: float) -> None:
    """Raise `BundleError` unless the device would accept the assignment; change nothing."""
    verifier = DocumentVerifier(ledger=copy.deepcopy(ledger), expects_late_documents=False)
    refused: list[Refused] = []
    for batch in batches:
        result = verifier.receive(batch, now)
        valid = [e.document for e in result.accepted] + [e.document for e in result.known]
        if any(isinstance(each, Assignment) for each in valid):
            return
        refused += result.refused
    cause = next((e for e in refused if e.kind == "assignment"), refused[0] if refused else None)
    if cause is None:
        problem = "it has no assignment for this device"
    elif cause.reason == "rolled-back":
        problem = "it is older than what this device has already received"
    else:
        problem = cause.problem
    raise BundleError(f"cannot use the bundle: {problem}; {EXPORT_ADVICE}")


def apply_documents(batches: Sequence[bytes], agent: Agent) -> None:
    """Verify and store the documents; raise `BundleError`, or `StoreError` if the disk is full."""
    check_documents(batches, agent.ledger, agent.device.clock())
    for number, batch in enumerate(batches, 1):
        failed_writes = agent.intake.refusals["store: not-stored"]
        # The assignment comes last. Until then, the old one may name deleted deployments.
        agent.receive(batch, has_more=number < len(batches))
        if agent.intake.refusals["store: not-stored"] > failed_writes:
            raise StoreError("cannot store the bundle's documents; free space on this device")


def verify_report(data: bytes, device: Device) -> Report | None:
    """Return the status report in ``data``, or None if this device does not accept it."""
    verdict = judge(data, device.ledger, device.clock())
    document = verdict.document if isinstance(verdict, Accepted) else None
    return document if isinstance(document, Report) else None
