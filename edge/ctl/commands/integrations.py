"""`edgectl integrations`: let Prometheus and Home Assistant read the fleet."""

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
"""Where the files are that are given out as they stand."""


@click.group("integrations")
def integrations() -> None:
    """Let Prometheus and Home Assistant read the fleet."""


@integrations.command()
@click.argument("kind", type=click.Choice((PROMETHEUS, HOME_ASSISTANT)))
@click.option("--name", type=NAME, help="What it is called here; KIND by default.")
@click.option(
    "--folder",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path(),
    help="Where the files go that it needs.",
)
@shared
def enable(chosen: Chosen, kind: str, name: str | None, folder: Path) -> None:
    """Let a program read the fleet, and write the files that it needs.

    It can change nothing. Run it again for a new token or certificate.
    """
    named = name or kind
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch(f"integration/{named}")
        if kind == PROMETHEUS:
            token = secrets.token_urlsafe(TOKEN_BYTES)
            opened.submit(_document(opened, named, kind, token))
            _write_for_prometheus(opened, folder, token)
        else:
            opened.submit(_document(opened, named, kind))
            _help_home_assistant(viewing.let_in(opened, named, folder))


@integrations.command()
@click.argument("name")
@shared
def disable(chosen: Chosen, name: str) -> None:
    """End what a program may read: its token is good for nothing from now on."""
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch("integration/")
        kind = _kind(opened, name)
        if kind is None:
            problem = f"cannot disable {name!r}: there is no such integration"
            raise not_found(f"{problem}; see `edgectl integrations list`")
        opened.submit(_document(opened, name, kind, is_on=False))
    terminal.tell(f"{name} is off")
    if kind == HOME_ASSISTANT:
        # Revoked at once, it would miss the messages that remove its devices.
        advice = f"end it with `edgectl mqtt revoke {name}`"
        terminal.tell(f"its MQTT certificate is not revoked by this; {advice}")


@integrations.command("list")
@shared
def listed(chosen: Chosen) -> None:
    """List the programs that were let in."""
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch("integration/")
        opened.warn()
        revoked = opened.hub.revoked_integrations()
        found = [
            structs.replace(each, is_on=False) if name in revoked else each
            for name, each in sorted(opened.ledger.integrations.items())
        ]
    for name in revoked:
        advice = "`edgectl integrations enable` creates a new one"
        terminal.tell(f"the token of {name} was revoked by the hub; {advice}")
    if chosen.is_json:
        fields = ("name", "kind", "is_on", "issued_at")
        terminal.show(chosen.data([tables.picked(each, fields) for each in found]))
        return
    rows = [
        (each.name, each.kind, "on" if each.is_on else "off", _day(each.issued_at))
        for each in found
    ]
    terminal.show(tables.table(("NAME", "KIND", "STATE", "SINCE"), rows))


def _kind(opened: Fleet, name: str) -> str | None:
    """Return the kind of an integration, None if there never was one of this name.

    The hub's document may be one that this machine refuses: older than the version it
    saw before a restore, or signed by a removed operator. It can still be disabled.
    """
    stream = f"integration/{name}"
    known = opened.ledger.integrations.get(name) or viewing.hub_copy(opened, stream)
    if isinstance(known, Integration):
        return known.kind
    if opened.ledger.head(stream) is None:
        return None
    return HOME_ASSISTANT if name == HOME_ASSISTANT else PROMETHEUS


def _document(
    opened: Fleet, name: str, kind: str, token: str = "", *, is_on: bool = True
) -> Integration:
    digest = hashlib.sha256(token.encode()).hexdigest()
    return Integration(
        fleet=opened.context.fleet,
        name=name,
        kind="prometheus" if kind == PROMETHEUS else "home-assistant",
        version=opened.memory.next_version(f"integration/{name}"),
        issued_at=opened.now(),
        is_on=is_on,
        token=f"sha256:{digest}" if token else "",
    )


def _write_for_prometheus(opened: Fleet, folder: Path, token: str) -> None:
    viewing.write_authority(opened, folder)
    config = prometheus.config(opened.trust.hubs[0].url, viewing.CA)
    files.write(folder / prometheus.TOKEN, token.encode())
    files.write(folder / prometheus.CONFIG, config.encode(), mode=viewing.READABLE)
    for name in (prometheus.RULES, prometheus.DASHBOARD):
        content = (BESIDE / name).read_bytes()
        files.write(folder / name, content, mode=viewing.READABLE)
    terminal.tell(f"wrote {folder / prometheus.CONFIG}, and beside it what it names")
    terminal.tell(f"import {folder / prometheus.DASHBOARD} into Grafana")
    terminal.tell(f"keep {folder / prometheus.TOKEN} to Prometheus: it reads the fleet")


def _help_home_assistant(made: viewing.Viewer) -> None:
    place = urlsplit(made.broker)
    key = made.certificate.with_suffix(".key")
    terminal.tell("in Home Assistant switch Advanced mode on, in your profile")
    terminal.tell("then add the integration MQTT, with advanced options:")
    terminal.tell(f"  broker {place.hostname}, port {place.port or 8883}")
    authority = made.certificate.with_name(viewing.CA)
    terminal.tell(f"  client certificate {made.certificate}, private key {key}")
    terminal.tell(f"  broker certificate: custom, {authority}")
    terminal.tell(
        f"devices appear there; the certificate holds until {_day(made.ends_at)}"
    )


def _day(at: float) -> str:
    return tables.moment(at)
