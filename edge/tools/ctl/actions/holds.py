"""`edgectl rollout hold`: signs the revision on which a site stays, and no new revision."""

from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import NodeRow
from edge.documents import Control, Deployment, SiteStop, schemas
from edge.documents.operator_signed import ALL_SITES
from edge.errors import ConfigError, TrustError
from edge.model.substitution import workload_at_site
from edge.names import matches_site
from edge.rollout.replacement import can_keep_container
from edge.rollout.waves import wave_of
from edge.tools.ctl.actions import hold_data
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.deploy.revisions import overrides, stopped_sites, undo, wave_resolution
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import not_found
from edge.tools.ctl.rollout import current_revision, old_revisions
from edge.tools.ctl.rollout.current_revision import CurrentRevision
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.site_holds import HoldApplied, HoldRows, is_changing
from edge.trust import authority
from edge.util.text_utils import join_truncated


class PreparedHold(Struct, frozen=True, kw_only=True):
    """A request to begin, move or end a site's hold, prepared but not yet signed."""

    current: CurrentRevision
    order: SiteStop
    is_new: bool
    """False if the same order is in force, so that the command only waits."""
    warnings: tuple[str, ...] = ()


def prepare(  # noqa: PLR0913 - one parameter for each option
    fleet: Fleet, name: str, site: str, to: int | None, *, is_off: bool, leaves_data: bool = False
) -> PreparedHold:
    """Prepare the order that holds a site on revision ``to``, or on the one that it runs."""
    problem = f"cannot {'end the hold of' if is_off else 'hold'} {name} at site {site}"
    newest = fleet.snapshot.require_deployment(name)
    if fleet.ledger.scaled(newest) not in fleet.permitted_deployments():
        advice = "ask an operator who may deploy it"
        raise TrustError(
            "out-of-scope", f"{problem}: it is outside your permission scope; {advice}"
        )
    current = current_revision.fetch_current(fleet, newest)
    before = site_stops.fetch_stops(fleet.snapshot, name).get(site)
    if before and not site_stops.is_verified(fleet.snapshot, before):
        advice = "run `edgectl operator countersign` first"
        raise TrustError("not-authorised", f"{problem}: its order cannot be verified; {advice}")
    held_at = before.held_at if before else 0
    is_retired = is_off and (held_at or site in current.effective.held_sites)  # devices may be gone
    devices = [] if is_retired else sites.require_site(fleet.snapshot, site)
    revision = 0 if is_off else to or held_at or _running_revision(fleet, current, site)
    order = replace(site_stops.next_stop(fleet, newest, site, before), held_at=revision)
    warnings = []
    if revision and revision != held_at:
        _check_devices(fleet, order, devices, problem)
        warnings += _check_revision(fleet, newest, order, problem)
        warnings += _canary_warnings(current, order, devices)
    if (to or is_off) and revision != held_at:
        source = held_at or _running_revision(fleet, current, site)
        numbers = (source, revision or current.effective.version)
        old, new = (old_revisions.fetch_for_comparison(fleet, newest, each) for each in numbers)
        if old and new and old.version != new.version:
            warnings += _check_stops(fleet, site, old, new, problem)
            change = (old, new)
            warnings += hold_data.check_data(fleet, order, change, problem, leaves_data=leaves_data)
    is_lapsed = before and authority.lapsed_signers(fleet.ledger, order.stream, fleet.now())
    is_new = revision != held_at or bool(is_lapsed)
    return PreparedHold(current=current, order=order, is_new=is_new, warnings=tuple(warnings))


def _check_stops(
    fleet: Fleet, site: str, old: Deployment, new: Deployment, problem: str
) -> list[str]:
    """Raise if a site would start a stopped workload as it goes from one revision to another.

    If a deploy has ended that stop, and the site only follows now, return a warning instead.
    """
    orders = site_stops.fetch_stops(fleet.snapshot, old.name)
    ended = set(overrides.stopped_workloads(old, orders.get(ALL_SITES)))
    for stop in (orders[each] for each in (site, ALL_SITES) if each in orders):
        if stop.applies_to(new.version):
            if conflict := stopped_sites.describe_conflict(old, new, stop):
                raise ConfigError(f"{problem}: {conflict}")
            ended = {each for each in ended if not stop.includes(each)}
    names = join_truncated(sorted(ended.difference(overrides.stopped_workloads(new))))
    effect = f"revision {new.version} ends that at site {site}"
    return [f"{names} was stopped with `edgectl stop`; {effect}"] if names else []


def _running_revision(fleet: Fleet, current: CurrentRevision, site: str) -> int:
    """Return the newest revision that has changed a site's containers, or else the current one.

    So a half-updated site finishes its update, and no old program opens migrated data. A revision
    does not count if it is being rolled back, or awaits its blue-green promotion.
    """
    newest = current.newest
    rows = sites.replicas_at(fleet.snapshot.replicas(newest.name), site)
    running = {(min(row.revision, row.wanted or row.revision), row.workload) for row in rows}
    is_unpromoted = not current.is_done and wave_resolution.awaits_promotion(newest, None)
    is_rejected = current.is_rolled_back or is_unpromoted
    numbers = sorted({number for number, _ in running} - {0, newest.version if is_rejected else 0})
    if not numbers[1:]:
        return max(numbers, default=newest.fallback if is_rejected else newest.version)
    revisions = {e: old_revisions.fetch_unverified_revision(fleet, newest.name, e) for e in numbers}

    def keeps_container(name: str, *pair: int) -> bool:
        specs = (each.workloads_by_name.get(name) for e in pair if (each := revisions[e]))
        local = [workload_at_site(each, site) for each in specs if each]
        return len(local) == len(pair) and can_keep_container(local[0], local[1])

    for candidate in numbers[:-1]:  # a replica takes a revision early if that does not change it
        later = ((number, name) for number, name in running if number in numbers[1:])
        if all(keeps_container(name, candidate, e) for e, name in later if e > candidate):
            return candidate
    return numbers[-1]


def _open_next_wave(fleet: Fleet, current: CurrentRevision, order: SiteStop) -> Control | None:
    """Return the command that lets a rollout go on, if its wave would wait only for held sites.

    The first wave is skipped only if no other site is left, because nothing has passed before it.
    """
    newest = current.newest
    rollout = current.rollout
    is_moving = rollout is not None and rollout.phase in {"rolling", "waiting"}
    if not (rollout and newest.rollout and is_moving) or order.held_at in {0, newest.version}:
        return None
    others = [unit for unit in rollout.units if unit.site != order.site]
    opened = [unit for unit in others if unit.wave <= rollout.wave]
    is_emptied = all(unit.wave < rollout.wave for unit in opened) and any(e.proved for e in opened)
    if rollout.wave == rollout.waves or (others and not is_emptied):
        return None
    stream = f"control/{newest.name}"
    before = fleet.snapshot.documents(stream, warn=False).controls.get(newest.name)
    command = Control(
        fleet=newest.fleet,
        name=newest.name,
        version=fleet.store.next_document_version(stream),
        target=newest.version,
        action="resume",
        issued_at=fleet.now(),
        wave=rollout.wave if others else rollout.waves - 1,  # it counts from 0
        scope=newest.scope,
    )
    if before is None or before.target != newest.version:
        return command
    return replace(command, action=before.action, emergency=before.emergency)


def _check_devices(fleet: Fleet, order: SiteStop, devices: list[NodeRow], problem: str) -> None:
    """Raise if the hub or a device of the site cannot read the order.

    UNTIL 0.8.0: that is release 0.6.0. A device on trial reports the schema of that release too.
    """
    required = schemas.required_schema(order)[0]
    old = [each.name for each in devices if 0 < each.schema < required]
    if fleet.snapshot.hub_info().schema < required:
        old.insert(0, "the hub")
    if old:
        cause = f"release {schemas.OLDEST_RELEASE} cannot read a hold"
        raise ConfigError(f"{problem}: {cause}; first finish the upgrade of {join_truncated(old)}")


def _check_revision(fleet: Fleet, newest: Deployment, order: SiteStop, problem: str) -> list[str]:
    """Raise if a site cannot be held on the order's revision; return the warnings about it."""
    number = order.held_at
    rows = fleet.hub.revisions(newest.name)
    row = next((each for each in rows if each.version == number), None)
    if row is None or any(each.deleted and each.version >= number for each in rows):
        advice = f"pass --to with one from `edgectl rollout history {newest.name}`"
        raise not_found(f"{problem}: the hub has no revision {number}; {advice}")
    revision = newest
    if number != newest.version:
        revision = old_revisions.fetch_revision(fleet, newest, number, rows)
    if not any(matches_site(each.sites, order.site) for each in revision.workloads):
        raise ConfigError(f"{problem}: `sites` leaves the site out of revision {number}")
    if row.is_rolled_back or order.site in row.failed_sites:
        return [f"revision {number} of {newest.name} {undo.describe_failure(row)}"]
    return []


def _canary_warnings(
    current: CurrentRevision, order: SiteStop, devices: list[NodeRow]
) -> Iterator[str]:
    newest = current.newest
    rollout = newest.rollout
    if not (rollout and rollout.waves[1:]):
        return
    if all(wave_of(newest.name, rollout, each.name, each.site) for each in devices):
        return
    advice = f"deploy {newest.name} again to choose another"
    units = current.rollout.units if current.rollout else ()
    is_awaited = any(unit.site != order.site for unit in units) and order.held_at != newest.version
    if is_awaited and not (current.has_passed or current.is_rolled_back):
        yield f"{order.site} is the canary of revision {newest.version}, which may stall; {advice}"
    elif newest.grant:
        yield f"{order.site} is the canary of deploy keys, whose releases may stall; {advice}"


def submit(fleet: Fleet, prepared: PreparedHold, timeout: float | None) -> None:
    """Sign the order, and wait until the site's devices have obeyed it; raise if they do not."""
    order = prepared.order
    name = order.name
    before = sites.replicas_at(fleet.snapshot.replicas(name), order.site)
    if prepared.is_new:
        command = _open_next_wave(fleet, prepared.current, order)
        fleet.submit(order, *([command] if command else []))
    if (stored := site_stops.find_stored(fleet, order)) is None:
        return  # the site was never held
    hub = fleet.hub

    def fetch() -> HoldRows:
        nodes = hub.nodes()  # first, so that no status is older than a confirmation
        rollout = None if order.held_at else hub.get_rollout_with_encrypted_logs(name)
        return HoldRows(nodes=nodes, status=hub.status(name)[0], rollout=rollout)

    unchanged = {(row.slot, row.revision) for row in before if not is_changing(row)}
    loop.wait(HoldApplied(order=stored, unchanged=unchanged), loop.periodic(fetch), timeout)
