"""`edgectl site remove`: saves a site's data, and only then wipes its devices and forgets it."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
from msgspec import Struct

from edge.errors import ConfigError, StoreError
from edge.names import deployment_of
from edge.placement.backups import password_secrets
from edge.secrets import secret_values
from edge.tools.ctl.apply import site_changes
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import DURATION_PARAM, GlobalOptions, global_options, yes_option
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.actions import site_data, site_removal, wipes
lazy from edge.tools.ctl.actions.site_archive import Receipt, SiteArchive
lazy from edge.tools.ctl.actions.site_data import SiteData
lazy from edge.tools.ctl.commands.secret import prepare_secret_encryption
lazy from edge.tools.ctl.commands.shared.revocation_advice import print_rotation_advice
lazy from edge.tools.ctl.secrets.sealed import OPERATOR_PREFIX, PlainSecret


class RemovalRequest(Struct, frozen=True, kw_only=True):
    """The options of one run."""

    site: str
    folder: Path | None
    is_export: bool
    no_backup: bool
    discards_data: bool
    unwiped: tuple[str, ...]
    timeout: float | None
    yes: bool


class SiteDevices(Struct, frozen=True, kw_only=True):
    """The unrevoked devices of a site."""

    ids: dict[str, str]
    """By name."""
    unwiped: frozenset[str]
    """The devices that cannot be wiped, and are only revoked."""
    with_data: frozenset[str]
    """The devices that will be wiped, and whose wipe has not begun."""


@click.command("remove")
@click.argument("site", metavar="SITE")
@click.option(
    "--save-to",
    "folder",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="A new folder for the site's backup passwords and other secrets, and for the export.",
)
@click.option("--export", "is_export", is_flag=True, help="Also save all volumes and readings.")
@click.option("--no-backup", is_flag=True, help="Make no final backup.")
@click.option(
    "--discard-data",
    "discards_data",
    is_flag=True,
    help="Wipe even the volumes that are neither backed up nor exported.",
)
@click.option(
    "--revoke-unwiped",
    "unwiped",
    multiple=True,
    metavar="NODE",
    help="If this device is offline or sick, revoke it and leave its data on its disk; repeatable.",
)
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the stop.")
@yes_option
@global_options
def remove_site(opts: GlobalOptions, /, **options: Any) -> None:  # noqa: ANN401 - from click
    """Back up SITE, wipe and revoke its devices, and remove it from the fleet.

    This stops the site, and saves its secrets and a final backup. Only then does it wipe the
    devices, and remove the site's join tokens, secrets, holds, links, readings and values. If it
    fails or is interrupted, run it again with the same folder.
    """
    request = RemovalRequest(**options)
    with open_fleet(opts.context) as fleet:
        wipes.check_can_wipe(fleet, ())
        devices = _find_devices(fleet, request)
        revoked_earlier = site_removal.revoked_devices(fleet, request.site)
        secrets = _decrypt_secrets(fleet, request.site, devices)
        archive = _open_archive(fleet, request)
        data = _find_data(fleet, request, devices, archive)
        if archive is None and (secrets or data.backups or request.is_export):
            problem = f"cannot remove site {request.site}: it has secrets or data to save"
            raise CommandExit(ExitCode.USAGE, f"{problem}; add --save-to FOLDER")
        _confirm(request, devices, data, archive)
        if archive:
            archive.save_secrets(secrets)
        with _on_failure("this run has wiped nothing, but the site may be stopped"):
            _save_site(fleet, request, devices, data, archive)
        with _on_failure("a wipe that has begun is not undone"):
            _erase_site(fleet, request.site, devices)
        kept = [*_describe_kept(request.site, devices, revoked_earlier, archive)]
        kept += site_removal.describe_references(fleet, request.site)
    lines = (f"site {request.site}: removed. Tutti cannot erase:", *(f"  {e}" for e in kept))
    result = {"site": request.site, "saved": archive and archive.receipt, "not_erased": kept}
    opts.print_result(result, "\n".join(lines))


def _find_devices(fleet: Fleet, request: RemovalRequest) -> SiteDevices:
    """Raise if the site is unknown, or a device must be wiped and cannot be."""
    site = request.site
    signed = {name: e.id for name, e in fleet.snapshot.devices().items() if e.site == site}
    ledger = fleet.snapshot.documents("record/")
    # A site whose removal was interrupted may have nothing left but a revoked token.
    if not ledger.head(f"record/{site}") and all(e.site != site for e in ledger.vouchers.values()):
        sites.require_site(fleet.snapshot, site)
    site_changes.require_valid(site_changes.plan_removal(fleet, site))
    rows = [each for each in fleet.snapshot.nodes() if each.state != "revoked"]
    known = site_removal.all_devices(fleet, site)
    ids = {e.name: e.id for e in rows if known.get(e.name) == e.id} | signed
    if unknown := {*request.unwiped} - known.keys():
        raise CommandExit(ExitCode.USAGE, f"{min(unknown)} is not a device of site {site}")
    working = [e for e in rows if e.name in signed and e.is_online and not e.sickness]
    unwiped = ids.keys() - {each.name for each in working}
    if blocked := sorted(unwiped.difference(request.unwiped)):
        problem = f"cannot remove site {site}: {join_truncated(blocked)} is offline or sick"
        option = " ".join(f"--revoke-unwiped {each}" for each in blocked)
        advice = f"bring it back, or leave its data on its disk with {option}"
        raise ConfigError(f"{problem}, so it cannot be wiped; {advice}")
    wipes.check_can_wipe(fleet, [each.name for each in working])
    with_data = frozenset(e.name for e in working if all(p.kind != "wiped" for p in e.problems))
    running = site_removal.running_replicas(fleet.snapshot.replicas(), with_data)
    if numbered := [each for each in running if "." in each.slot]:
        problem = (
            f"cannot remove site {site}: {join_truncated(e.slot for e in numbered)} runs there"
        )
        stop = f"edgectl stop {numbered[0].deployment}/{numbered[0].workload}"
        advice = f"move it to another site, or run `{stop}` if only this site needs it"
        raise ConfigError(f"{problem} but belongs to no site, as it has no `every`; {advice}")
    return SiteDevices(ids=ids, unwiped=frozenset(unwiped), with_data=with_data)


def _decrypt_secrets(fleet: Fleet, site: str, devices: SiteDevices) -> list[PlainSecret]:
    """Return the site's own secrets, and the passwords of its backups even if they are shared."""
    names = site_removal.own_values(fleet, site)
    ledger = fleet.ledger
    holders = (recipient for name in names for recipient in ledger.secrets.get(name, ()))
    is_unused = all(each.startswith(OPERATOR_PREFIX) for each in holders)
    if is_unused and not site_removal.all_devices(fleet, site):
        return []
    revisions = site_data.running_revisions(fleet, devices.ids).values()
    passwords = {name for e in revisions for name in password_secrets(e.name, e.workloads)}
    names |= passwords.intersection(ledger.secrets).difference(map(secret_values.secret_of, names))
    distributor = prepare_secret_encryption(fleet, prefix="")
    return [
        distributor.decrypt_value(name, ledger.owner(f"deployment/{deployment_of(name)}") or "")
        for name in sorted(names)
    ]


def _open_archive(fleet: Fleet, request: RemovalRequest) -> SiteArchive | None:
    ids = frozenset(site_removal.all_devices(fleet, request.site).values())
    fresh = Receipt(site=request.site, devices=ids, has_export=request.is_export)
    return SiteArchive(fleet, request.folder, fresh) if request.folder else None


def _find_data(
    fleet: Fleet, request: RemovalRequest, devices: SiteDevices, archive: SiteArchive | None
) -> SiteData:
    """Return the site's data; raise if the wipe would destroy the only copy of a volume."""
    data = site_data.find_data(fleet, devices.with_data, has_backups=not request.no_backup)
    lost = _find_lost(request, data, archive)
    if lost and not request.discards_data:
        why = f"no final backup would have all of {join_truncated(lost)}"
        problem = f"cannot remove site {request.site}: {why}"
        advice = "save that with --export, or give it up with --discard-data"
        raise ConfigError(f"{problem}; {advice}")
    return data


def _find_lost(request: RemovalRequest, data: SiteData, archive: SiteArchive | None) -> list[str]:
    if request.is_export or (archive and archive.receipt.has_export):
        return []
    saved = {name for each in data.backups for name in each.covered}
    saved |= archive.backed_up_volumes() if archive else set()
    return [each.name for each in data.without(saved)]


def _confirm(
    request: RemovalRequest, devices: SiteDevices, data: SiteData, archive: SiteArchive | None
) -> None:
    backups = archive.pending_backups(data) if archive else []
    exports = [each.name for each in archive.pending_exports(data)] if archive else []
    if archive and archive.receipt.has_export:
        exports.append("the readings")
    steps = {
        "back up": [each.replica.title for each in backups],
        "export": exports,
        "delete without a complete backup or export": _find_lost(request, data, archive),
        "wipe and revoke": sorted(devices.ids.keys() - devices.unwiped),
        "revoke without saving or wiping": sorted(devices.unwiped),
        "remove": ["its join tokens, secrets, holds, links, readings and values"],
    }
    for action, names in steps.items():
        if names:
            terminal.print_message(f"  {action}: {', '.join(names)}")
    refusal = f"cannot remove site {request.site} without confirmation: add --yes"
    question = f"Permanently remove site {request.site}?"
    terminal.require_confirmation(question, refusal, is_yes=request.yes)


@contextmanager
def _on_failure(state: str) -> Iterator[None]:
    """Print how far the removal has come, also after Ctrl-C."""
    try:
        yield
    except BaseException as error:
        terminal.print_message(f"{state}; to go on, run the command again")
        if isinstance(error, OSError):
            raise StoreError(f"cannot remove the site: {error}") from error
        raise


def _save_site(
    fleet: Fleet,
    request: RemovalRequest,
    devices: SiteDevices,
    data: SiteData,
    archive: SiteArchive | None,
) -> None:
    """Stop the site and save what an earlier run has not; raise unless it may be wiped."""
    site = request.site
    if archive:
        archive.back_up([each for each in data.backups if each.is_before_stop])
    if devices.with_data:
        site_removal.stop_site(fleet, site, devices.with_data, request.timeout)
        terminal.print_message(f"site {site}: stopped")
    data = _find_data(fleet, request, devices, archive)  # a replica may have started meanwhile
    if archive:
        _save_data(fleet, data, archive)
    fleet.snapshot.refresh()
    is_running = site_removal.running_replicas(fleet.snapshot.replicas(), devices.with_data)
    backups = archive.pending_backups(data) if archive else data.backups
    exports = archive.pending_exports(data) if archive else ()
    if is_running or backups or exports or _find_devices(fleet, request) != devices:
        why = "a workload has started, or its devices have changed meanwhile"
        raise CommandExit(ExitCode.OVERTAKEN, f"cannot remove site {site}: {why}")


def _save_data(fleet: Fleet, data: SiteData, archive: SiteArchive) -> None:
    receipt = archive.receipt
    backups = archive.pending_backups(data)
    archive.back_up(backups)
    exports = archive.pending_exports(data)
    for row in exports:
        archive.export_volume(row)
    series = site_removal.list_series(fleet, receipt.site) if receipt.has_export else []
    if series and (backups or exports or not receipt.has_readings):
        terminal.print_message(f"exporting the readings of {len(series)} series")
        archive.export_readings(series)


def _erase_site(fleet: Fleet, site: str, devices: SiteDevices) -> None:
    wipes.wipe_devices(fleet, sorted(devices.ids.keys() - devices.unwiped))
    fleet.snapshot.refresh()
    fleet.snapshot.secrets()
    tokens = site_removal.revoke_site(fleet, site, devices.ids.values())
    if revoked := join_truncated([*sorted(devices.ids), *(f"join token {e}" for e in tokens)]):
        terminal.print_message(f"revoked {revoked}")
    if devices.unwiped:
        print_rotation_advice(fleet, {devices.ids[each] for each in devices.unwiped})
    for line in site_removal.forget_site(fleet, site):
        terminal.print_message(line)
    site_changes.submit(fleet, site_changes.plan_removal(fleet, site))


def _describe_kept(
    site: str, devices: SiteDevices, revoked_earlier: Mapping[str, str], archive: SiteArchive | None
) -> Iterator[str]:
    for name in sorted(devices.unwiped):
        yield f"all data and secrets on {name}, which was not wiped"
    for device, name in sorted(revoked_earlier.items()):
        subject = f"all data, secrets and any disk key on {name} ({device})"
        yield f"{subject}, unless it was wiped before its earlier revocation"
    if archive:
        for slot, saved in archive.receipt.backups.items():
            yield f"the backups of {slot} in {saved.repository}; the last is {saved.backup}"
        yield f"the unencrypted secrets and data in {archive.folder}"
    if devices.ids or revoked_earlier or archive:
        yield "host folders, journals and the traces of deleted files: erase the devices' disks"
    yield "its entries in the audit log, the events and the hub's backups"
    yield f"[site.{site}] in fleet.toml, its row in a spreadsheet, and its alert receivers"
