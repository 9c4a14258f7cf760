"""Stops and starts a deployment at one site, without a new revision."""

import time
from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

from edge.api.deployments import Status
from edge.api.nodes import NodeRow
from edge.documents import Deployment, SiteStop, schemas
from edge.documents.operator_signed import ALL_WORKLOADS
from edge.errors import ConfigError, TrustError
from edge.model import conditions
from edge.names import deployment_of, matches_site
from edge.rollout.waves import wave_of
from edge.runs import dependencies
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.deploy.revisions import overrides, stopped_sites
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import targets
from edge.tools.ctl.rollout import old_revisions
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.deploy import DeploymentRows
from edge.tools.ctl.waiting.moves import FleetRows
from edge.tools.ctl.waiting.site_stops import SiteStarted, SiteStopped, StartReceived
from edge.trust import authority
from edge.util.text_utils import join_truncated


class PreparedStop(Struct, frozen=True, kw_only=True):
    """A request to stop or start a deployment at one site, prepared but not yet signed."""

    deployment: Deployment
    document: SiteStop
    is_stop: bool
    is_new: bool
    """False if the same request is in force, so that the command only waits."""
    workloads: frozenset[str]
    """The workloads whose replicas the command waits for."""
    warnings: tuple[str, ...] = ()


def prepare(fleet: Fleet, target: str, site: str, *, is_stop: bool) -> PreparedStop:
    """Prepare the stop or start of ``DEPLOYMENT[/WORKLOAD]`` at a site; raise if it cannot work."""
    problem = f"cannot {'stop' if is_stop else 'start'} {target} at site {site}"
    newest = fleet.snapshot.require_deployment(deployment_of(target))
    if newest not in fleet.permitted_deployments():
        advice = "ask an operator who may deploy it"
        raise TrustError(
            "out-of-scope", f"{problem}: it is outside your permission scope; {advice}"
        )
    before = site_stops.fetch_stops(fleet.snapshot, newest.name).get(site)
    if held := before and old_revisions.fetch_unverified_revision(
        fleet, newest.name, before.held_at
    ):
        newest = replace(newest, workloads=held.workloads)
    selected = {each.name for each in targets.matching_workloads(newest, target)}
    is_retired = before is not None and not is_stop  # its devices may all have moved
    devices = [] if is_retired else sites.require_site(fleet.snapshot.nodes(), site)
    name = target.partition("/")[2]
    is_verified = before is None or site_stops.is_verified(fleet.snapshot, before)
    if before and (name or before.held_at) and not is_verified:
        advice = "run `edgectl operator countersign` first, or name the whole deployment"
        raise TrustError("not-authorised", f"{problem}: its stop cannot be verified; {advice}")
    try:
        change = stopped_sites.after_stop if is_stop else stopped_sites.after_start
        document = site_stops.next_stop(fleet, newest, site, before if is_verified else None)
        document = replace(document, workloads=change(newest, site, before, name))
        _check_devices(document, devices if is_stop else [])
    except ConfigError as error:
        raise ConfigError(f"{problem}: {error}") from error
    local = stopped_sites.site_workloads(newest.workloads, site)
    inactive = sorted(selected.intersection(overrides.stopped_workloads(newest)))
    if inactive and not is_stop and before is None:
        advice = f"run `edgectl start {target}` without --site"
        raise ConfigError(
            f"{problem}: {join_truncated(inactive)} is stopped at all sites; {advice}"
        )
    is_lapsed = not is_verified or authority.lapsed_signers(
        fleet.ledger, document.stream, fleet.now()
    )
    warnings = _stop_warnings(newest, document, devices) if is_stop else _start_warnings(inactive)
    return PreparedStop(
        deployment=newest,
        document=document,
        is_stop=is_stop,
        is_new=bool(is_lapsed) or document.workloads != (before.workloads if before else ()),
        workloads=frozenset(selected.intersection(local)),
        warnings=tuple(warnings),
    )


def _check_devices(stop: SiteStop, devices: list[NodeRow]) -> None:
    """Raise if any of a site's devices runs an edge-node that is too old for ``--site``.

    A device without replicas counts too, because it could take one over and start it.
    """
    required = schemas.required_schema(stop)[0]
    if old := join_truncated(each.name for each in devices if 0 < each.schema < required):
        raise ConfigError(f"edge-node on {old} is too old for --site; upgrade it first")


def _stop_warnings(newest: Deployment, stop: SiteStop, devices: list[NodeRow]) -> Iterator[str]:
    numbered = [each.name for each in newest.workloads if each.replicas and not each.every]
    if numbered and ALL_WORKLOADS in stop.workloads:
        yield f"{join_truncated(numbered)} keeps running: without `every`, it belongs to no site"
    workloads = newest.workloads_by_name
    for name in (each for each in numbered if matches_site(workloads[each].sites, stop.site)):
        needs = sorted(dependencies.all_dependencies(workloads, name))
        if needed := join_truncated(e for e in needs if workloads[e].every and stop.includes(e)):
            yield f"{name} needs {needed}, so it may not start or update at {stop.site} meanwhile"
    rollout = newest.rollout
    if not (rollout and rollout.waves[1:] and newest.grant):
        return
    if any(wave_of(newest.name, rollout, each.name, each.site) == 0 for each in devices):
        advice = f"deploy {newest.name} as an operator to choose another"
        yield f"{stop.site} is the canary of deploy keys, whose releases may stall; {advice}"


def _start_warnings(inactive: list[str]) -> Iterator[str]:
    if inactive:
        yield f"{join_truncated(inactive)} stays stopped at all sites until a start without --site"


def submit(
    fleet: Fleet, prepared: PreparedStop, timeout: float | None, *, allow_unplaced: bool
) -> Status:
    """Sign the stop or start, and wait until the site has obeyed it; raise on any other outcome."""
    site = prepared.document.site
    deployment = prepared.deployment
    before = None if prepared.is_stop else fleet.hub.status(deployment.name)[0]
    if prepared.is_new:
        fleet.submit(prepared.document)
    if prepared.is_stop:
        step = SiteStopped(
            deployment=deployment, site=site, stop=prepared.document, workloads=prepared.workloads
        )
        status = _wait_for_site(fleet, prepared, step, timeout)
        _warn_of_offline_standbys(fleet, prepared.document)
        return status
    if start := prepared.document if prepared.is_new else _stored_document(fleet, prepared):
        timeout = _wait_for_receipt(fleet, start, prepared.workloads, timeout)
    replicas = before.replicas if before else ()
    started = SiteStarted(
        deployment=deployment,
        site=site,
        stop=prepared.document,
        workloads=prepared.workloads,
        allow_unplaced=allow_unplaced,
        known_failures={each.slot for each in before.failures} if before else (),
        known_rollbacks={e.slot for e in replicas if conditions.find(e, conditions.ROLLED_BACK)},
    )
    return _wait_for_site(fleet, prepared, started, timeout)


def _wait_for_site(
    fleet: Fleet, prepared: PreparedStop, step: SiteStopped | SiteStarted, timeout: float | None
) -> Status:
    """Wait until a site has carried out `stop --site` or `start --site`; return the status.

    Each poll also fetches the site's newest stop or start order and passes it to ``step``, which
    can then notice that another command has replaced this one.
    """

    def fetch(etag: str, wait: float) -> tuple[DeploymentRows | None, str]:
        status, etag = fleet.hub.status(prepared.deployment.name, etag, wait)
        fleet.snapshot.fetch(prepared.document.stream)
        stored = _stored_document(fleet, prepared)
        if stored and stored.version >= prepared.document.version:
            step.stop = stored
        return (DeploymentRows(status) if status else None), etag

    return loop.wait(step, loop.Poller(fetch, notify=fleet.ui.print_message), timeout).status


def _stored_document(fleet: Fleet, prepared: PreparedStop) -> SiteStop | None:
    """Return the site's last known stop or start; None if the site was never stopped."""
    stored = fleet.ledger.newest(SiteStop).values()
    return next((each for each in stored if each.stream == prepared.document.stream), None)


def _wait_for_receipt(
    fleet: Fleet, start: SiteStop, workloads: frozenset[str], timeout: float | None
) -> float | None:
    """Wait until a site's devices have received the order of `edgectl start --site`.

    Returns the seconds of ``timeout`` that remain for the next wait, or None if it is None.
    """
    began_at = time.monotonic()
    received = StartReceived(start=start, workloads=workloads)
    hub = fleet.hub
    poller = loop.periodic(lambda: FleetRows(nodes=hub.nodes(), replicas=hub.replicas(start.name)))
    loop.wait(received, poller, timeout)
    return timeout and max(min(timeout, 1.0), timeout - round(time.monotonic() - began_at))


def _warn_of_offline_standbys(fleet: Fleet, stop: SiteStop) -> None:
    devices = sites.require_site(fleet.snapshot.nodes(), stop.site)
    if names := join_truncated(
        e.name for e in devices if not (e.reporting or stop.stream in e.held)
    ):
        risk = "could take over before it learns of the stop from the hub or a neighbour"
        fleet.ui.print_message(f"warning: {names} is offline, and {risk}")
