"""API types for the audit log."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc
from edge.names import Counter


class AuditItem(Struct, frozen=True, kw_only=True):
    """One entry of the audit log. Only `envelope` is signed; the hub reports the other fields."""

    id: Counter = 0
    at: Annotated[float, doc("when the hub received the entry, in Unix time")]
    stream: Annotated[str, doc("the document's name, or call/NODE for a remote call")]
    version: Counter = 0
    deployment: str = ""
    operator: Annotated[str, doc("the signers' public keys, separated by spaces")] = ""
    envelope: Annotated[str, doc("a signed document or audit record; empty if none was sent")] = ""


class AuditPage(Struct, frozen=True, kw_only=True):
    """A part of the audit log, oldest first. An empty page is the last one."""

    items: tuple[AuditItem, ...] = ()


class ExportRecords(Struct, frozen=True, kw_only=True):
    """A request to record an export of secrets in the audit log, signed by the operator."""

    records: Annotated[tuple[str, ...], doc("a signed audit record for each value")]


class LoggedExports(Struct, frozen=True, kw_only=True):
    """The response to `ExportRecords`: how many audit log entries the hub has stored."""

    count: Counter
