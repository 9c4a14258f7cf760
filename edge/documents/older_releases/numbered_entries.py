"""Hides a status report's IDs such as ``shop/web~shop-7.2`` from older devices.

Those devices need the reports of other sites to open waves. They reject a report with such an ID,
but skip the unknown field `Report.numbered`.
"""

import msgspec
from msgspec.structs import replace

from edge.documents import lenient
from edge.documents.voices import Report
from edge.errors import WireError
from edge.model import Failure, ReplicaStatus
from edge.model.replication import DataStatus
from edge.names import is_numbered_at_site
from edge.util import decoding

FIELDS = ("replicas", "failures", "data")


def pack(report: Report) -> Report:
    """Move the entries with such IDs into `Report.numbered`."""
    moved = {name: [e for e in getattr(report, name) if _is_numbered(e)] for name in FIELDS}
    if not any(moved.values()):
        return report
    kept = {name: tuple(e for e in getattr(report, name) if not _is_numbered(e)) for name in FIELDS}
    return replace(report, numbered=msgspec.json.encode(moved).decode(), **kept)


def unpack(report: Report) -> Report:
    """Undo `pack`; raise `WireError` unless the result is a valid report."""
    if not report.numbered:
        return report
    try:
        moved = msgspec.json.decode(report.numbered, type=dict[str, list[object]])
        merged = {name: (*getattr(report, name), *moved.get(name, ())) for name in FIELDS}
        body = msgspec.json.encode(replace(report, numbered="", **merged))
        return decoding.try_decode(body, Report) or lenient.decode_known_fields(body, Report)
    except (*decoding.DECODE_ERRORS, LookupError) as error:
        raise WireError(f"cannot read a report: {decoding.excerpt(error)}") from error


def _is_numbered(entry: ReplicaStatus | Failure | DataStatus) -> bool:
    slots = entry.slots if isinstance(entry, DataStatus) else (entry.slot,)
    return any(map(is_numbered_at_site, slots))
