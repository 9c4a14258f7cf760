"""`edgectl node unlock`: unlocks encrypted devices, or a device's disk on this machine."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from edge.encryption.labels import is_encrypted
from edge.errors import EdgeError
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import COMPLETE_NODES, NAME_PARAM, GlobalOptions, global_options
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for, not_found
from edge.tools.ctl.remote.progress import CONNECTION_ERRORS
from edge.util.text_utils import join_truncated
lazy from edge.encryption.protocol import Openers
lazy from edge.tools.ctl.actions import mounted_disks, unlocks
lazy from edge.tools.ctl.actions.unlocks import PreparedUnlock
lazy from edge.tools.ctl.home import keys as key_files


@click.command("unlock")
@click.argument("names", nargs=-1, metavar="[NAME...]", shell_complete=COMPLETE_NODES)
@click.option("--site", type=NAME_PARAM, help="Unlock the encrypted devices of this site.")
@click.option(
    "--mounted",
    type=click.Path(path_type=Path, file_okay=False),
    help="Unlock a device's disk that is mounted at this path. Needs Linux and root.",
)
@click.option(
    "--key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Use this operator key, root key or recovery file instead of your own key.",
)
@click.option("--address", help="Do not ask about devices that connect from this address.")
@click.option("--yes", is_flag=True, help="Do not ask about devices at their last address.")
@global_options
def unlock(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    names: tuple[str, ...],
    *,
    site: str | None,
    mounted: Path | None,
    key: Path | None,
    address: str | None,
    yes: bool,
) -> None:
    """Unlock encrypted devices that neither a neighbour nor the hub unlocks.

    The prompt shows each device's last and present public address. Whoever has an unlocked device
    can read it, so first make sure that it is still at its site. If it was stolen, revoke it.

    --mounted needs no hub, and also opens the disk of a revoked device.
    """
    if sum(map(bool, (names, site, mounted))) != 1:
        raise click.UsageError("give either the devices' names, --site or --mounted")
    if mounted:
        _unlock_disk(opts, mounted, key)
        return
    with open_fleet(opts.context) as fleet:
        unlocks.require_permission(fleet)
        keys = key_files.unlock_openers(key) if key else unlocks.operator_keys(fleet)
        failures: list[EdgeError] = []
        names = _encrypted_devices(fleet, site) if site else names
        prepared = list(_prepare(fleet, names, keys, failures))
        confirmed = list(_confirm(prepared, address, failures, is_yes=yes))
        if submitted := list(_submit(fleet, confirmed, failures)):
            unlocks.wait_for_restarts(fleet, submitted)
    for failure in failures[:-1]:
        terminal.print_message(f"edgectl: {failure}")
    if failures:
        raise failures[-1]


def _unlock_disk(opts: GlobalOptions, mount: Path, key: Path | None) -> None:
    disk = mounted_disks.find_disk(mount)
    if key:
        unlocked = mounted_disks.unlock_disk(disk, key_files.unlock_openers(key))
    else:
        with open_fleet(opts.context) as fleet:
            unlocked = mounted_disks.unlock_disk(disk, unlocks.operator_keys(fleet))
    for store in (each for each in disk.stores if each in unlocked):
        terminal.print_message(f"unlocked {store}; unmount the disk to lock it again")
    mounted_disks.require_unlocked(disk, unlocked)


def _encrypted_devices(fleet: Fleet, site: str) -> tuple[str, ...]:
    devices = fleet.snapshot.devices().values()
    names = tuple(each.name for each in devices if each.site == site and is_encrypted(each.labels))
    if not names:
        raise not_found(f"cannot find an encrypted device at {site}; see `edgectl get inventory`")
    return names


def _prepare(
    fleet: Fleet, names: Sequence[str], keys: Openers, failures: list[EdgeError]
) -> Iterator[PreparedUnlock]:
    """Yield the requests of the locked devices. One that fails does not hold up the others."""
    for name in dict.fromkeys(names):
        try:
            prepared = unlocks.prepare_unlock(fleet, name, keys)
        except EdgeError as error:
            failures.append(error)
            continue
        if prepared:
            yield prepared
        else:
            terminal.print_message(f"{name} is not locked")


def _confirm(
    prepared: Sequence[PreparedUnlock],
    expected: str | None,
    failures: list[EdgeError],
    *,
    is_yes: bool,
) -> Iterator[PreparedUnlock]:
    """Ask once for each address, so that a stolen device is not unlocked along with its site."""
    groups: dict[str, list[PreparedUnlock]] = {}
    for request in prepared:
        groups.setdefault(request.address or request.name, []).append(request)
    for group in groups.values():
        for request in group:
            terminal.print_message(request.describe())
        has_moved = any(each.has_moved for each in group)
        names = join_truncated(each.name for each in group)
        if (expected and expected == group[0].address) or (is_yes and not has_moved):
            yield from group
            continue
        if has_moved:
            terminal.print_message(f"warning: {unlocks.THEFT_WARNING}")
        if terminal.is_interactive() and terminal.confirm(f"Unlock {names}?"):
            yield from group
            continue
        option = "--address with the site's present address" if has_moved else "--yes"
        problem = f"did not unlock {names}: confirm it in a terminal, or add {option}"
        if expected:
            problem = f"did not unlock {names}: {expected} is not the present address; see above"
        failures.append(CommandExit(ExitCode.FAILURE, problem))


def _submit(
    fleet: Fleet, confirmed: Sequence[PreparedUnlock], failures: list[EdgeError]
) -> Iterator[str]:
    """Send each confirmed unlock, and yield the devices that may now restart unlocked."""
    for request in confirmed:
        try:
            unlocks.submit_unlock(fleet, request)
        except EdgeError as error:
            if exit_code_for(error) not in CONNECTION_ERRORS:  # or a neighbour was faster
                failures.append(error)
                continue
        yield request.name
