"""Stops and starts a deployment, at one site or at all, without a new revision."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from edge import placement
from edge.api.deployments import Status
from edge.api.nodes import NodeRow
from edge.documents import Deployment, Document, SiteStop, schemas
from edge.documents.operator_signed import ALL_SITES, ALL_WORKLOADS
from edge.errors import ConfigError, RequestError, TrustError
from edge.model import Workload, conditions
from edge.names import SiteName, deployment_of, matches_site
from edge.placement.slot_kinds import is_active
from edge.rollout.waves import wave_of
from edge.runs import dependencies
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.deploy.revisions import overrides, stopped_sites
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import targets
from edge.tools.ctl.rollout import current_revision, old_revisions
from edge.tools.ctl.waiting import loop, watch
from edge.tools.ctl.waiting.deploy import DeploymentRows, Election
from edge.tools.ctl.waiting.site_stops import (
    CountReached,
    OrderStep,
    SiteStarted,
    SiteStopped,
    covered_replicas,
)
from edge.trust import authority
from edge.util.text_utils import join_truncated

FLEET_ORDER_SCHEMA = 15
"""UNTIL 0.8.0: release 0.6.0 cannot read the order for all sites."""


class PreparedStop(Struct, frozen=True, kw_only=True):
    """A request to stop, start or scale a deployment, prepared but not yet signed."""

    deployment: Deployment
    """The revision in effect, with the workloads of the other revisions that may run."""
    running: Sequence[Deployment]
    """The revision in effect, and then the one that an unfinished rollout replaces."""
    in_use: Sequence[Deployment]
    """The revisions that the sites run, or may get without a further command."""
    newest: int
    """The number of the newest revision."""
    document: SiteStop
    stored: SiteStop | None
    """The order that `document` replaces, unless that is empty."""
    other_stops: Mapping[str, SiteStop]
    """The deployment's other orders, by site."""
    is_stop: bool
    is_lapsed: bool
    """Whether the stored order's signer was removed or has expired."""
    workloads: frozenset[str]
    """The workloads whose replicas the command waits for."""
    count: int = 0
    """The number of replicas, if the request is to scale."""
    prerequisites: tuple[Document, ...] = ()
    """The secrets and voters that new replicas need."""
    warnings: tuple[str, ...] = ()

    @property
    def is_new(self) -> bool:
        """Return False if the same request is in force, so that the command only waits."""
        if self.stored is None:
            return not self.document.is_empty
        stored = replace(
            self.stored, version=self.document.version, issued_at=self.document.issued_at
        )
        return self.is_lapsed or stored != self.document


def prepare(fleet: Fleet, target: str, site: str, *, is_stop: bool, verb: str = "") -> PreparedStop:
    """Prepare the stop or start of ``DEPLOYMENT[/WORKLOAD]``; raise if it cannot work.

    ``site`` may be `ALL_SITES`. ``verb`` names the command in errors, if it is another one.
    """
    verb = verb or ("stop" if is_stop else "start")
    problem = f"cannot {verb} {target}{sites.describe_place(site)}"
    newest = fleet.snapshot.require_deployment(deployment_of(target))
    fleet.require_permitted(newest.name, problem)
    running = _running_revisions(fleet, newest)
    in_use = _revisions_in_use(fleet, newest, running[0], site)
    deployment = _with_all_workloads(*running, *in_use, newest)
    note = ""
    if in_use and (held_at := site_stops.fetch_holds(fleet.snapshot, newest.name).get(site)):
        deployment = replace(newest, workloads=_with_all_workloads(*in_use).workloads)
        note = f"at site {site} (held on revision {held_at})"
    selected = {each.name for each in targets.matching_workloads(deployment, target, note)}
    name = target.partition("/")[2]
    names = _covered_names(in_use, name, site, problem, is_stop=is_stop) if name else set()
    orders = site_stops.fetch_stops(fleet.snapshot, newest.name)
    stored = orders.pop(site, None)
    before = stored if stored and stored.applies_to(deployment.version) else None
    is_retired = before is not None and not is_stop  # its devices may all have moved
    has_devices = site != ALL_SITES and not is_retired
    devices = sites.require_site(fleet.snapshot, site) if has_devices else []
    is_verified = stored is None or site_stops.is_verified(fleet.snapshot, stored)
    if before and (name or before.held_at) and not is_verified:
        advice = "run `edgectl operator countersign` first, or name the whole deployment"
        raise TrustError("not-authorised", f"{problem}: its stop cannot be verified; {advice}")
    document = site_stops.next_stop(fleet, newest, site, before if is_verified else None)
    try:
        change = stopped_sites.after_stop if is_stop else stopped_sites.after_start
        document = replace(document, workloads=change(deployment, site, before, names), until=0)
        _check_devices(document, devices if is_stop else [])
    except ConfigError as error:
        raise ConfigError(f"{problem}: {error}") from error
    inactive = [] if site == ALL_SITES else _stopped_everywhere(fleet, newest, selected)
    if inactive and not is_stop and before is None:
        cause = f"{join_truncated(inactive)} is stopped at all sites"
        raise ConfigError(f"{problem}: {cause}; run `edgectl start {target}` without --site")
    warnings = [
        *(_stop_warnings(newest, document, devices) if is_stop else _start_warnings(inactive))
    ]
    if is_stop and (others := join_truncated(sorted(names - selected))):
        warnings.append(f"this also stops {others}, which is {name} in another revision")
    if before and before.counts and not is_verified:
        warnings.append("the counts of `edgectl scale` cannot be verified, so this ends them")
    lapsed = authority.lapsed_signers(fleet.ledger, document.stream, fleet.now())
    return PreparedStop(
        deployment=deployment,
        running=running,
        in_use=in_use,
        newest=newest.version,
        document=document,
        stored=stored,
        other_stops=orders,
        is_stop=is_stop,
        is_lapsed=bool(lapsed) or not is_verified,
        workloads=frozenset(selected | names).intersection(
            stopped_sites.stoppable_workloads(deployment, site)
        ),
        warnings=tuple(warnings),
    )


def _revisions_in_use(
    fleet: Fleet, newest: Deployment, effective: Deployment, site: str
) -> list[Deployment]:
    """Return the revisions that a site, or any site, runs or may get without a further command.

    That of the site's hold comes first, and otherwise the newest.
    """
    holds = site_stops.fetch_holds(fleet.snapshot, newest.name)
    rows = covered_replicas(fleet.snapshot.replicas(newest.name), site)
    numbers = {number for row in rows for number in (row.revision, row.wanted)}
    numbers.update(number for held, number in holds.items() if site in {held, ALL_SITES})
    if site not in holds:
        numbers.add(effective.version)
        if _may_roll_back(fleet, newest):
            numbers.add(newest.fallback)
    ordered = sorted(numbers - {0}, key=lambda number: (number != holds.get(site), -number))
    revisions = (old_revisions.fetch_for_comparison(fleet, newest, each) for each in ordered)
    return list(filter(None, revisions))


def _may_roll_back(fleet: Fleet, newest: Deployment) -> bool:
    """Return whether a revision may still fail. A late site tests it after the rollout."""
    if not newest.fallback:
        return False
    rollout = fleet.hub.get_rollout_with_encrypted_logs(newest.name)
    if rollout is None or rollout.phase != "done":
        return True
    return any(each.node and not (each.proved or each.unverified) for each in rollout.units)


def _covered_names(
    in_use: Sequence[Deployment], name: str, site: str, problem: str, *, is_stop: bool
) -> set[str]:
    """Return all names of a workload; raise if a stop could leave it running under one of them."""
    doubts = stopped_sites.find_all_names(in_use, name, site)
    if is_stop and doubts[name]:
        raise ConfigError(f"{problem}: {doubts[name]}; without --site, it stops everywhere")
    if is_stop and (doubt := next(filter(None, doubts.values()), "")):
        advice = f"`edgectl stop {in_use[0].name}` stops every workload at all sites"
        raise ConfigError(f"{problem}: {doubt}; {advice}")
    return {name, *(each for each, doubt in doubts.items() if not doubt)}


def _running_revisions(fleet: Fleet, newest: Deployment) -> tuple[Deployment, ...]:
    with suppress(RequestError, TrustError):  # a stop must work without the earlier revision
        return current_revision.fetch_running(fleet, newest, fleet.snapshot.replicas(newest.name))
    return (newest,)


def _with_all_workloads(effective: Deployment, *others: Deployment) -> Deployment:
    workloads: dict[str, Workload] = {}
    for revision in (effective, *others):
        for workload in revision.workloads:
            workloads.setdefault(workload.name, workload)
    return replace(effective, workloads=tuple(workloads.values()))


def _stopped_everywhere(fleet: Fleet, newest: Deployment, selected: set[str]) -> list[str]:
    stopped = overrides.stopped_workloads(newest, fleet.ledger.fleet_order(newest.name))
    return sorted(selected.intersection(stopped))


def find_outdated(fleet: Fleet, deployment: Deployment) -> str:
    """Name the hub or the affected devices, if they cannot read the order for all sites.

    A device is affected if it could run a replica, or is at a site that has one. During the trial
    of an upgrade, it reports the schema of the release to which it may roll back.

    UNTIL 0.8.0: that is release 0.6.0.
    """
    if fleet.snapshot.hub_info().schema < FLEET_ORDER_SCHEMA:
        return "the hub"
    used_sites = {row.site for row in fleet.snapshot.replicas(deployment.name)}
    workloads = overrides.as_started(deployment).workloads

    def is_affected(node: NodeRow) -> bool:
        site = SiteName(node.site)
        problems = (placement.eligible(each, site=site, labels=node.labels) for each in workloads)
        return site in used_sites or not all(problems)

    old = (e for e in fleet.snapshot.nodes() if 0 < e.schema < FLEET_ORDER_SCHEMA)
    return join_truncated(e.name for e in old if e.state != "revoked" and is_affected(e))


def check_has_replicas(fleet: Fleet, prepared: PreparedStop, target: str) -> None:
    """Raise if `edgectl start` could start nothing, because the manifest asks for no replica."""
    started = fleet.ledger.scaled(overrides.as_started(prepared.deployment))
    selected = targets.matching_workloads(started, target)
    if not any(map(is_active, selected)):
        example = f"`edgectl scale {prepared.deployment.name}/{selected[0].name} 1`"
        cause = f"it was deployed with replicas = 0; set a number, such as {example}"
        raise ConfigError(f"cannot start {target}: {cause}")


def _check_devices(stop: SiteStop, devices: list[NodeRow]) -> None:
    """Raise if any of a site's devices runs an edge-node that is too old for ``--site``.

    A device without replicas counts too, because it could take one over and start it.
    """
    required = schemas.required_schema(stop)[0]
    if old := join_truncated(each.name for each in devices if 0 < each.schema < required):
        raise ConfigError(f"edge-node on {old} is too old for --site; upgrade it first")


def _stop_warnings(newest: Deployment, stop: SiteStop, devices: list[NodeRow]) -> Iterator[str]:
    if stop.site == ALL_SITES:
        return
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
    """Sign the order, and wait until the devices have obeyed it; raise on any other outcome."""
    before = None if prepared.is_stop else fleet.hub.status(prepared.deployment.name)[0]
    if prepared.is_new or prepared.prerequisites:
        fleet.submit(*prepared.prerequisites, *([prepared.document] if prepared.is_new else []))
    return wait_for_order(fleet, prepared, before, timeout, allow_unplaced=allow_unplaced)


def wait_for_order(
    fleet: Fleet,
    prepared: PreparedStop,
    before: Status | None,
    timeout: float | None,
    *,
    allow_unplaced: bool,
) -> Status:
    """Wait until the devices have obeyed an order; ``before`` is the status before a start."""
    if before is not None:
        return _wait_for_start(fleet, prepared, before, timeout, allow_unplaced=allow_unplaced)
    step = SiteStopped(
        deployment=prepared.deployment,
        site=prepared.document.site,
        stop=prepared.document,
        workloads=prepared.workloads,
    )
    status = _wait(fleet, prepared, step, timeout)
    _warn_of_offline_standbys(fleet, prepared.document, status)
    return status


def _wait_for_start(
    fleet: Fleet,
    prepared: PreparedStop,
    before: Status,
    timeout: float | None,
    *,
    allow_unplaced: bool,
) -> Status:
    deployment = prepared.deployment
    order = prepared.document
    if signed := site_stops.find_stored(fleet, prepared.document):
        timeout = watch.wait_for_receipt(fleet.hub, signed, prepared.workloads, timeout)
    if prepared.count:
        reached = CountReached(
            deployment=deployment,
            site=order.site,
            stop=order,
            workloads=prepared.workloads,
            count=prepared.count,
            counts=order.counts,
            newest=prepared.newest,
        )
        _wait(fleet, prepared, reached, timeout)
    rolled_back = (e for e in before.replicas if conditions.find(e, conditions.ROLLED_BACK))
    started = SiteStarted(
        deployment=deployment,
        site=order.site,
        stop=order,
        workloads=prepared.workloads,
        verb=f"scaled to {prepared.count}" if prepared.count else "started",
        counts=order.counts if prepared.count else None,
        newest=prepared.newest,
        other_stops=prepared.other_stops,
        allow_unplaced=allow_unplaced,
        known_failures={each.slot for each in before.failures},
        known_rollbacks={each.slot for each in rolled_back},
    )
    status = _wait(fleet, prepared, started, timeout)
    leading = (each for each in deployment.workloads if each.name in prepared.workloads)
    if order.site == ALL_SITES and any(each.leader for each in leading):
        return watch.wait_for_revision(fleet, [Election(deployment=deployment)], timeout)
    return status


def _wait(fleet: Fleet, prepared: PreparedStop, step: OrderStep, timeout: float | None) -> Status:
    """Wait for one step of an order; return the deployment's status.

    Each poll also fetches the newest version of the order and passes it to ``step``, which can then
    notice that another command has replaced this one.
    """

    def fetch(etag: str, wait: float) -> tuple[DeploymentRows | None, str]:
        status, etag = fleet.hub.status(prepared.deployment.name, etag, wait)
        fleet.snapshot.fetch(prepared.document.stream)
        stored = site_stops.find_stored(fleet, prepared.document)
        if stored and stored.version >= prepared.document.version:
            step.stop = stored
        return (DeploymentRows(status) if status else None), etag

    return loop.wait(step, loop.Poller(fetch, notify=fleet.ui.print_message), timeout).status


def _warn_of_offline_standbys(fleet: Fleet, stop: SiteStop, status: Status) -> None:
    movable = (e for e in status.replicas if stop.stops(e.slot) and "@" not in e.slot)
    stopped = {each.site for each in movable} if stop.site == ALL_SITES else {stop.site}
    devices = (e for e in fleet.snapshot.nodes() if e.site in stopped and e.state != "revoked")
    if names := join_truncated(
        e.name for e in devices if not (e.reporting or e.held.get(stop.stream, 0) >= stop.version)
    ):
        risk = "could take over before it learns of the stop from the hub or a neighbour"
        fleet.ui.print_message(f"warning: {names} is offline, and {risk}")
