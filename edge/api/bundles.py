"""Requests and responses for offline bundles."""

from typing import Literal

from msgspec import Struct


class ExportedDevice(Struct, frozen=True, kw_only=True):
    """What a bundle must carry for one device."""

    name: str
    device: str
    architecture: str
    batches: tuple[tuple[int, ...], ...]
    """Batches of signed documents, as indexes into `SiteExport.documents`."""


class WorkloadRevision(Struct, frozen=True, kw_only=True, order=True):
    """A workload at one revision of its deployment."""

    deployment: str
    revision: int
    workload: str
    is_rollback_target: bool = False


class SiteExport(Struct, frozen=True, kw_only=True):
    """The content of a site's offline bundle, except for the images."""

    devices: tuple[ExportedDevice, ...]
    documents: tuple[bytes, ...]
    """Signed documents."""
    workloads: tuple[WorkloadRevision, ...]
    """The workloads whose images a device may lack."""
    warnings: tuple[str, ...] = ()


class ReportFile(Struct, frozen=True, kw_only=True):
    """A status report that a device wrote beside a bundle, sealed to the hub."""

    box: bytes


class ImportedReport(Struct, frozen=True, kw_only=True):
    """The result of importing a report. It is ``outdated`` if the hub has a newer one."""

    result: Literal["accepted", "known", "outdated", "refused"]
    node: str = ""
    problem: str = ""
    summary: tuple[str, ...] = ()
    """One line for each replica and each failed revision in the report."""
