"""Checks changes of the sites' values against the deployments, and waits until they have spread."""

from collections.abc import Iterator, Mapping
from functools import partial

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, SiteRecord
from edge.model import substitution
from edge.restarts import secret_rotation
from edge.tools.ctl.apply.site_plan import SitePlan, SiteProblem
from edge.tools.ctl.deploy.fitting import site_values
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.deploy import Rotation
from edge.tools.ctl.waiting.value_spread import ValueSpread


def new_records(planned: SitePlan) -> dict[str, SiteRecord]:
    return {each.site: each for each in planned.documents if isinstance(each, SiteRecord)}


def _users(fleet: Fleet) -> list[Deployment]:
    """Return the deployments that use values of the sites."""
    deployments = fleet.snapshot.deployments().values()
    return [each for each in deployments if site_values.all_site_keys(each.workloads)]


def find_problems(fleet: Fleet, planned: SitePlan) -> Iterator[SiteProblem]:
    """Yield the changes that would stop a replica: an invalid value, or a missing one."""
    records = new_records(planned)
    for deployment in _users(fleet) if records else []:
        removed = {}
        for site, record in records.items():
            before = fleet.ledger.site_values(site)
            after = record.texts
            invalid = site_values.find_invalid_values(
                deployment.workloads, deployment.rollout, site, after
            )
            for key, problem in dict.fromkeys(invalid):
                if before.get(key) != after[key]:
                    text = f"deployment {deployment.name} uses @{{{key}}}, and {problem}"
                    yield SiteProblem(site, _column(key), text)
            if keys := before.keys() - after.keys():
                removed[site] = keys
        if removed:
            yield from dict.fromkeys(_needed_values(fleet, deployment, removed))


def _needed_values(
    fleet: Fleet, deployment: Deployment, removed: Mapping[str, set[str]]
) -> Iterator[SiteProblem]:
    labels = {each.name: each.labels for each in fleet.snapshot.nodes()}
    for row in fleet.snapshot.replicas(deployment.name):
        workload = deployment.workloads_by_name.get(row.workload)
        if not (workload and row.node and row.site in removed):
            continue
        from_labels = labels.get(row.node, {}).keys() - workload.site_values.keys()
        for key in sorted((removed[row.site] & substitution.site_keys(workload)) - from_labels):
            problem = f"{deployment.name}/{workload.name} needs @{{{key}}}"
            yield SiteProblem(row.site, _column(key), f"{problem}; first deploy it without that")


def _column(key: str) -> str:
    return key if key == substitution.TIMEZONE_KEY else f"values.{key}"


def await_spread(fleet: Fleet, planned: SitePlan, timeout: float | None) -> CommandExit | None:
    """Wait until the replicas are healthy with a submitted plan's values; return any error.

    An unfinished earlier change at one of its sites counts too, so that a command can be repeated.
    """
    signed = fleet.ledger.newest(SiteRecord)
    unchanged = (each.site for each in planned.changes if each.action == "unchanged")
    changed: dict[str, set[str]] = {
        e: set() for e in unchanged if e in signed and signed[e].changed_in
    }
    for site, record in new_records(planned).items():
        if record.changed_in:
            changed[site] = {key for key, e in record.changed_in.items() if e == record.version}
    if not changed:
        return None
    fleet.snapshot.refresh()
    rotations = list(_rotations(fleet, changed))
    if not rotations:
        return None
    poller = loop.Poller(partial(fleet.hub.list_replicas_if_changed, ""))
    try:
        loop.wait(ValueSpread(rotations=rotations), poller, timeout)
    except CommandExit as error:
        return CommandExit(error.code, f"the values are signed, but not in effect: {error}")
    return None


def _rotations(fleet: Fleet, changed: Mapping[str, set[str]]) -> Iterator[Rotation]:
    """Yield what to wait for in each deployment. ``changed`` has the changed keys by site."""
    for deployment in _users(fleet):
        keys = secret_rotation.value_keys(deployment)
        rows = fleet.snapshot.replicas(deployment.name)
        users = [e for e in rows if e.rotation and e.workload in keys and e.site in changed]
        users = [e for e in users if keys[e.workload] & changed[e.site] or _is_unfinished(e)]
        if users:
            workloads = {row.workload for row in users}
            yield Rotation(
                deployment=deployment, workloads=workloads, slots={e.slot for e in users}
            )


def _is_unfinished(row: ReplicaRow) -> bool:
    return row.rotation != "current" and row.state != "unknown"
