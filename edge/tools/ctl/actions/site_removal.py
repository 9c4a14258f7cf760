"""Stops a site, revokes its devices, and removes what the fleet stores about it.

Each function reads what is left to do from the fleet, so that it can be repeated.
"""

from collections.abc import Collection, Iterator, Sequence

from edge.api.nodes import ReplicaRow
from edge.api.series import SeriesRow
from edge.documents import Document, Maintenance
from edge.model import conditions
from edge.secrets import secret_values
from edge.tools.ctl.actions import stops
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.deploy.revisions import stopped_sites
from edge.tools.ctl.fleet import former_devices
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.revocations import build_next_revocation_list
from edge.tools.ctl.secrets import removal
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.operation import Precondition
from edge.tools.ctl.waiting.site_stops import RUNNING_STATES
from edge.trust import Ledger
from edge.util.text_utils import join_truncated

MAX_POLL_INTERVAL = 5.0  # seconds


def all_devices(fleet: Fleet, site: str) -> dict[str, str]:
    """Map the names of a site's devices to their IDs. Only the hub knows the revoked ones."""
    signed = fleet.snapshot.devices()
    listed = {
        e.name: e.id for e in fleet.snapshot.nodes() if e.site == site and e.name not in signed
    }
    return listed | {name: each.id for name, each in signed.items() if each.site == site}


def revoked_devices(fleet: Fleet, site: str) -> dict[str, str]:
    """Map the IDs of a site's revoked devices to their names.

    The hub lists only the newest device of each name, so the replaced ones are looked up.
    """
    listed = {
        e.id: e.name for e in fleet.snapshot.nodes() if e.site == site and e.state == "revoked"
    }
    replaced = {
        device.id: name
        for name in all_devices(fleet, site)
        for device in former_devices.find_former_devices(fleet, name)
        if device.site == site
    }
    return listed | replaced


def own_values(fleet: Fleet, site: str) -> set[str]:
    """Return the names of the secret values of a site and of its devices."""
    fleet.snapshot.secrets()
    owners = {("site", site), *(("node", name) for name in all_devices(fleet, site))}
    stored = removal.stored_values(fleet)
    return {name for name in stored if secret_values.split_value_name(name)[1:] in owners}


def list_series(fleet: Fleet, site: str) -> list[SeriesRow]:
    return [each for each in fleet.hub.list_series({"expired": "1"}) if each.site == site]


def running_replicas(rows: Sequence[ReplicaRow], nodes: Collection[str]) -> list[ReplicaRow]:
    """Return the replicas on these devices that run, or could start."""
    local = (each for each in rows if each.node in nodes)
    return [e for e in local if not conditions.is_stopped(e) or e.state in RUNNING_STATES]


def stop_site(fleet: Fleet, site: str, nodes: Collection[str], timeout: float | None) -> None:
    """Stop every deployment at a site, and wait until nothing runs on the devices ``nodes``."""
    placed = {
        e.deployment for e in fleet.snapshot.replicas() if e.site == site and "." not in e.slot
    }
    prepared = [
        stops.prepare(fleet, name, site, is_stop=True)
        for name, deployment in fleet.snapshot.deployments().items()
        if name in placed or stopped_sites.stoppable_workloads(deployment, site)
    ]
    if orders := [each.document for each in prepared if each.is_new]:
        fleet.submit(*orders)

    def describe_running(rows: Sequence[ReplicaRow]) -> str:
        slots = join_truncated(each.slot for each in running_replicas(rows, nodes))
        return slots and f"waiting for {slots} to stop"

    stopped = Precondition(
        name=f"site {site}", obstacle=describe_running, max_interval=MAX_POLL_INTERVAL
    )
    loop.wait(stopped, loop.periodic(fleet.hub.replicas), timeout)
    fleet.snapshot.refresh_rows()


def revoke_site(fleet: Fleet, site: str, devices: Collection[str]) -> tuple[str, ...]:
    """Revoke the devices with these IDs, and the site's join tokens; return the tokens' IDs."""
    ledger = fleet.ledger
    own = {each.id for each in ledger.vouchers.values() if each.site == site}
    tokens = tuple(sorted(own - ledger.closed - _shared_tokens(ledger, site).keys()))
    if devices or tokens:
        fleet.submit(build_next_revocation_list(fleet, tuple(devices), tokens))
    return tokens


def _shared_tokens(ledger: Ledger, site: str) -> dict[str, str]:
    """Map tokens to a device that is now at another site, and would be revoked with them."""
    return {
        enrolled.member.voucher: enrolled.member.name
        for device, enrolled in ledger.members.items()
        if not ledger.is_revoked(device) and ledger.site_of(device) != site
    }


def forget_site(fleet: Fleet, site: str) -> Iterator[str]:
    """Remove what a later site of this name would inherit, and yield a line for each part.

    Call this once the devices are revoked, because it ends the stops.
    """
    for link in (each for each in fleet.hub.list_dashboard_links() if each.site == site):
        fleet.hub.revoke_dashboard_link(link.name)
        yield f"revoked the dashboard link {link.name}"
    series = list_series(fleet, site)
    for source, sensor in sorted({(each.source, each.sensor) for each in series}):
        fleet.hub.delete_series({"source": source, "sensor": sensor})
    if series:
        yield f"deleted the readings of {len(series)} series"
    if names := own_values(fleet, site):
        fleet.submit(*removal.build_removals(fleet, names))
        yield f"removed the secrets {join_truncated(sorted(names))}"
    if orders := [*_end_orders(fleet, site)]:
        fleet.submit(*orders)
        yield "ended its stops, holds and maintenance"


def _end_orders(fleet: Fleet, site: str) -> Iterator[Document]:
    for name, deployment in fleet.snapshot.deployments().items():
        if site in site_stops.fetch_stops(fleet.snapshot, name):
            yield site_stops.next_stop(fleet, deployment, site)
    now = fleet.now()
    if site in fleet.snapshot.documents("maintenance/").quiet(now):
        version = fleet.store.next_document_version(f"maintenance/{site}")
        yield Maintenance(
            fleet=fleet.context.fleet, site=site, version=version, until=now, issued_at=now
        )


def describe_references(fleet: Fleet, site: str) -> Iterator[str]:
    """Yield a line for each thing that still names a removed site, and only its owner can edit."""
    ledger = fleet.snapshot.documents("voters/")
    for name, deployment in fleet.snapshot.deployments().items():
        workloads = deployment.workloads
        tables = (e for w in workloads for e in (*w.value_tables.values(), *w.site_values.values()))
        if any(site in e.sites for e in workloads) or any(site in e.site for e in tables):
            yield f"its name in the file of {name}: edit and deploy that, or delete {name}"
        if site in deployment.held_sites:  # UNTIL 0.8.0: a hold of release 0.6.0
            command = f"edgectl rollout hold {name} --site {site} --off"
            yield f"its hold in the revision of {name}: run `{command}`"
    for token, node in _shared_tokens(ledger, site).items():
        voucher = ledger.vouchers[token]
        is_open = fleet.now() < voucher.closes_at and len(ledger.uses[token]) < voucher.uses
        if voucher.site == site and is_open:
            yield f"the open join token {token}: `edgectl token revoke` would revoke {node} too"
    for operator in (each for each in ledger.operators.values() if site in each.scope.sites):
        yield f"its name in the scope of operator {operator.name}: see `edgectl operator`"
    if site in ledger.voters:
        yield "its list of voters: a new site of this name needs `edgectl site voters`"
