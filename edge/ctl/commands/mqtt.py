"""`edgectl mqtt`: issue, list and revoke read-only certificates for dashboards."""

from pathlib import Path

import click

from edge.ctl.fleet import viewing
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import Chosen, shared
from edge.ctl.output import tables, terminal


@click.group()
def mqtt() -> None:
    """Manage read-only MQTT certificates."""


@mqtt.command()
@click.argument("name")
@click.option(
    "--folder",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path(),
    help="Folder for the three files.",
)
@shared
def certificate(opts: Chosen, name: str, folder: Path) -> None:
    """Issue a certificate for a read-only MQTT client.

    Writes NAME.crt, NAME.key and ca.crt. Run this again before the certificate expires;
    the files are replaced.
    """
    viewing.check(name)
    with open_fleet(opts.context) as fleet:
        fleet.sync_trust()
        issued = viewing.let_in(fleet, name, folder)
    terminal.tell(f"{issued.certificate} expires {tables.moment(issued.ends_at)}")
    terminal.tell(f"connect to {issued.broker} with {name}.crt, {name}.key, ca.crt")


@mqtt.command("list")
@shared
def list_certificates(opts: Chosen) -> None:
    """List the certificates that have not expired."""
    with open_fleet(opts.context) as fleet:
        certificates = fleet.hub.certificates()
    if opts.is_json:
        terminal.show(opts.data(certificates))
        return
    rows = (
        (
            each.name,
            "revoked" if each.is_revoked else "valid",
            ", ".join(each.operators) or "unknown",
            tables.moment(each.ends_at),
        )
        for each in certificates
    )
    terminal.show(tables.table(("NAME", "STATE", "OPERATOR", "EXPIRES"), rows))


@mqtt.command()
@click.argument("name")
@shared
def revoke(opts: Chosen, name: str) -> None:
    """Revoke NAME's certificates and disconnect its client.

    An external broker must also load the hub's new revocation list.
    """
    viewing.check(name)
    with open_fleet(opts.context) as fleet:
        fleet.hub.revoke_certificates(name)
    terminal.tell(f"revoked the MQTT certificates of {name}")
    terminal.tell(viewing.EXTERNAL_BROKER)
