"""`edgectl volumes browse`: lists a volume's backups and restore points, and the files in one."""

import click

from edge.tools.ctl.commands.shared.version_option import version_option
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import GlobalOptions, global_options
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import not_found
from edge.tools.ctl.remote import volumes
from edge.tools.ctl.volumes import version_choice, versions
from edge.tools.ctl.volumes.version_choice import VersionId, When
from edge.util.units import format_size
lazy from edge.tools.ctl.remote import version_files


@click.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE|~SITE][:/PATH]")
@version_option
@global_options
def browse(opts: GlobalOptions, name: str, version: VersionId | When | None) -> None:
    """List a volume's backups and restore points, or the files in one.

    Without --from, this lists the backups and restore points. With --from, it lists the folder PATH
    of one of them. To get a file, pass the same --from to `edgectl cp`.
    """
    name, has_path, path = name.partition(":")
    if has_path and version is None:
        raise click.UsageError("a path needs --from, such as --from latest")
    with open_fleet(opts.context) as fleet:
        if version is None:
            _list_versions(opts, fleet, name)
            return
        chosen = version_files.find_version(fleet, name, version)
        terminal.print_message(f"reading {chosen.title}")
        files = version_files.list_files(fleet, chosen.row, version_files.normalise_path(path))
    lines = (
        (
            f"{each.name}/" if each.kind == "folder" else each.name,
            format_size(each.size) if each.kind == "file" else each.kind,
            chosen.format_time(each.modified_at),
        )
        for each in files
    )
    opts.print_table(files, ("NAME", "SIZE", f"MODIFIED ({chosen.zone})"), lines)


def _list_versions(opts: GlobalOptions, fleet: Fleet, name: str) -> None:
    volume, listing = volumes.list_named_volume(fleet, name)
    rows = versions.versions_of(listing, volume)
    volumes.require_found(listing, volume, rows)
    for node, why in listing.unheard.items():
        terminal.print_message(f"the versions on {node} are not listed: {why}")
    earlier = version_files.list_versions(fleet, listing, version_choice.earlier_versions(rows))
    if not earlier:
        raise not_found(f"{volume.title} has no backup or restore point; see `edgectl volumes`")
    data = [
        {"kind": each.kind, **tables.pick_fields(each.row, ("id", "node", "time", "reason"))}
        for each in earlier
    ]
    lines = ((e.row.id, e.kind, e.local_time, e.row.node, e.row.reason) for e in earlier)
    opts.print_table(data, ("ID", "KIND", "TIME", "NODE", ""), lines)
