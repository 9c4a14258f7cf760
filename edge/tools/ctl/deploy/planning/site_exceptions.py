"""Carries a deployment's held and stopped sites into its next revision."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import ALL_SITES
from edge.errors import ConfigError, RequestError, TrustError
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.deploy.revisions import overrides, stopped_sites, stored_holds
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.rollout import current_revision
from edge.util.text_utils import join_truncated


def with_holds(fleet: Fleet, request: DeployRequest) -> DeployRequest:
    """Return a deploy request with the holds that are stored in the current revision.

    A hold is left out once an order has replaced it. UNTIL 0.8.0: only release 0.6.0 stores holds.
    """
    if request.sets_holds:
        return request
    newest = fleet.snapshot.newest_revision(request.name)
    is_verified = fleet.snapshot.unverified_deployment(request.name) is None
    source = _revision_in_force(fleet, newest) if newest and is_verified else newest
    ends_holds = request.is_as_written and not (is_verified or request.is_temporary)
    if source is None or not source.held_sites or ends_holds:
        return replace(request, workloads=stored_holds.without_holds(request.workloads))
    if not (is_verified or request.is_dry):  # a stolen key may have chosen the held images
        problem = f"revision {source.version} cannot be verified, and it holds a site"
        advice = "run `edgectl operator countersign`, or end its holds with --as-written"
        raise TrustError("not-authorised", f"cannot deploy {source.name}: {problem}; {advice}")
    for site in site_stops.fetch_holds(fleet.snapshot, request.name):
        source = replace(source, workloads=stored_holds.release_site(source.workloads, site))
    try:
        return replace(request, workloads=stored_holds.carry_holds(source, request.workloads))
    except ConfigError as error:
        raise ConfigError(f"cannot deploy {request.name}: {error}") from error


def find_unreachable_stop(fleet: Fleet, before: Deployment | None, after: Deployment) -> str:
    """Return why a revision cannot stop workloads everywhere, or "". A held site would miss it.

    UNTIL 0.8.0: `edgectl stop` signs a revision while a device runs release 0.6.0.
    """
    earlier = overrides.stopped_workloads(before) if before else []
    if set(overrides.stopped_workloads(after)).issubset(earlier):
        return ""
    held = join_truncated(site_stops.fetch_holds(fleet.snapshot, after.name))
    return held and f"this stop would not reach the held site {held}; stop each site with --site"


def _revision_in_force(fleet: Fleet, newest: Deployment) -> Deployment:
    """Return the revision whose site holds apply: the newest, or after a rollback its target.

    So if the revision that ended a hold has been rolled back, the site is still held.
    """
    assigned = ((row.deployment, row.wanted) for row in fleet.snapshot.replicas())
    if newest.fallback and (newest.name, newest.fallback) in assigned:
        with suppress(RequestError, TrustError):
            return current_revision.fetch_current(fleet, newest).effective
    return newest


def current_stops(
    fleet: Fleet, request: DeployRequest, revision: Deployment
) -> dict[str, SiteStop]:
    """Return the stop orders that will apply to a revision, by site.

    Those from before a deletion do not, because the revision ends them.
    """
    if fleet.snapshot.newest_revision(revision.name) is None:
        return {}
    return {
        site: stop
        for site, stop in site_stops.fetch_stops(fleet.snapshot, revision.name).items()
        if (stop.workloads or stop.held_at) and stop.applies_to(revision.version)
        if site != ALL_SITES or not request.ends_fleet_order
    }


def ending_order(fleet: Fleet, revision: Deployment, *, is_new: bool) -> SiteStop | None:
    """Return the order with which a deploy ends `edgectl stop` and `scale`, if it needs one.

    With a new revision, it goes on applying to the earlier ones. A stopped replica then starts
    only when the rollout updates it, and stops again in a rollback.
    """
    before = site_stops.fetch_stops(fleet.snapshot, revision.name).get(ALL_SITES)
    if before is None or not before.applies_to(revision.version):
        return None
    if is_new and site_stops.is_verified(fleet.snapshot, before):
        repeated = site_stops.next_stop(fleet, revision, ALL_SITES, before)
        return replace(repeated, until=revision.version)
    return site_stops.next_stop(fleet, revision, ALL_SITES)


def choose_canaries(
    revision: Deployment, stops: Mapping[str, SiteStop], devices: Sequence[RolloutDevice]
) -> list[RolloutDevice]:
    """Return the devices that may be canaries: those at sites that are neither held nor stopped.

    If every site is held or stopped, return the devices that still run a workload which is itself
    neither held nor stopped.
    """
    exempt = {*revision.held_sites, *stops}
    unaffected = [] if ALL_SITES in stops else [e for e in devices if e.site not in exempt]
    return unaffected or [
        each
        for each in devices
        if any(_can_test(revision, name, each.site, stops) for name in each.workloads)
    ]


def has_canaries(
    revision: Deployment, stops: Mapping[str, SiteStop], placed: Iterable[tuple[str, str]]
) -> bool:
    """Return whether any replica can test a revision, because it is neither held nor stopped.

    ``placed`` has the workload name and the site of each replica.
    """
    return any(_can_test(revision, name, site, stops) for name, site in placed)


def _can_test(revision: Deployment, name: str, site: str, stops: Mapping[str, SiteStop]) -> bool:
    workload = revision.workloads_by_name[name]
    is_stopped = bool(workload.every) and site in stops and stops[site].includes(name)
    is_stopped |= ALL_SITES in stops and stops[ALL_SITES].includes(name)
    is_held = site in stops and stops[site].held_at > 0
    return not (is_stopped or is_held or workload.held_program(site))


def check_stops(stops: Iterable[SiteStop], before: Deployment | None, after: Deployment) -> None:
    """Raise if a new revision conflicts with an `edgectl stop` that stays in force."""
    for stop in (each for each in stops if not each.held_at):
        if conflict := stopped_sites.describe_conflict(before or after, after, stop):
            raise ConfigError(f"cannot deploy {after.name}: {conflict}")


def stop_documents(
    fleet: Fleet, before: Deployment | None, after: Deployment
) -> Iterator[SiteStop]:
    """Yield the stop orders that must be submitted with the new revision ``after``.

    If a deleted deployment is created again, these orders end its old stops. If the deployment's
    scope changes, they repeat the current stops under the new scope. Otherwise there are none.
    """
    is_unchanged = before.scope == after.scope if before else after.version == 1
    if is_unchanged:
        return
    for site, stop in site_stops.fetch_stops(fleet.snapshot, after.name).items():
        if before is None:
            yield site_stops.next_stop(fleet, after, site)
        elif site_stops.is_verified(fleet.snapshot, stop):  # the others await a countersignature
            yield site_stops.next_stop(fleet, after, site, stop)


def describe_exceptions(revision: Deployment, stops: Mapping[str, SiteStop]) -> Iterator[str]:
    """Yield the notes that name a revision's held sites and its stopped sites."""
    holds = revision.held_sites | {site: e.held_at for site, e in stops.items() if e.held_at}
    if names := join_truncated(f"{site} (revision {number})" for site, number in holds.items()):
        yield f"held sites are not updated: {names}"
    at_sites = (each for each in stops.values() if each.site != ALL_SITES and each.workloads)
    if names := join_truncated(map(stopped_sites.describe_stop, at_sites)):
        yield f"stopped sites stay stopped: {names}"
