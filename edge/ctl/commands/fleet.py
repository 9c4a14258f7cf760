"""`edgectl fleet` and `edgectl trust`: create a fleet and show its trusted keys."""

import time

import click

from edge.ctl.fleet import creation, trust_chain
from edge.ctl.fleet.creation import NewFleetSettings
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.home import keys
from edge.ctl.options import LIFETIME_PARAM, NAME_PARAM, GlobalOptions, global_options
from edge.ctl.output import tables, terminal
from edge.documents import Scope
from edge.errors import EdgeError


@click.group()
def fleet() -> None:
    """Create a fleet or show its details."""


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
    backup = f"keep a copy of {folder / 'root.key'} off this machine"
    terminal.print_message(f"created fleet {name}; {backup}")
    if hub and fingerprint:
        with keys.reuse_passphrase(passphrase):
            _connect_hub(context, hub, fingerprint, site, uses)
        return
    terminal.print_message("next: edgectl hub adopt https://HUB:8443 --fingerprint …")
    summary = {"fleet": name, "context": context, "root": created.anchor, "folder": str(folder)}
    opts.print_result(summary, created.anchor)


def _connect_hub(context: str, hub: str, fingerprint: str, site: str | None, uses: int) -> None:
    """Add the hub to the new fleet, and print a join command if a site is given."""
    from edge.ctl.commands.hub import adopt
    from edge.ctl.commands.token import create

    at = ("--context", context)
    next_command = "hub adopt"
    try:
        adopt.main([hub, "--fingerprint", fingerprint, *at], standalone_mode=False)
        next_command = "token create"
        if site:
            arguments = ("--site", site, "--uses", str(uses), "--print-join-command")
            create.main([*arguments, *at], standalone_mode=False)
    except EdgeError:
        terminal.print_message(f"the fleet was created; continue with `edgectl {next_command}`")
        raise


@fleet.command()
@global_options
def show(opts: GlobalOptions) -> None:
    """Show the fingerprint of the fleet's root key, and the fleet's hub."""
    with open_fleet(opts.context) as fleet:
        trust = fleet.trusted_keys
        row = {
            "fleet": fleet.context.fleet,
            "context": fleet.name,
            "root": fleet.context.anchor,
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
        terminal.print_data(f"root      {key}")
    for operator in document.operators:
        until = tables.format_time(operator.expires_at)
        terminal.print_data(f"operator  {operator.key}  {operator.name}, until {until}")
        if operator.scope != Scope():
            terminal.print_data(f"          {tables.format_permission_scope(operator.scope)}")
    for hub in document.hubs:
        terminal.print_data(f"hub       {hub.key}  {hub.url}, broker {hub.broker}")
