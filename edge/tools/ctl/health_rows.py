"""Collects the input of `edge.health.find_problems` from the hub, and verifies its documents."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from http import HTTPStatus

from msgspec.structs import replace

from edge import tls
from edge.api.alerts import AlertRow
from edge.api.deployments import DeploymentRow, RolloutRow, UnplacedRow
from edge.api.upgrades import UpgradeProgress
from edge.documents import kinds
from edge.errors import EdgeError, RequestError
from edge.health import FleetRows
from edge.placement import left_behind
from edge.secrets import secret_values
from edge.status import rollout_status
from edge.tools.ctl.fleet import countersigning, device_rows
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.hub import http_client, paths
from edge.tools.ctl.rollout import current_revision
from edge.trust import shared_port, succession
lazy from edge.tools.ctl.secrets import eligibility, recipients, sealed
lazy from edge.tools.ctl.secrets.eligibility import SecretEligibility

MQTT_PORT = 8883


def collect_rows(fleet: Fleet) -> FleetRows:
    """Query the hub and connect to the broker, but contact no registry."""
    others = ("secret/", "deployment/", *kinds.SETTINGS_PREFIXES)
    ledger = fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES, *others, warn=False)
    fleet.snapshot.restricted_keys()
    hub = fleet.hub
    info = fleet.snapshot.hub_info()
    status = hub.get_hub_status()
    rows = fleet.snapshot.status()
    listed = hub.list_deployments_if_changed("", 0.0)[0] or ()
    if listed:
        hub.read_ahead(paths.rollout_path(listed[0].name))
    # Both take time for each device, so a fleet without secrets or volumes skips them.
    has_secrets = any(w.all_secrets for each in ledger.deployments.values() for w in each.workloads)
    devices = eligibility.load_eligibility(fleet, rows, lambda _: False) if has_secrets else None
    views = fleet.snapshot.scheduler_views(rows) if any(e.volumes for e in rows.nodes) else ()
    rollouts = tuple(_rollouts(fleet, listed))
    effective, previous = current_revision.fetch_all_running(fleet, rows.replicas, rollouts)
    review = countersigning.complete_review(fleet)
    now = hub.get_hub_time() or fleet.now()
    return FleetRows(
        now=now,
        clock_lead=fleet.now() - now,
        ledger=ledger,
        nodes=rows.nodes,
        replicas=rows.replicas,
        unplaced={row.name: _unplaced(fleet, row.name) for row in listed if row.unplaced},
        hub_revisions={row.name: row.version for row in listed},
        effective=effective,
        previous=previous,
        rollouts=rollouts,
        upgrade=_upgrade(fleet),
        hubs=status.hubs,
        hub_storage=status.storage,
        image_store=hub.get_image_store(),
        recovering=info.asks_for,
        are_hub_keys_backed_up=not info.box,
        broker_problem=_broker_problem(fleet),
        left_behind=device_rows.volumes_of_moved_replicas(
            rows.nodes, rows.replicas, ledger, effective
        ),
        detached=left_behind.unused_image_volumes(
            effective, views, {row.slot for row in rows.replicas if row.wanted}
        ),
        events=hub.last_events(),
        rejections=hub.get_rejection_counts(),
        missing_secrets=_missing_secrets(devices) if devices else (),
        undelivered_secrets=_undelivered_secrets(devices) if devices else {},
        unapproved_devices=_unapproved_devices(devices) if devices else {},
        unverified_documents=frozenset(fleet.store.used_versions),
        lapsed_operators=sorted(succession.lapsed_documents(review.ledger, fleet.now())),
        missed_deletions=review.missed_deletions,
        lapsed_rollbacks=dict(_lapsed_rollbacks(fleet, rollouts)),
    )


def add_series(fleet: Fleet, rows: FleetRows) -> FleetRows:
    """Return ``rows`` with metric series added, so that alert rules can be checked.

    They are fetched only for the deployments that have alert rules and that this operator may
    manage.
    """
    series = {
        deployment.name: tuple(fleet.hub.list_series({"deployment": deployment.name}))
        for deployment in fleet.permitted_deployments()
        if any(workload.alerts for workload in deployment.workloads)
    }
    return replace(rows, series=series)


def fetch_alerts(fleet: Fleet) -> tuple[AlertRow, ...]:
    """Return the hub's active alerts."""
    response, _ = fleet.hub.list_alerts_if_changed("", 0.0)
    return response.active if response else ()


def _unplaced(fleet: Fleet, name: str) -> tuple[UnplacedRow, ...]:
    status, _ = fleet.hub.status(name)
    return status.unplaced if status else ()


def _upgrade(fleet: Fleet) -> UpgradeProgress:
    progress = fleet.hub.get_upgrade_progress()[0] or UpgradeProgress()
    if any(row.state not in {"committed", "unaffected"} for row in progress.devices):
        fleet.snapshot.documents("upgrade", warn=False)  # for its window, and whether it is aborted
    return progress


def _rollouts(fleet: Fleet, listed: Iterable[DeploymentRow]) -> Iterator[RolloutRow]:
    for deployment in listed:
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
                data = fleet.hub.revision(row.name, row.fallback)
                if why := succession.lapsed_rollback_target(data, fleet.ledger, fleet.now()):
                    yield row.name, why


def _broker_problem(fleet: Fleet) -> str:
    """Return why the broker is unreachable from here, or "" if it answers."""
    hubs = fleet.trusted_keys.hubs
    if not hubs:
        return "the fleet's signed configuration lists no broker"
    routes = shared_port.routes(hubs, has_proxy=False)
    if routes[0] is not hubs[0]:  # the main URL has the shared port, so the others may be closed
        routes = routes[:1]
    problems = (_probe_broker(fleet, each.broker) for each in routes)
    return next(filter(None, problems), "")


def _probe_broker(fleet: Fleet, url: str) -> str:
    try:
        address = http_client.parse_address(f"https://{url.partition('://')[2]}", port=MQTT_PORT)
        context = tls.client_context(fleet.trusted_keys.ca.encode(), protocol=tls.ALPN_MQTT)
        # An external broker's certificate need not name the host of the shared port.
        context.check_hostname = url == fleet.trusted_keys.hubs[0].broker
        with http_client.HubConnection(address, context) as connection:
            connection.open()
    except EdgeError as error:
        # The TLS probe borrows the HTTP client, whose errors name its own scheme.
        return str(error).replace("https://", f"{url.partition('://')[0]}://")
    return ""


def _missing_secrets(holders: SecretEligibility) -> tuple[str, ...]:
    ledger = holders.fleet.ledger
    missing = []
    for deployment in ledger.deployments.values():
        needed = secret_values.fleet_wide_values(deployment.name, deployment.workloads)
        used = {entry for each in deployment.workloads for entry in each.all_secrets.items()}
        for name in (name for name, per in used if per):
            needed.update(holders.recipients_by_value(deployment, name))
        missing += [e for e in needed if not sealed.newest_in_scope(ledger, e, deployment.scope)]
    return tuple(sorted(missing))


def _undelivered_secrets(holders: SecretEligibility) -> dict[str, tuple[str, ...]]:
    """Map each secret to the devices that need it but lack its newest version or are denied it."""
    ledger = holders.fleet.ledger
    unsealed: dict[str, tuple[str, ...]] = {}
    for deployment in holders.fleet.permitted_deployments():
        for name in recipients.secret_names(deployment):
            for full, needed in holders.recipients_by_value(deployment, name).items():
                heads = sealed.secret_versions_by_recipient(ledger, full, deployment.scope)
                devices = {each.id: each.name for each in needed.devices}
                newest = sealed.newest_secret_version(heads)
                lacking = sealed.recipients_missing_version(heads, newest, devices)
                if lacking or needed.denied:
                    unsealed[full] = (*(devices[key] for key in lacking), *needed.denied)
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
