"""`edgectl integrations`: gives Prometheus and Home Assistant read-only access."""

import hashlib
import secrets
from pathlib import Path
from urllib.parse import urlsplit

import click
from msgspec import structs

from edge import files
from edge.ctl.fleet import viewing
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.integrations import prometheus
from edge.ctl.options import NAME, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import not_found
from edge.documents import Integration

TOKEN_BYTES = 32
PROMETHEUS, HOME_ASSISTANT = "prometheus", "home-assistant"
BESIDE = Path(prometheus.__file__).parent
"""The folder with the files that are copied unchanged."""


@click.group("integrations")
def integrations() -> None:
    """Connect Prometheus or Home Assistant."""


@integrations.command()
@click.argument("kind", type=click.Choice((PROMETHEUS, HOME_ASSISTANT)))
@click.option("--name", type=NAME, help="Name of the integration (default: its kind).")
@click.option(
    "--folder",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path(),
    help="Folder for the generated files.",
)
@shared
def enable(opts: Chosen, kind: str, name: str | None, folder: Path) -> None:
    """Give a program read-only access and write its config files.

    Run this again for a new token or certificate.
    """
    integration_name = name or kind
    with open_fleet(opts.context) as fleet:
        fleet.sync_trust()
        fleet.fetch(f"integration/{integration_name}")
        if kind == PROMETHEUS:
            token = secrets.token_urlsafe(TOKEN_BYTES)
            fleet.submit(_document(fleet, integration_name, kind, token))
            _write_for_prometheus(fleet, folder, token)
        else:
            fleet.submit(_document(fleet, integration_name, kind))
            _print_home_assistant_steps(viewing.let_in(fleet, integration_name, folder))


@integrations.command()
@click.argument("name")
@shared
def disable(opts: Chosen, name: str) -> None:
    """Disable integration NAME and invalidate its token."""
    with open_fleet(opts.context) as fleet:
        fleet.sync_trust()
        fleet.fetch("integration/")
        kind = _kind(fleet, name)
        if kind is None:
            problem = f"cannot disable {name!r}: there is no such integration"
            raise not_found(f"{problem}; see `edgectl integrations list`")
        fleet.submit(_document(fleet, name, kind, is_on=False))
    terminal.tell(f"disabled {name}")
    if kind == HOME_ASSISTANT:
        # Revoked at once, it would miss the messages that remove its devices.
        advice = f"revoke it with `edgectl mqtt revoke {name}`"
        terminal.tell(f"its MQTT certificate is not revoked by this; {advice}")


@integrations.command("list")
@shared
def listed(opts: Chosen) -> None:
    """List integrations."""
    with open_fleet(opts.context) as fleet:
        fleet.sync_trust()
        fleet.fetch("integration/")
        fleet.warn()
        revoked = fleet.hub.revoked_integrations()
        entries = [
            structs.replace(each, is_on=False) if name in revoked else each
            for name, each in sorted(fleet.ledger.integrations.items())
        ]
    for name in revoked:
        advice = "`edgectl integrations enable` creates a new one"
        terminal.tell(f"the token of {name} was revoked by the hub; {advice}")
    if opts.is_json:
        fields = ("name", "kind", "is_on", "issued_at")
        terminal.show(opts.data([tables.picked(each, fields) for each in entries]))
        return
    rows = [
        (
            each.name,
            each.kind,
            "on" if each.is_on else "off",
            tables.moment(each.issued_at),
        )
        for each in entries
    ]
    terminal.show(tables.table(("NAME", "KIND", "STATE", "SINCE"), rows))


def _kind(fleet: Fleet, name: str) -> str | None:
    """Return the kind of an integration, None if there never was one of this name.

    The hub's document may be one that this machine refuses: older than the version it
    saw before a restore, or signed by a removed operator. It can still be disabled.
    """
    stream = f"integration/{name}"
    known = fleet.ledger.integrations.get(name) or viewing.hub_copy(fleet, stream)
    if isinstance(known, Integration):
        return known.kind
    if fleet.ledger.head(stream) is None:
        return None
    return HOME_ASSISTANT if name == HOME_ASSISTANT else PROMETHEUS


def _document(
    fleet: Fleet, name: str, kind: str, token: str = "", *, is_on: bool = True
) -> Integration:
    digest = hashlib.sha256(token.encode()).hexdigest()
    return Integration(
        fleet=fleet.context.fleet,
        name=name,
        kind="prometheus" if kind == PROMETHEUS else "home-assistant",
        version=fleet.memory.next_version(f"integration/{name}"),
        issued_at=fleet.now(),
        is_on=is_on,
        token=f"sha256:{digest}" if token else "",
    )


def _write_for_prometheus(fleet: Fleet, folder: Path, token: str) -> None:
    viewing.write_authority(fleet, folder)
    config = prometheus.config(fleet.trust.hubs[0].url, viewing.CA)
    files.write(folder / prometheus.TOKEN, token.encode())
    files.write(folder / prometheus.CONFIG, config.encode(), mode=viewing.READABLE)
    for name in (prometheus.RULES, prometheus.DASHBOARD):
        content = (BESIDE / name).read_bytes()
        files.write(folder / name, content, mode=viewing.READABLE)
    terminal.tell(f"wrote {folder / prometheus.CONFIG} and the files that it refers to")
    terminal.tell(f"import {folder / prometheus.DASHBOARD} into Grafana")
    terminal.tell(f"keep {folder / prometheus.TOKEN} secret: it grants read access")


def _print_home_assistant_steps(issued: viewing.Viewer) -> None:
    broker = urlsplit(issued.broker)
    key = issued.certificate.with_suffix(".key")
    terminal.tell("in Home Assistant, turn on Advanced mode in your profile")
    terminal.tell("then add the MQTT integration with these advanced options:")
    terminal.tell(f"  broker {broker.hostname}, port {broker.port or 8883}")
    authority = issued.certificate.with_name(viewing.CA)
    terminal.tell(f"  client certificate {issued.certificate}, private key {key}")
    terminal.tell(f"  broker certificate: custom, {authority}")
    expiry = tables.moment(issued.ends_at)
    terminal.tell(f"devices then appear there; the certificate expires {expiry}")
