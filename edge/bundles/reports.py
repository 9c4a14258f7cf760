"""The status reports that a bundle's drive carries back to the hub."""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from edge import envelope, sealing
from edge.bundles import layout, media
from edge.errors import TrustError
from edge.util import decoding

REPORT_FILE_MAX_BYTES = envelope.ENVELOPE_MAX + 4096


def seal_report(report: bytes, hub_keys: Iterable[str]) -> bytes:
    """Encrypt a signed report for the hubs, whose public keys the fleet's trust document lists."""
    key = sealing.new_key()
    keys = [sealing.seal(sealing.exchange_of(each), key) for each in hub_keys]
    return msgspec.msgpack.encode((keys, sealing.lock(key, report)))


def open_report(box: bytes, hub_key: sealing.Opener) -> bytes | None:
    """Return the signed report in a file, or None if it is damaged or for another hub."""
    parts = decoding.try_decode(box, tuple[list[bytes], bytes], codec=decoding.MSGPACK)
    if parts is None:
        return None
    keys, report = parts
    for sealed_key in keys[: envelope.SIGNATURES_MAX * 2]:
        with suppress(TrustError):
            return sealing.unlock(hub_key.open(sealed_key), report)
    return None


def write_report(root: Path, device: str, report: bytes, hub_keys: Iterable[str]) -> None:
    """Store a device's signed report beside the bundles; raise `StoreError` on failure."""
    folder = root / layout.REPORTS_FOLDER
    with media.writing(folder):
        folder.mkdir(exist_ok=True)
    media.replace_file(folder, layout.device_file(device), seal_report(report, hub_keys))


def list_reports(root: Path) -> list[str]:
    """Return the names of the report files beside the bundles."""
    if layout.REPORTS_FOLDER not in media.list_folder(root):
        return []
    names = media.list_folder(root / layout.REPORTS_FOLDER)
    # macOS adds a "._NAME" file for each file on a FAT drive.
    return [e for e in names if e.endswith(layout.SEALED_SUFFIX) and not e.startswith(".")]


def read_report(root: Path, name: str) -> bytes:
    """Return the content of a report file, for `open_report`."""
    return media.read_file(root / layout.REPORTS_FOLDER, name, REPORT_FILE_MAX_BYTES)
