"""The fleet snapshot that is built once and shared by all dashboard viewers.

Pages are built from it without walking thousands of devices again. It is rebuilt when
something changes, within a time budget.
"""

from collections.abc import Mapping, Sequence
from datetime import UTC, tzinfo

from msgspec import Struct, field, structs

from edge import health, trust
from edge.api.alerts import AlertRow
from edge.api.hub import Event, HubRow
from edge.api.nodes import DOWN_STATES, ReplicaRow, VoucherRow
from edge.health import FleetRows, Kind, Problem
from edge.health.addresses import SiteAddress, list_addresses
from edge.names import site_and_number
from edge.trust.sites import existing_sites
from hub.api import health_rows, rollout_rows
from hub.dashboard.model import deployments, devices, failures, jobs, replicas
from hub.dashboard.model.deployments import DeploymentSummary
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.failures import DeviceFailure
from hub.dashboard.model.jobs import JobSummary
from hub.dashboard.model.replicas import ReplicaSummary
from hub.fleet.devices import liveness_known_at
from hub.keys import enrolment
from hub.store.state import HubState
from hub.telemetry.history import MetricsHistory


class DashboardExtras(Struct, frozen=True, kw_only=True):
    """Dashboard data that is not part of the hub's fleet state."""

    version: str = ""
    """The hub's version."""
    url: str = ""
    hubs: tuple[HubRow, ...] = ()
    """The leader and its followers, if there are several hubs."""
    zone: tzinfo = UTC
    """The hub's time zone."""
    events: tuple[Event, ...] = ()
    """The most recent events, oldest first."""
    alerts: tuple[AlertRow, ...] = ()
    """The active alerts, oldest first."""
    metrics: MetricsHistory | None = None
    """The last day of device metrics."""


class DashboardSnapshot(Struct, frozen=True, kw_only=True):
    """The fleet's state, prepared for the dashboard's pages."""

    fleet: str
    taken_at: float
    rollouts: rollout_rows.RolloutSnapshot
    """The full fleet and rollout state, for pages about a single device or deployment."""
    rows: FleetRows
    extras: DashboardExtras = field(default_factory=DashboardExtras)
    known_at: float = 0.0
    """When a restarted hub will know which devices are offline; 0.0 if it already knows."""
    listens_since: float = 0.0
    """When the hub started to receive device messages; infinity while it is not receiving."""
    recovering: str = ""
    """Describes the data that a hub restored from a backup is still recovering from devices."""
    devices: Mapping[str, DeviceSummary] = field(default_factory=dict)
    replicas: Mapping[str, ReplicaSummary] = field(default_factory=dict)
    """Replica ID → that replica's summary."""
    problems: tuple[Problem, ...] = ()
    """The problems that need attention."""
    addresses: Mapping[str, SiteAddress] = field(default_factory=dict)
    """Site → the state of its floating address."""
    sites: frozenset[str] = frozenset()
    """The names of all sites, including those without a device."""
    deployments: tuple[DeploymentSummary, ...] = ()
    jobs: tuple[JobSummary, ...] = ()
    failures: Sequence[DeviceFailure] = ()
    """Device failures that other devices at the same site detected, newest first."""
    tokens: tuple[VoucherRow, ...] = ()
    active_relay_ports: frozenset[int] = frozenset()
    """The UDP relay ports that carry traffic between two sites."""
    maintenance: Mapping[str, float] = field(default_factory=dict)
    """Name of each site under maintenance → the time at which its maintenance ends."""
    unapproved_devices: tuple[DeviceSummary, ...] = ()
    """The pending devices, then those that need approval for a secret or a copy of data."""
    shows_values: bool = False
    """Whether the viewer is an operator, who may see each site's values, and notes."""

    @property
    def lacks_broker(self) -> bool:
        return any(each.kind is Kind.BROKER_UNREACHABLE for each in self.problems)

    @property
    def write_failed_at(self) -> float:
        """Return since when the hub cannot store changes, or 0.0 if it can."""
        failures = (e for e in self.extras.alerts if e.kind == "hub-write-failed")
        return min((e.began_at for e in failures if not e.is_resolving), default=0.0)

    @property
    def is_stale(self) -> bool:
        """Return whether all states may be out of date, as `edgectl status` does."""
        return bool(self.lacks_broker or self.write_failed_at or self.recovering)

    @property
    def alerting_sites(self) -> set[str]:
        """Return the sites with an alert that needs attention, whatever their devices' states."""
        active = (e for e in self.extras.alerts if not (e.is_resolving or e.is_advisory))
        return {site for alert in active for site in alert.sites} - self.maintenance.keys()

    @property
    def pending_devices(self) -> tuple[DeviceSummary, ...]:
        """Return the devices that run nothing until they are approved."""
        return tuple(each for each in self.devices.values() if each.state == "pending")

    def site_of(self, row: ReplicaRow) -> str:
        """Return a replica's site. That of an unscheduled one may follow from its name."""
        if row.site:
            return row.site
        device = self.devices.get(row.replica.partition("@")[2])
        return device.site if device else site_and_number(row.slot)[0]

    def problem_sites(self, problem: Problem) -> set[str]:
        """Return the affected sites; "" stands for a part that belongs to no site."""
        return set(map(self.site_of, problem.replicas)) or {problem.subject.site}

    def site_devices(self, site: str) -> list[DeviceSummary]:
        """Return a site's devices, except revoked ones."""
        return [e for e in self.devices.values() if e.site == site and e.state != "revoked"]


def take_snapshot(state: HubState, extras: DashboardExtras, now: float) -> DashboardSnapshot:
    """Return the dashboard's snapshot as of ``now``."""
    view = rollout_rows.take_rollout_snapshot(state, now)
    rows = health_rows.collect_rows(state, now, view)
    problems = tuple(each for each in health.find_problems(rows) if each.needs_attention)
    states = {row.name: row.state for row in rows.nodes}
    kept = {name: state.cache.history.deployments(name) for name in state.ledger.deployments}
    slots = replicas.summarise_replicas(rows.replicas, states, problems, extras.alerts, kept)
    summaries = devices.summarise_devices(view.fleet, rows, slots)
    failed = failures.find_failures(extras.events)
    return DashboardSnapshot(
        fleet=state.ledger.fleet,
        taken_at=now,
        extras=extras,
        known_at=liveness_known_at(state.ledger, state.device_liveness_data),
        listens_since=state.subscribed_since,
        recovering=state.recovery.summary,
        devices=_with_last_contact(summaries, failed, extras.metrics, now),
        unapproved_devices=_unapproved_devices(rows, problems, summaries),
        replicas=slots,
        problems=problems,
        addresses={each.site: each for each in list_addresses(rows)},
        sites=frozenset(existing_sites(state.ledger)),
        deployments=deployments.summarise_deployments(view, slots.values()),
        jobs=jobs.summarise_jobs(state.ledger.deployments, slots.values()),
        failures=failed,
        tokens=enrolment.join_token_rows(state.ledger),
        maintenance=state.ledger.quiet(now),
        active_relay_ports=state.active_relay_ports,
        rollouts=view,
        rows=rows,
    )


def _unapproved_devices(
    rows: FleetRows, problems: Sequence[Problem], summaries: Mapping[str, DeviceSummary]
) -> tuple[DeviceSummary, ...]:
    """Return the pending devices, and running ones at sites that use a secret or lack a copy."""
    ledger = rows.ledger
    users = {
        (d.name, w.name) for d in ledger.deployments.values() for w in d.workloads if w.all_secrets
    }
    using = [row for row in rows.replicas if (row.deployment, row.workload) in users]
    hosts = {row.node or row.replica.partition("@")[2] for row in using}
    sites = {each.site for each in summaries.values() if each.name in hosts}
    sites.update(site_and_number(row.slot)[0] for row in using)
    sites.update(each.subject.site for each in problems if each.kind.check == "replication")
    pending = (each for each in summaries.values() if each.state == "pending")
    running = (each for each in summaries.values() if each.state not in {"pending", "revoked"})
    needed = (e for e in running if e.site in sites)
    unapproved = (e for e in needed if not trust.approvers(ledger, rows.devices[e.name].id))
    return (*pending, *unapproved)


def _with_last_contact(
    summaries: Mapping[str, DeviceSummary],
    failed: Sequence[DeviceFailure],
    metrics: MetricsHistory | None,
    now: float,
) -> dict[str, DeviceSummary]:
    """Date each lost device by its last heartbeat or metrics; an idle device rarely reports."""
    heartbeats = {each.peer: each.at for each in reversed(failed) if each.at <= now}
    updated = dict(summaries)
    for name, device in summaries.items():
        if device.state in DOWN_STATES:
            measured_at = metrics.last_measured_at(name) if metrics else 0.0
            since = max(device.since, measured_at, heartbeats.get(name, 0.0))
            updated[name] = structs.replace(device, since=since)
    return updated
