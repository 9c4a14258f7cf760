"""`edgectl fleet` and `edgectl trust`: create or recover a fleet, and show its trusted keys."""

import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click

from edge.documents import Scope
from edge.errors import EdgeError
from edge.tools.ctl.commands.shared.encryption_options import (
    EncryptionLabels,
    encryption_options,
    format_options,
)
from edge.tools.ctl.fleet import creation, trust_chain
from edge.tools.ctl.fleet.creation import NewFleetSettings
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.home import keys, recovery_file
from edge.tools.ctl.home.protected_variables import PASSPHRASE_VARIABLE
from edge.tools.ctl.options import (
    LIFETIME_PARAM,
    NAME_PARAM,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.trust import recovery
lazy from edge.tools.ctl.commands.hub import adopt
lazy from edge.tools.ctl.commands.token import create
lazy from edge.tools.ctl.keys import fleet_recovery, recovery_setup


@click.group()
def fleet() -> None:
    """Create or recover a fleet, or show its details."""


@fleet.command()
@click.argument("name")
@click.option("--no-passphrase", is_flag=True, help="Store the keys unencrypted.")
@click.option("--operator", default="operator", help="Name of the first operator.")
@click.option(
    "--expires",
    type=LIFETIME_PARAM,
    default=trust_chain.OPERATOR_KEY_LIFETIME,
    help="Lifetime of the operator's key (default: 365d).",
)
@click.option("--hub", help="Also add the hub at this URL to the fleet.")
@click.option("--fingerprint", help="The hub's fingerprint, printed by `edge-hub init`.")
@click.option("--site", type=NAME_PARAM, help="Also print a join command for devices at this site.")
@click.option(
    "--uses", type=click.IntRange(1), default=1, help="How many devices may join (default: 1)."
)
@encryption_options
@global_options
def init(  # noqa: PLR0913 - a fleet, its hub and its first devices in one go
    opts: GlobalOptions,
    name: str,
    operator: str,
    expires: float,
    *,
    no_passphrase: bool,
    hub: str | None,
    fingerprint: str | None,
    site: str | None,
    uses: int,
    encryption: EncryptionLabels,
) -> None:
    """Create fleet NAME, with a root key and an operator key.

    The root key decides who may operate the fleet, and the operator key signs deployments. With
    --hub, --fingerprint and --site, this also adds the hub and prints a command with which the
    first devices can join.
    """
    if bool(hub) != bool(fingerprint) or (site and not hub):
        raise click.UsageError(
            "--hub and --fingerprint must be used together, and --site needs both"
        )
    if encryption and not site:
        raise click.UsageError("--encrypt needs --site, because it applies only to that join token")
    if hub and opts.is_json:
        raise click.UsageError("-o json cannot be combined with --hub")
    context = opts.context or name
    creation.check_context_name_available(context)
    passphrase = None if no_passphrase else keys.new_passphrase("the root and operator keys")
    now = time.time()
    settings = NewFleetSettings(
        fleet=name,
        context=context,
        operator=operator,
        expires_at=now + expires,
        passphrase=passphrase,
    )
    created = creation.create_fleet(settings, now)
    with open_fleet(context) as fleet:
        folder = fleet.folder
    if no_passphrase:
        terminal.print_message(f"warning: the keys in {folder} have no passphrase")
    terminal.print_message(f"created fleet {name}, with its keys in {folder}")
    # A script can inherit a terminal, so only someone who has just typed a passphrase is asked.
    has_typed = not (no_passphrase or opts.is_json or os.environ.get(PASSPHRASE_VARIABLE))
    with keys.reuse_passphrase(passphrase):
        if hub and fingerprint:
            token_options = ("--uses", str(uses), *format_options(encryption))
            _connect_hub(context, hub, fingerprint, site, token_options)
        if not (has_typed and _offer_recovery_file(context)):
            command = "edgectl fleet recovery-file FILE"
            terminal.print_message(f"to survive the loss of this machine, run: {command}")
    if hub:
        return
    terminal.print_message("next: edgectl hub adopt https://HUB:8443 --fingerprint …")
    summary = {"fleet": name, "context": context, "root": created.anchor, "folder": str(folder)}
    opts.print_result(summary, created.anchor)


def _connect_hub(
    context: str, hub: str, fingerprint: str, site: str | None, token_options: Sequence[str]
) -> None:
    """Add the hub to the new fleet, and print a join command if a site is given."""
    at = ("--context", context)
    next_command = "hub adopt"
    try:
        adopt.main([hub, "--fingerprint", fingerprint, *at], standalone_mode=False)
        next_command = "token create"
        if site:
            arguments = ("--site", site, *token_options, "--print-join-command")
            create.main([*arguments, *at], standalone_mode=False)
    except EdgeError:
        terminal.print_message(f"the fleet was created; continue with `edgectl {next_command}`")
        raise


def _offer_recovery_file(context: str) -> bool:
    """Offer to create a recovery file; return whether one was created. A failure only warns."""
    if not (terminal.is_interactive() and sys.stdout.isatty() and sys.stderr.isatty()):
        return False
    terminal.print_message("A recovery file regains the fleet if this machine is lost.")
    if not terminal.is_confirmed("Create a recovery file now?"):
        return False
    path = click.prompt("Path of the recovery file", default=f"{context}.recovery", err=True)
    try:
        arguments = ["--context", context, "--", str(Path(path).expanduser())]
        create_recovery_file.main(arguments, standalone_mode=False)
    except EdgeError as error:
        terminal.print_message(f"warning: {error}")
        return False
    return True


@fleet.command("recovery-file")
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--root-key", type=click.Path(path_type=Path), help="Root key file.")
@click.option(
    "--force", is_flag=True, help="Revoke the previous file even if only it can decrypt a secret."
)
@yes_option
@global_options
def create_recovery_file(
    opts: GlobalOptions, file: Path, root_key: Path | None, *, force: bool, yes: bool
) -> None:
    """Create FILE, which regains the fleet and its secrets if your keys are lost.

    Keep it offline: with its passphrase, it controls the fleet and decrypts every secret, including
    later ones. A new FILE replaces the previous recovery file. An existing FILE keeps its keys, and
    is checked and brought up to date.
    """
    with open_fleet(opts.context) as fleet:
        key = recovery_setup.set_up(fleet, file, root_key, is_yes=yes, is_forced=force).root.public
    terminal.print_message(f"next: store {file} offline, away from this machine and the hub")
    if fleet.trusted_keys.hubs:
        terminal.print_message("then back up the hub: the file decrypts no earlier backup")
    else:
        command = f"edgectl fleet recovery-file {file}"
        terminal.print_message(f"note: after `hub adopt`, record the hub in it with `{command}`")
    if opts.is_json:
        opts.print_json({"file": str(file), "key": key})


@fleet.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--hub", metavar="URL", help="The hub's address, if it has changed.")
@click.option("--operator", type=NAME_PARAM, help="Name of the new operator (default: recovered).")
@click.option(
    "--without",
    multiple=True,
    metavar="NAME|KEY",
    help="Stop trusting this operator or root key; repeatable.",
)
@click.option("--no-passphrase", is_flag=True, help="Store the new keys unencrypted.")
@click.option("--force", is_flag=True, help="Recover even if no device has reported to the hub.")
@yes_option
@global_options
def recover(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    file: Path,
    *,
    hub: str | None,
    operator: str | None,
    without: tuple[str, ...],
    no_passphrase: bool,
    force: bool,
    yes: bool,
) -> None:
    """Regain a fleet on this machine with its recovery FILE.

    This creates the context, the root key and the operator key, unless they exist, and gives the
    operator every secret and registry login. The lost keys stay trusted until you remove them.
    FILE stays valid, and is not copied. After an interruption, run the command again.
    """
    unlocked = recovery_file.unlock(file)
    options = fleet_recovery.RecoveryOptions(
        context=opts.context or fleet_recovery.default_context(unlocked),
        hub=hub,
        operator=operator,
        without=without,
        has_passphrase=not no_passphrase,
        is_yes=yes,
        is_forced=force,
    )
    fleet_recovery.recover(unlocked, options)
    if opts.is_json:
        with open_fleet(options.context) as fleet:
            row = {"fleet": fleet.context.fleet, "context": fleet.name}
            opts.print_json({**row, "operator": fleet.local_operator.name})


@fleet.command()
@global_options
def show(opts: GlobalOptions) -> None:
    """Show the fingerprint of the fleet's root key, and the fleet's hub."""
    with open_fleet(opts.context) as fleet:
        trust = fleet.trusted_keys
        row = {
            "fleet": fleet.context.fleet,
            "context": fleet.name,
            "root": fleet.root_fingerprint,
            "hub": next((hub.url for hub in trust.hubs), ""),
            "broker": next((hub.broker for hub in trust.hubs), ""),
            "trust": trust.version,
            "folder": str(fleet.folder),
        }
    lines = (f"{key:10} {value or tables.EMPTY_CELL}" for key, value in row.items())
    opts.print_result(row, "\n".join(lines))


@click.group()
def trust() -> None:
    """Show the keys that the fleet trusts."""


@trust.command("show")
@global_options
def show_trust(opts: GlobalOptions) -> None:
    """Show the fleet's signed list of operator and hub keys, as last seen on this machine."""
    with open_fleet(opts.context) as fleet:
        document = fleet.trusted_keys
    row = {
        "fleet": document.fleet,
        "version": document.version,
        "issued_at": document.issued_at,
        "generation": document.generation,
        "root": document.root.keys,
        "root_threshold": document.root.threshold,
        "operators": [
            {
                "name": operator.name,
                "key": operator.key,
                "expires_at": operator.expires_at,
                "scope": tables.format_permission_scope(operator.scope),
            }
            for operator in document.operators
        ],
        "hubs": [tables.pick_fields(hub, ("key", "url", "broker")) for hub in document.hubs],
    }
    if opts.is_json:
        opts.print_json(row)
        return
    issued = tables.format_time(document.issued_at)
    terminal.print_data(f"fleet {document.fleet}, version {document.version}, {issued}")
    for key in document.root.keys:
        suffix = "  recovery file" if key in recovery.spare_root_keys(document) else ""
        terminal.print_data(f"root      {key}{suffix}")
    for entry in recovery.entries(document):
        terminal.print_data(f"recovery  {entry.key}  {entry.name}")
    for operator in recovery.signing_operators(document):
        until = tables.format_time(operator.expires_at)
        terminal.print_data(f"operator  {operator.key}  {operator.name}, until {until}")
        if operator.scope != Scope():
            terminal.print_data(f"          {tables.format_permission_scope(operator.scope)}")
    for hub in document.hubs:
        terminal.print_data(f"hub       {hub.key}  {hub.url}, broker {hub.broker}")
