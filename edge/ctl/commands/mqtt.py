"""`edgectl mqtt`: issue, list and revoke read-only certificates for dashboards."""

from pathlib import Path

import click

from edge.ctl.fleet import viewing
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import Chosen, shared
from edge.ctl.output import tables, terminal


@click.group()
def mqtt() -> None:
    """Let a dashboard read telemetry."""


@mqtt.command()
@click.argument("name")
@click.option(
    "--folder",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path(),
    help="Where the three files go.",
)
@shared
def certificate(chosen: Chosen, name: str, folder: Path) -> None:
    """Write NAME.crt, NAME.key and ca.crt for an MQTT client that may only read.

    Run it again before the certificate ends; the files are replaced.
    """
    viewing.check(name)
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        made = viewing.let_in(opened, name, folder)
    terminal.tell(f"{made.certificate} holds until {tables.moment(made.ends_at)}")
    terminal.tell(f"connect to {made.broker} with {name}.crt, {name}.key, ca.crt")


@mqtt.command("list")
@shared
def list_certificates(chosen: Chosen) -> None:
    """List the certificates that have not expired."""
    with open_fleet(chosen.context) as opened:
        certificates = opened.hub.certificates()
    if chosen.is_json:
        terminal.show(chosen.data(certificates))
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
def revoke(chosen: Chosen, name: str) -> None:
    """Revoke every certificate issued for NAME, and disconnect its client.

    An external broker must also load the hub's new revocation list.
    """
    viewing.check(name)
    with open_fleet(chosen.context) as opened:
        opened.hub.revoke_certificates(name)
    terminal.tell(f"revoked the MQTT certificates of {name}")
    terminal.tell(viewing.EXTERNAL_BROKER)
