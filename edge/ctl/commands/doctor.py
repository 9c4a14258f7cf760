"""`edgectl doctor`: look at everything once, and say what to do about it."""

import ssl

import click

from edge import tls
from edge.api.alerts import AlertRow
from edge.ctl.commands import checkup
from edge.ctl.commands.checkup import Picture
from edge.ctl.failover import voting
from edge.ctl.fleet import device_rows, leftovers
from edge.ctl.fleet.fleet import OPERATOR_KEY, Fleet, open_fleet
from edge.ctl.home import contexts, keys
from edge.ctl.hub import web
from edge.ctl.options import Chosen, shared
from edge.ctl.output import findings, terminal
from edge.ctl.output.exits import Ended, Exit, code_of
from edge.ctl.output.findings import Finding
from edge.ctl.secrets import handout, holders, recipients, registry_logins, sealed
from edge.ctl.secrets.holders import Holders, Rows
from edge.errors import ConfigError, EdgeError
from edge.legible import counted
from edge.placement import left_behind
from edge.trust import Ledger

MQTT_PORT = 8883


@click.command()
@click.option(
    "--broker", is_flag=True, help="Have the hub try its broker, too; takes seconds."
)
@shared
def doctor(chosen: Chosen, *, broker: bool) -> None:
    """Say what is wrong and what to do about it; 1 when there is a problem."""
    found = examined(chosen, with_broker=broker)
    terminal.show(chosen.data(found) if chosen.is_json else findings.lines(found))
    count = findings.problems(found)
    if count:
        raise Ended(Exit.FAILURE, f"cannot call it well: {counted(count, 'problem')}")


def examined(chosen: Chosen, *, with_broker: bool = False) -> tuple[Finding, ...]:
    """Return the findings, as far as one can look without what is broken."""
    try:
        name, context = contexts.get(chosen.context)
        opened = open_fleet(name)
    except EdgeError as error:
        advice = checkup.advised(str(error), "edgectl context list")
        return (findings.problem("context", str(error), advice),)
    first = findings.fine("context", f"{name}, fleet {context.fleet}")
    with opened:
        try:
            seen = _look(opened)
        except EdgeError as error:
            advice = _advice(error)
            return (first, findings.problem("hub", str(error), advice))
        hub = findings.fine("hub", f"{opened.hub.address} answers")
        tried = _try_broker(opened) if with_broker else ()
        return (first, hub, *checkup.examine(seen), *tried)


def _try_broker(opened: Fleet) -> tuple[Finding, ...]:
    try:
        return tuple(map(checkup.of_broker, opened.hub.check_broker()))
    except EdgeError as error:
        return (findings.problem("broker", str(error), "look at the hub's log"),)


def _advice(error: EdgeError) -> str:
    """Return what to do where nothing can be looked at."""
    if code_of(error) is Exit.NOT_ALLOWED:
        return "ask whoever has the root key: edgectl operator list, add, renew"
    return "see that edge-hub runs and its port is open"


def _look(opened: Fleet) -> Picture:
    opened.sync_trust()
    handout.learn(opened)
    opened.fetch("deployment/", "voters/", "maintenance/")
    hub = opened.hub
    word = hub.word()
    rows = Rows(nodes=hub.nodes(), replicas=hub.replicas())
    found = holders.sort_devices(opened, rows, lambda _: False)
    operator, ends_at = _operator(opened)
    return Picture(
        now=opened.now(),
        operator=operator,
        key_ends_at=ends_at,
        certificate_ends_at=_certificate_end(opened),
        hubs=hub.hubs(),
        hub_clock=hub.clock(),
        hub_asks_for=word.asks_for,
        are_hub_keys_kept=not word.box,
        broker_problem=_broker_problem(opened),
        nodes=rows.nodes,
        replicas=rows.replicas,
        left_behind=device_rows.left_behind(rows.nodes, rows.replicas, opened.ledger),
        detached=left_behind.detached(
            opened.ledger.deployments, device_rows.nodes(rows.nodes, opened.ledger)
        ),
        alerts=_alerts(opened),
        quiet=opened.ledger.quiet(opened.now()),
        events=hub.last_events(),
        counters=hub.counters(),
        missing_secrets=_missing(opened.ledger),
        lacking_secrets=_lacking(found),
        refused_logins=registry_logins.refused(opened),
        voters=tuple(
            voting.standing(opened.ledger, site, rows.nodes)
            for site in voting.concerned(opened.ledger, rows.replicas)
        ),
        documents=tuple(opened.problems),
        overreaching=leftovers.overreaching(
            hub.documents("deployment/"), opened.ledger
        ),
    )


def _alerts(opened: Fleet) -> tuple[AlertRow, ...]:
    """Return what the hub calls wrong; an older one has no word for it."""
    try:
        found, _ = opened.hub.alerts_since("", 0.0)
    except ConfigError:
        return ()
    return found.alerts if found else ()


def _operator(opened: Fleet) -> tuple[str, float | None]:
    """Return this machine's operator and when root's trust in it ends."""
    path = opened.folder / OPERATOR_KEY
    if not path.exists():
        return "nobody", None
    key = keys.read(path)
    found = [each for each in opened.trust.operators if each.key == key.public]
    return (found[0].name, found[0].expires_at) if found else (key.name, None)


def _certificate_end(opened: Fleet) -> float | None:
    ends = opened.certificate.get("notAfter")
    return float(ssl.cert_time_to_seconds(str(ends))) if ends else None


def _broker_problem(opened: Fleet) -> str:
    """Return why the broker cannot be used from here, "" when it answers."""
    url = next((hub.broker for hub in opened.trust.hubs), "")
    if not url:
        return "root names no broker"
    try:
        at = web.address(f"https://{url.partition('://')[2]}", port=MQTT_PORT)
        context = tls.client_context(opened.trust.ca.encode())
        with web.Connection(at, context) as connection:
            connection.open()
    except EdgeError as error:
        return str(error)
    return ""


def _missing(ledger: Ledger) -> tuple[str, ...]:
    return tuple(
        full
        for each in ledger.deployments.values()
        for name in recipients.wanted(each)
        if not sealed.newest(
            sealed.copies(ledger, full := f"{each.name}/{name}", each.scope)
        )
    )


def _lacking(known: Holders) -> dict[str, tuple[str, ...]]:
    """Return who is to hold a secret and does not, or may not and needs it."""
    ledger = known.opened.ledger
    found: dict[str, tuple[str, ...]] = {}
    for deployment in known.opened.own_deployments():
        for name in recipients.wanted(deployment):
            full = f"{deployment.name}/{name}"
            heads = sealed.copies(ledger, full, deployment.scope)
            devices = {each.id: each for each in known.of(deployment, name)}
            lacking = sealed.lacking(heads, sealed.newest(heads), devices)
            left = known.without(deployment, name, devices.values())
            if lacking or left:
                found[full] = (*(devices[one].name for one in lacking), *left)
    return found
