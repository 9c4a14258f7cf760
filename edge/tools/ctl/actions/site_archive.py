"""Saves the secrets, backups, volumes and readings of a site that is being removed.

The folder's `RECEIPT_FILE` lists what is complete, because a wiped device can no longer show that.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

import msgspec
from msgspec import Struct

from edge.api.series import SeriesRow
from edge.documents.operator_signed import ALL_SITES
from edge.errors import ConfigError, StoreError
from edge.placement import backups as backup_settings
from edge.remote.bodies import BackUpVolumeRequest, VolumeRequest
from edge.secrets import secret_values
from edge.telemetry import export as records
from edge.telemetry.metric_units import is_counter
from edge.tools.ctl.actions import backups
from edge.tools.ctl.actions.site_data import PlannedBackup, SiteData
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import archive, call_client, volumes
from edge.tools.ctl.secrets import export
from edge.tools.ctl.secrets.sealed import PlainSecret
from edge.tools.ctl.volumes import versions
from edge.tools.ctl.volumes.rows import VolumeRow
from edge.util import decoding, files
from edge.util.csv_text import format_csv
from edge.util.units import DAY, MIB

RECEIPT_FILE = "removal.json"


class SavedData(Struct, frozen=True, kw_only=True):
    """A complete backup or tar file."""

    deployment: str
    orders: int
    """The sum of the versions of the deployment's stop orders. A start changes it."""
    volumes: frozenset[str]
    """As ``DEPLOYMENT/VOLUME@NODE``."""
    backup: str = ""
    repository: str = ""
    size: int = 0
    """The size of the tar file in bytes."""


class Receipt(Struct, kw_only=True):
    """What one removal has saved so far."""

    site: str
    devices: frozenset[str]
    """The IDs of all devices that the site has had. A later site of this name has more."""
    has_export: bool = False
    """Whether any run has asked for an export; a resumed removal then exports too."""
    has_readings: bool = False
    backups: dict[str, SavedData] = {}
    """Replica ID → its final backup."""
    exports: dict[str, SavedData] = {}
    """Path in the ``--save-to`` folder → the export that this file holds."""


class SiteArchive:
    """The ``--save-to`` folder of `edgectl site remove`. It is created at the first write."""

    def __init__(self, fleet: Fleet, folder: Path, fresh: Receipt) -> None:
        """Load the folder's receipt; raise if the folder has anything else."""
        self._fleet = fleet
        self.folder = folder
        self.receipt = fresh
        problem = f"cannot save site {fresh.site} to {folder}"
        if data := files.read(folder / RECEIPT_FILE, at_most=16 * MIB):
            stored = decoding.decode(data, Receipt, f"{problem}: {RECEIPT_FILE} is damaged")
            if stored.site != fresh.site or not fresh.devices <= stored.devices:
                why = "it is from the removal of another site, or of other devices"
                raise ConfigError(f"{problem}: {why}; choose a new folder")
            stored.has_export |= fresh.has_export
            self.receipt = stored
        elif folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
            raise ConfigError(f"{problem}: it is not an empty folder; choose a new one")

    def backed_up_volumes(self) -> set[str]:
        """Return the volumes that have a backup, and whose workload was not started since."""
        return self._current_volumes(self.receipt.backups.values())

    def pending_backups(self, data: SiteData) -> list[PlannedBackup]:
        done = {slot for slot, each in self.receipt.backups.items() if self._is_current(each)}
        return [each for each in data.backups if each.replica.row.slot not in done]

    def pending_exports(self, data: SiteData) -> list[VolumeRow]:
        """Return the volumes that lack a tar file, or were in use since it was written."""
        if not self.receipt.has_export:
            return []
        paths = ((self.folder / name, each) for name, each in self.receipt.exports.items())
        intact = (
            each for path, each in paths if path.is_file() and path.stat().st_size == each.size
        )
        return data.without(self._current_volumes(intact))

    def save_secrets(self, values: Iterable[PlainSecret]) -> None:
        """Write each value as `edgectl secret export` does, which never replaces another value."""
        self._save_receipt()
        for value in values:
            folder = self.folder / "secrets" / secret_values.secret_of(value.name)
            export.export_values(self._fleet, [value], folder)
            self._fleet.ui.print_message(f"saved the secret {value.name} in {folder}")

    def back_up(self, planned: Sequence[PlannedBackup]) -> None:
        """Make the backups; raise unless each device then lists its own with all its volumes."""
        if not planned:
            return
        fleet = self._fleet
        results = backups.back_up(fleet, [each.replica for each in planned])
        advice = "; to go on without backups, pass --no-backup"
        backups.require_success(results, advice)
        ids = {each.slot: each.id for each in results}
        listing = volumes.list_volumes(fleet, {each.node for each in results}, has_sizes=False)
        views = fleet.snapshot.scheduler_views(fleet.snapshot.status())
        devices = {str(each.name): each for each in views}
        for backup in planned:
            row = backup.replica.row
            stored = {each.volume for each in listing.backups if each.id == ids[row.slot]}
            if missing := backup.replica.volumes - stored:
                problem = f"{row.node} does not list {min(missing)} in the backup of {row.slot}"
                raise StoreError(problem + advice)
            owner = backup.revision.workloads_by_name[row.workload]
            self.receipt.backups[row.slot] = SavedData(
                deployment=row.deployment,
                orders=self._order_versions(row.deployment),
                volumes=backup.covered,
                backup=ids[row.slot],
                repository=backup_settings.repository_on_device(owner, devices[row.node]),
            )
        self._save_receipt()

    def export_volume(self, row: VolumeRow) -> None:
        """Save a volume as a tar file. Nothing writes to it, so it needs no snapshot."""
        name = f"export/{row.name}.tar"
        path = self._prepare_path(name)
        call = "volume-save"
        request = VolumeRequest(deployment=row.deployment, volume=row.volume)
        if copy := versions.standby_source(row):
            call = "volume-backup"
            request = BackUpVolumeRequest(deployment=row.deployment, volume=row.volume, source=copy)
        self._fleet.ui.print_message(f"exporting {row.name}")
        with call_client.open_call(self._fleet, row.node, call, request) as stream:
            archive.save(stream, path)
        files.sync_folder(path.parent)
        self.receipt.exports[name] = SavedData(
            deployment=row.deployment,
            orders=self._order_versions(row.deployment),
            volumes=frozenset({row.name}),
            size=path.stat().st_size,
        )
        self._save_receipt()

    def export_readings(self, series: Collection[SeriesRow]) -> None:
        """Write the CSV files of `edgectl metrics export`, without and with ``--per day``."""
        hub = self._fleet.hub
        until = int(time.time() + DAY)  # this clock may be behind
        live = {each.id for each in hub.list_series()}
        points = (
            format_csv(records.point_record(row, each).values() for each in page)
            for row in series
            if row.id in live
            for page in hub.read_point_pages(row.id, 0, until)
        )
        totals = (
            format_csv(records.total_record(row, each).values() for each in page)
            for row in series
            if is_counter(row.metric)
            for page in hub.read_total_pages(row.id, "day", 0, until)
        )
        self._write_csv("export/readings.csv", records.CSV_COLUMNS, points)
        self._write_csv("export/daily-totals.csv", records.TOTAL_COLUMNS, totals)
        self.receipt.has_readings = True
        self._save_receipt()

    def _write_csv(self, name: str, columns: Sequence[str], pages: Iterator[str]) -> None:
        path = self._prepare_path(name)
        with (
            files.replacing(path, path.with_suffix(".part")) as temporary,
            temporary.open("w", encoding="utf-8", newline="") as file,
        ):
            file.write(format_csv([columns]))
            file.writelines(pages)

    def _current_volumes(self, entries: Iterable[SavedData]) -> set[str]:
        return {name for each in filter(self._is_current, entries) for name in each.volumes}

    def _is_current(self, saved: SavedData) -> bool:
        return saved.orders == self._order_versions(saved.deployment)

    def _order_versions(self, deployment: str) -> int:
        orders = site_stops.fetch_stops(self._fleet.snapshot, deployment).values()
        return sum(each.version for each in orders if each.site in {self.receipt.site, ALL_SITES})

    def _prepare_path(self, name: str) -> Path:
        path = self.folder / name
        files.make_folder(path.parent)
        return path

    def _save_receipt(self) -> None:
        data = msgspec.json.encode(self.receipt, order="deterministic")
        files.write(self._prepare_path(RECEIPT_FILE), msgspec.json.format(data))
