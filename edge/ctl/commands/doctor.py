"""`edgectl doctor`: check the fleet for problems and suggest fixes."""

import ssl
from collections.abc import Iterable, Iterator
from contextlib import suppress
from http import HTTPStatus
from itertools import islice

import click
from msgspec.structs import replace

from edge import rollout_status, tls
from edge.api.alerts import AlertRow
from edge.api.deployments import RolloutRow
from edge.api.upgrades import UpgradeProgress
from edge.ctl import diagnostics
from edge.ctl.diagnostics import DoctorInput
from edge.ctl.failover import voter_status
from edge.ctl.fleet import countersigning, device_rows, leftovers
from edge.ctl.fleet.fleet import OPERATOR_KEY_FILE, Fleet, open_fleet
from edge.ctl.fleet.missing_labels import find_missing_labels
from edge.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, FleetStatus
from edge.ctl.home import keys
from edge.ctl.hub import http_client
from edge.ctl.options import GlobalOptions, global_options
from edge.ctl.output import findings
from edge.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from edge.ctl.output.findings import Finding
from edge.ctl.rollout import current_revision, move_checks, rebalancing
from edge.ctl.secrets import eligibility, recipients, registry_logins, sealed
from edge.ctl.secrets.eligibility import SecretEligibility
from edge.documents import SiteSettings
from edge.errors import ConfigError, EdgeError, RequestError
from edge.health_rules import Diagnosis
from edge.placement import left_behind
from edge.text_utils import pluralise
from edge.trust import Ledger, release_rules, succession

MQTT_PORT = 8883


@click.command()
@click.option("--broker", is_flag=True, help="Also test the MQTT broker (takes a few seconds).")
@global_options
def doctor(opts: GlobalOptions, *, broker: bool) -> None:
    """Check the fleet for problems and suggest fixes. Exits with 1 on a problem."""
    results = diagnose(opts, with_broker=broker)
    opts.print_result(results, findings.format_findings(results))
    if count := findings.count_problems(results):
        raise CommandExit(ExitCode.FAILURE, f"doctor found {pluralise(count, 'problem')}")


def diagnose(opts: GlobalOptions, *, with_broker: bool = False) -> tuple[Finding, ...]:
    """Run the checks, stopping early if the context or the hub is unusable."""
    try:
        fleet = open_fleet(opts.context)
    except EdgeError as error:
        advice = diagnostics.extract_suggested_command(str(error), "edgectl context list")
        return (findings.problem_finding("context", str(error), advice),)
    context_ok = findings.passed_finding("context", f"{fleet.name}, fleet {fleet.context.fleet}")
    with fleet:
        try:
            snapshot = collect_fleet_state(fleet)
            refused_logins = registry_logins.logins_rejected_by_registry(fleet)
            placement = tuple(_diagnose_placement(fleet, snapshot))
            snapshot = replace(snapshot, refused_logins=refused_logins, placement=placement)
        except EdgeError as error:
            return (context_ok, findings.problem_finding("hub", str(error), _advice(error)))
        hub = findings.passed_finding("hub", f"{fleet.hub.address} answers")
        broker = _test_broker(fleet) if with_broker else ()
        return (context_ok, hub, *diagnostics.run_checks(snapshot), *broker)


def _test_broker(fleet: Fleet) -> tuple[Finding, ...]:
    try:
        return tuple(map(diagnostics.broker_test_to_finding, fleet.hub.check_broker()))
    except EdgeError as error:
        return (findings.problem_finding("broker", str(error), "check the hub's log"),)


def _advice(error: EdgeError) -> str:
    """Return the advice for a hub that is unreachable or denies access."""
    if exit_code_for(error) is ExitCode.NOT_ALLOWED:
        return "ask the holder of the root key to add or renew your key (`edgectl operator`)"
    return "check that edge-hub is running and its port is open"


def collect_fleet_state(fleet: Fleet) -> DoctorInput:
    """Query the hub and connect to the broker, but contact no registry."""
    others = ("secret/", "deployment/", "voters/", "maintenance/", "site/")
    fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES, *others, warn=False)  # they are findings
    hub = fleet.hub
    info = fleet.snapshot.hub_info()
    status = hub.get_hub_status()
    rows = fleet.snapshot.status()
    devices = eligibility.load_eligibility(fleet, rows, lambda _: False)
    effective, previous = current_revision.fetch_all_running(fleet, rows.replicas)
    operator, ends_at = _operator(fleet)
    rollouts = tuple(_rollouts(fleet))
    review = countersigning.complete_review(fleet)
    return DoctorInput(
        now=fleet.now(),
        operator=operator,
        key_ends_at=ends_at,
        certificate_ends_at=_certificate_expiry(fleet),
        hubs=status.hubs,
        hub_storage=status.storage,
        image_store=hub.get_image_store(),
        hub_clock=hub.get_hub_time(),
        hub_asks_for=info.asks_for,
        are_hub_keys_backed_up=not info.box,
        broker_problem=_broker_problem(fleet),
        nodes=rows.nodes,
        replicas=rows.replicas,
        deployments=fleet.ledger.deployments,
        effective=effective,
        previous=previous,
        rollouts=rollouts,
        upgrade=_upgrade(fleet),
        left_behind=device_rows.volumes_of_moved_replicas(
            rows.nodes, rows.replicas, fleet.ledger, effective
        ),
        detached=left_behind.unused_image_volumes(
            effective,
            device_rows.scheduler_views(rows.nodes, fleet.ledger),
            {row.slot for row in rows.replicas if row.wanted},
        ),
        alerts=_alerts(fleet),
        maintenance=fleet.ledger.quiet(fleet.now()),
        events=hub.last_events(),
        counters=hub.get_rejection_counts(),
        missing_secrets=_missing_secrets(fleet.ledger),
        unsealed_secrets=_unsealed_secrets(devices),
        unapproved_devices=_unapproved_devices(devices),
        voters=_voters(fleet, rows),
        dns_sites=tuple(site for site, e in fleet.ledger.newest(SiteSettings).items() if e.dns),
        documents=tuple(fleet.snapshot.problems),
        would_be_refused=leftovers.deployments_lacking_host_access(
            hub.list_signed_documents("deployment/"), fleet.ledger
        ),
        lapsed_operators=tuple(sorted(succession.lapsed_documents(review.ledger, fleet.now()))),
        missed_deletions=review.missed_deletions,
        lapsed_rollbacks=dict(_lapsed_rollbacks(fleet, rollouts)),
        lapsed_revisions=dict(_lapsed_revisions(fleet)),
    )


def _voters(fleet: Fleet, rows: FleetStatus) -> tuple[voter_status.VoterStatus, ...]:
    return tuple(
        voter_status.site_voter_status(fleet.ledger, site, rows.nodes)
        for site in voter_status.sites_needing_voters(fleet.ledger, rows.replicas)
        if f"voters/{site}" not in fleet.store.used_versions  # unverifiable, not absent
    )


def _diagnose_placement(fleet: Fleet, state: DoctorInput) -> Iterator[Diagnosis]:
    snapshot = move_checks.take_snapshot(state.nodes, state.replicas, fleet.ledger)
    for missing in find_missing_labels(state.effective.values(), snapshot.nodes.values()):
        yield Diagnosis(missing.summary, missing.advice)
    # A device that has just died still counts as reporting.
    ready = {row.name for row in state.nodes if row.state == "ready"}
    nodes = {name: view for name, view in snapshot.nodes.items() if name in ready}
    piled = rebalancing.diagnose_piled_replicas(replace(snapshot, nodes=nodes), state.replicas)
    yield from islice(piled, diagnostics.MAX_LISTED)


def _lapsed_revisions(fleet: Fleet) -> Iterator[tuple[str, str]]:
    for name, revision in fleet.ledger.deployments.items():
        if problem := release_rules.lapsed_authority(fleet.ledger, revision, fleet.now()):
            yield name, problem


def _rollouts(fleet: Fleet) -> Iterator[RolloutRow]:
    for deployment in fleet.hub.list_deployments_if_changed("", 0.0)[0] or ():
        try:
            if rollout := fleet.hub.get_rollout_with_encrypted_logs(deployment.name):
                yield rollout
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:  # deleted since it was listed
                raise


def _lapsed_rollbacks(fleet: Fleet, rollouts: Iterable[RolloutRow]) -> Iterator[tuple[str, str]]:
    for row in rollouts:
        if row.fallback and row.phase in rollout_status.ROLLED_BACK_PHASES:
            with suppress(RequestError):  # the hub has lost the revision
                fleet.snapshot.restricted_keys()
                data = fleet.hub.revision(row.name, row.fallback)
                if why := succession.lapsed_rollback_target(data, fleet.ledger, fleet.now()):
                    yield row.name, why


def _alerts(fleet: Fleet) -> tuple[AlertRow, ...]:
    """Return the hub's active alerts, or none if the hub is too old to have alerts."""
    try:
        response, _ = fleet.hub.list_alerts_if_changed("", 0.0)
    except ConfigError:
        return ()
    return response.alerts if response else ()


def _upgrade(fleet: Fleet) -> UpgradeProgress:
    try:
        return fleet.hub.get_upgrade_progress()[0] or UpgradeProgress()
    except ConfigError:  # the hub is too old for upgrades
        return UpgradeProgress()


def _operator(fleet: Fleet) -> tuple[str, float | None]:
    """Return the name of this machine's operator and when its key expires."""
    with suppress(EdgeError):
        return fleet.local_operator.name, fleet.local_operator.expires_at
    path = fleet.folder / OPERATOR_KEY_FILE
    return keys.read(path).name if path.exists() else "nobody", None


def _certificate_expiry(fleet: Fleet) -> float | None:
    ends = fleet.hub_certificate.get("notAfter")
    return float(ssl.cert_time_to_seconds(str(ends))) if ends else None


def _broker_problem(fleet: Fleet) -> str:
    """Return why the broker is unreachable from here, or "" if it answers."""
    url = next((hub.broker for hub in fleet.trusted_keys.hubs), "")
    if not url:
        return "the fleet's signed configuration lists no broker"
    try:
        address = http_client.parse_address(f"https://{url.partition('://')[2]}", port=MQTT_PORT)
        context = tls.client_context(fleet.trusted_keys.ca.encode())
        with http_client.HubConnection(address, context) as connection:
            connection.open()
    except EdgeError as error:
        return str(error)
    return ""


def _missing_secrets(ledger: Ledger) -> tuple[str, ...]:
    missing = []
    for deployment in ledger.deployments.values():
        for name in recipients.secret_names(deployment):
            full = f"{deployment.name}/{name}"
            versions = sealed.secret_versions_by_recipient(ledger, full, deployment.scope)
            if not sealed.newest_secret_version(versions):
                missing.append(full)
    return tuple(missing)


def _unsealed_secrets(holders: SecretEligibility) -> dict[str, tuple[str, ...]]:
    """Map each secret to the devices that need it but lack its newest version or are denied it."""
    ledger = holders.fleet.ledger
    unsealed: dict[str, tuple[str, ...]] = {}
    for deployment in holders.fleet.permitted_deployments():
        for name in recipients.secret_names(deployment):
            full = f"{deployment.name}/{name}"
            heads = sealed.secret_versions_by_recipient(ledger, full, deployment.scope)
            devices = {each.id: each for each in holders.devices_receiving_secret(deployment, name)}
            newest = sealed.newest_secret_version(heads)
            lacking = sealed.recipients_missing_version(heads, newest, devices)
            excluded = holders.devices_denied_secret(deployment, name, devices.values())
            if lacking or excluded:
                unsealed[full] = (*(devices[key].name for key in lacking), *excluded)
    return unsealed


def _unapproved_devices(holders: SecretEligibility) -> dict[str, frozenset[str]]:
    devices = holders.members.values()
    return {
        deployment.name: frozenset(
            each.name for each in devices if holders.needs_approval(each, deployment.scope)
        )
        for deployment in holders.fleet.permitted_deployments()
        if recipients.secret_names(deployment)
    }
