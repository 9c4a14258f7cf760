"""`edgectl doctor`: check the fleet for problems and suggest fixes."""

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
    "--broker", is_flag=True, help="Also test the MQTT broker (takes a few seconds)."
)
@shared
def doctor(chosen: Chosen, *, broker: bool) -> None:
    """Check the fleet for problems and suggest fixes. Exits with 1 on a problem."""
    results = examined(chosen, with_broker=broker)
    terminal.show(chosen.data(results) if chosen.is_json else findings.lines(results))
    count = findings.problems(results)
    if count:
        raise Ended(Exit.FAILURE, f"doctor found {counted(count, 'problem')}")


def examined(chosen: Chosen, *, with_broker: bool = False) -> tuple[Finding, ...]:
    """Run the checks, stopping early if the context or the hub is unusable."""
    try:
        name, context = contexts.get(chosen.context)
        fleet = open_fleet(name)
    except EdgeError as error:
        advice = checkup.advised(str(error), "edgectl context list")
        return (findings.problem("context", str(error), advice),)
    context_ok = findings.fine("context", f"{name}, fleet {context.fleet}")
    with fleet:
        try:
            snapshot = _collect(fleet)
        except EdgeError as error:
            advice = _advice(error)
            return (context_ok, findings.problem("hub", str(error), advice))
        hub = findings.fine("hub", f"{fleet.hub.address} answers")
        broker = _test_broker(fleet) if with_broker else ()
        return (context_ok, hub, *checkup.examine(snapshot), *broker)


def _test_broker(fleet: Fleet) -> tuple[Finding, ...]:
    try:
        return tuple(map(checkup.of_broker, fleet.hub.check_broker()))
    except EdgeError as error:
        return (findings.problem("broker", str(error), "check the hub's log"),)


def _advice(error: EdgeError) -> str:
    """Return the advice for a hub that is unreachable or denies access."""
    if code_of(error) is Exit.NOT_ALLOWED:
        return "ask the holder of the root key: edgectl operator list, add, renew"
    return "check that edge-hub is running and its port is open"


def _collect(fleet: Fleet) -> Picture:
    fleet.sync_trust()
    handout.learn(fleet)
    fleet.fetch("deployment/", "voters/", "maintenance/")
    hub = fleet.hub
    info = hub.word()
    rows = Rows(nodes=hub.nodes(), replicas=hub.replicas())
    devices = holders.sort_devices(fleet, rows, lambda _: False)
    operator, ends_at = _operator(fleet)
    return Picture(
        now=fleet.now(),
        operator=operator,
        key_ends_at=ends_at,
        certificate_ends_at=_certificate_expiry(fleet),
        hubs=hub.hubs(),
        hub_clock=hub.clock(),
        hub_asks_for=info.asks_for,
        are_hub_keys_kept=not info.box,
        broker_problem=_broker_problem(fleet),
        nodes=rows.nodes,
        replicas=rows.replicas,
        left_behind=device_rows.left_behind(rows.nodes, rows.replicas, fleet.ledger),
        detached=left_behind.detached(
            fleet.ledger.deployments, device_rows.nodes(rows.nodes, fleet.ledger)
        ),
        alerts=_alerts(fleet),
        quiet=fleet.ledger.quiet(fleet.now()),
        events=hub.last_events(),
        counters=hub.counters(),
        missing_secrets=_missing_secrets(fleet.ledger),
        lacking_secrets=_unsealed_secrets(devices),
        refused_logins=registry_logins.refused(fleet),
        voters=tuple(
            voting.standing(fleet.ledger, site, rows.nodes)
            for site in voting.concerned(fleet.ledger, rows.replicas)
        ),
        documents=tuple(fleet.problems),
        overreaching=leftovers.overreaching(hub.documents("deployment/"), fleet.ledger),
    )


def _alerts(fleet: Fleet) -> tuple[AlertRow, ...]:
    """Return the hub's open alerts; an older hub has no such endpoint."""
    try:
        response, _ = fleet.hub.alerts_since("", 0.0)
    except ConfigError:
        return ()
    return response.alerts if response else ()


def _operator(fleet: Fleet) -> tuple[str, float | None]:
    """Return the name of this machine's operator and when its key expires."""
    path = fleet.folder / OPERATOR_KEY
    if not path.exists():
        return "nobody", None
    key = keys.read(path)
    matches = [each for each in fleet.trust.operators if each.key == key.public]
    return (matches[0].name, matches[0].expires_at) if matches else (key.name, None)


def _certificate_expiry(fleet: Fleet) -> float | None:
    ends = fleet.certificate.get("notAfter")
    return float(ssl.cert_time_to_seconds(str(ends))) if ends else None


def _broker_problem(fleet: Fleet) -> str:
    """Return why the broker is unreachable from here, or "" if it answers."""
    url = next((hub.broker for hub in fleet.trust.hubs), "")
    if not url:
        return "the trust document lists no broker"
    try:
        address = web.address(f"https://{url.partition('://')[2]}", port=MQTT_PORT)
        context = tls.client_context(fleet.trust.ca.encode())
        with web.Connection(address, context) as connection:
            connection.open()
    except EdgeError as error:
        return str(error)
    return ""


def _missing_secrets(ledger: Ledger) -> tuple[str, ...]:
    return tuple(
        full
        for deployment in ledger.deployments.values()
        for name in recipients.wanted(deployment)
        if not sealed.newest(
            sealed.copies(ledger, full := f"{deployment.name}/{name}", deployment.scope)
        )
    )


def _unsealed_secrets(secret_holders: Holders) -> dict[str, tuple[str, ...]]:
    """Return, per secret, the devices that need it but lack it or may not hold it."""
    ledger = secret_holders.opened.ledger
    unsealed: dict[str, tuple[str, ...]] = {}
    for deployment in secret_holders.opened.own_deployments():
        for name in recipients.wanted(deployment):
            full = f"{deployment.name}/{name}"
            heads = sealed.copies(ledger, full, deployment.scope)
            devices = {each.id: each for each in secret_holders.of(deployment, name)}
            lacking = sealed.lacking(heads, sealed.newest(heads), devices)
            excluded = secret_holders.without(deployment, name, devices.values())
            if lacking or excluded:
                unsealed[full] = (*(devices[key].name for key in lacking), *excluded)
    return unsealed
