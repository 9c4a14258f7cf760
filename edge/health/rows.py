"""The input of `edge.health.find_problems`."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Literal

from msgspec import Struct

from edge.api.blobs import ImageStore
from edge.api.deployments import RolloutRow, UnplacedRow
from edge.api.hub import Event, HubRow, HubStorage
from edge.api.nodes import DOWN_STATES, NodeRow, ReplicaRow
from edge.api.series import SeriesRow
from edge.api.upgrades import UpgradeProgress
from edge.documents import Deployment, SiteRecord, SiteStop
from edge.documents.operator_signed import is_stopped_at
from edge.health.problems import Problem
from edge.model import Run, Workload
from edge.placement.left_behind import LeftBehindVolume
from edge.telemetry.excursions import Excursion
from edge.telemetry.series import SeriesKey
from edge.trust import Ledger


class Credential(Struct, frozen=True, gc=False):
    """The lifetime of a certificate, or of a dashboard link for a wall or a phone."""

    kind: Literal["server", "mqtt", "device", "wall", "phone"]
    name: str
    issued_at: float
    expires_at: float
    site: str = ""
    """The only site that a link shows."""


class SeriesExcursion(Struct, frozen=True, kw_only=True):
    """An excursion of a series, and how much of it the alert receivers know."""

    series: int
    key: SeriesKey
    site: str
    excursion: Excursion
    notified_until: float = 0.0
    has_alert: bool = False
    """Whether it was notified while active, so that the end of that alert reports its end."""
    is_incomplete: bool = False
    """Whether a backlog may still change it."""


class SilentSensor(Struct, frozen=True):
    """A series without a recent reading, or a rule's sensor pattern that no series matches."""

    key: SeriesKey
    site: str
    last_at: float
    """The end of its newest window, or 0."""
    is_overdue: bool
    """False while its readings may still be on their way."""
    rule: str = ""


class WorkloadRows(Struct, frozen=True):
    """The replicas of one workload."""

    deployment: Deployment
    spec: Workload | None
    """None if the newest revision lacks the workload, as it may after a rollback."""
    replicas: Sequence[ReplicaRow]

    @property
    def run(self) -> Run | None:
        return self.spec.run if self.spec else None

    @property
    def is_job(self) -> bool:
        return self.run is not None or any(row.job for row in self.replicas)


class FleetRows(Struct, frozen=True, kw_only=True, dict=True):
    """What is known about a fleet. A field that keeps its default yields no problem of its own."""

    now: float
    """The time by the hub's clock."""
    ledger: Ledger
    """The documents that the caller has verified itself."""
    nodes: Sequence[NodeRow]
    replicas: Sequence[ReplicaRow]
    unplaced: Mapping[str, Sequence[UnplacedRow]] = {}
    """Deployment name → what the scheduler found no device for."""
    effective: Mapping[str, Deployment] = {}
    """The newest revisions, or the rollback targets of those that were rolled back."""
    previous: Mapping[str, Deployment] = {}
    """The old revision of each unfinished rollout."""
    rollouts: Sequence[RolloutRow] = ()
    upgrade: UpgradeProgress = UpgradeProgress()
    left_behind: Sequence[LeftBehindVolume] = ()
    missing_secrets: Sequence[str] = ()
    undelivered_secrets: Mapping[str, Sequence[str]] = {}
    """Secret name → the devices that lack its newest version."""
    unapproved_devices: Mapping[str, frozenset[str]] = {}
    """Deployment name → the devices that are not approved to receive its secrets."""
    lapsed_operators: Sequence[str] = ()
    """The removed or expired operators whose devices need a countersignature."""
    missed_deletions: Mapping[str, Sequence[str]] = {}
    """Deployment name → the devices that still have it, and reject its deletion."""
    lapsed_rollbacks: Mapping[str, str] = {}
    """Deployment name → why new devices would reject the revision that it rolled back to."""
    hub_storage: HubStorage = HubStorage()
    image_store: ImageStore = ImageStore()
    recovering: str = ""
    """The data that a restored hub is still recovering from the devices."""
    broker_problem: str = ""
    """Why the caller cannot reach the broker."""

    # Collected only by edgectl.
    clock_lead: float = 0.0
    """Seconds by which the caller's clock is ahead of the hub's."""
    hub_revisions: Mapping[str, int] | None = None
    """Deployment name → the revision that the hub claims to be the newest."""
    unverified_documents: Collection[str] = ()
    hubs: Sequence[HubRow] = ()
    are_hub_keys_backed_up: bool = True
    events: Sequence[Event] = ()
    rejections: Mapping[str, int] = {}
    """How many messages the hub has rejected, by message kind and reason."""
    detached: Sequence[str] = ()
    """Volumes that were created for an image's VOLUME paths and that no replica mounts any more."""
    series: Mapping[str, Sequence[SeriesRow]] = {}
    """Deployment name → all its series, if its alert rules are to be checked."""

    # Known only to the hub.
    reported_at: Mapping[str, float] = {}
    """Device name → when its last report arrived. ``last_seen`` also counts reconnects."""
    upgrading: Collection[str] = ()
    """The devices that have a permit to upgrade."""
    next_to_reboot: Collection[str] = ()
    reconnects: Mapping[str, int] = {}
    """Device name → its reconnects to the broker in the last hour."""
    reconnected_at: Mapping[str, float] = {}
    """Device name → the time of the last of those reconnects."""
    restarts: Mapping[str, int] = {}
    """`edge.health.replicas.restart_key` → container restarts in the last hour."""
    just_restarted: Collection[str] = ()
    """The keys of `restarts` whose count has risen since the previous evaluation."""
    clock_skews: Mapping[str, float] = {}
    """Device name → seconds that its clock is ahead."""
    credentials: Sequence[Credential] = ()
    alert_config_problem: str = ""
    failing_receivers: Mapping[str, str] = {}
    """Receiver name → the error of its last delivery."""
    dashboard_problem: str = ""
    excursions: Sequence[SeriesExcursion] = ()
    """The active ones first, then the oldest."""
    silent_sensors: Sequence[SilentSensor] = ()
    series_problems: Sequence[Problem] = ()
    """What the hub has found while it stores and exports application metrics."""
    time_zones: Mapping[str, str] = {}
    """Site → the name of its time zone, unless that is UTC."""

    @property
    def trusted_now(self) -> float:
        """Return the caller's own time, so that a hub cannot hide the expiry of a key."""
        return self.now + self.clock_lead

    @cached_property
    def devices(self) -> Mapping[str, NodeRow]:
        """Return the devices that are not revoked, by name."""
        return {row.name: row for row in self.nodes if row.state != "revoked"}

    @cached_property
    def devices_by_site(self) -> Mapping[str, Sequence[NodeRow]]:
        return group_by_site(self.devices.values())

    @cached_property
    def closed_sites(self) -> Mapping[str, float]:
        """Map each site with a closed device to its opening, which may have just passed."""
        return {row.site: row.opens_at for row in self.nodes if row.state == "closed"}

    def switched_on_at(self, site: str) -> float:
        """Return when the last device of a site with opening hours came back; otherwise 0."""
        record = self.ledger.newest(SiteRecord).get(site)
        devices = self.devices_by_site.get(site, ()) if record and record.hours else ()
        return max((each.returned_at for each in devices), default=0.0)

    def is_closed(self, node: str) -> bool:
        """Return whether a device is off because of its site's opening hours."""
        return node in self.devices and self.devices[node].state == "closed"

    @cached_property
    def awaited_replacements(self) -> Mapping[str, str]:
        """Map each site that has no device to the name of the device that is being replaced there.

        A replacement is awaited while the join token of `edgectl node replace` is neither used nor
        revoked. Only the hub knows which tokens are used, so the result is empty elsewhere.
        """
        ledger = self.ledger
        if not ledger.counts_uses:  # only the hub sees every use
            return {}
        return {
            token.site: token.replaces
            for _, token in sorted(ledger.vouchers.items())
            if token.replaces and token.site not in self.devices_by_site
            if token.id not in ledger.closed and not ledger.uses.get(token.id)
            if not self._has_newer_device(token.replaces, token.issued_at)
        }

    def _has_newer_device(self, name: str, issued_at: float) -> bool:
        """Return whether a replacement for the device ``name`` has joined the fleet.

        Only a replacement whose join token was issued at ``issued_at`` or later counts.
        """
        ledger = self.ledger
        later = (e for e in ledger.vouchers.values() if e.issued_at >= issued_at)
        return any(each.replaces == name and ledger.uses.get(each.id) for each in later)

    @cached_property
    def current_replicas(self) -> Sequence[ReplicaRow]:
        """Drop an unreachable device's replicas that have failed over or are no longer assigned."""
        healthy = {row.slot for row in self.replicas if row.healthy}
        return [
            row
            for row in self.replicas
            if row.state != "unknown" or (row.wanted and row.slot not in healthy)
        ]

    @cached_property
    def workloads(self) -> Sequence[WorkloadRows]:
        """Return the current replicas of the verified deployments, sorted by workload."""
        by_name: dict[tuple[str, str], list[ReplicaRow]] = {}
        for row in self.current_replicas:
            by_name.setdefault((row.deployment, row.workload), []).append(row)
        workloads = []
        for (owner, name), replicas in sorted(by_name.items()):
            if deployment := self.ledger.deployments.get(owner):
                spec = deployment.workloads_by_name.get(name)
                workloads.append(WorkloadRows(deployment, spec, replicas))
        return workloads

    @cached_property
    def replicas_at_site(self) -> Mapping[tuple[str, str], Sequence[ReplicaRow]]:
        """Return the current replicas, grouped by ``deployment/workload`` and site.

        Only the replicas of verified deployments are included.
        """
        groups: dict[tuple[str, str], list[ReplicaRow]] = {}
        for row in (each for workload in self.workloads for each in workload.replicas):
            groups.setdefault((row.full_workload_name, row.site), []).append(row)
        return groups

    def connected_devices(self, site: str) -> list[NodeRow]:
        """Return a site's connected devices, without those that neighbours report as dead."""
        devices = self.devices_by_site.get(site, ())
        return [e for e in devices if e.reporting and e.state not in DOWN_STATES]

    @cached_property
    def _stops(self) -> Mapping[str, Mapping[str, SiteStop]]:
        """Return the stop orders, cached because the ledger sorts them on each access."""
        return self.ledger.stops

    def has_site_stop(self, row: ReplicaRow) -> bool:
        """Return whether an operator has stopped a replica with `edgectl stop`.

        Its device may not have received that stop yet.
        """
        stops = self._stops.get(row.deployment)
        if not stops:
            return False
        revision = row.revision or row.wanted or self.ledger.deployments[row.deployment].version
        return is_stopped_at(stops, row.site, row.slot, revision)

    def may_be_running(self, row: ReplicaRow) -> bool:
        """Return whether a replica's device is unreachable, but not known to be down."""
        if row.state != "unknown":
            return False
        device = self.devices.get(row.node)
        return device is None or device.state not in {"dead", "leaving"}


def group_by_site(nodes: Iterable[NodeRow]) -> Mapping[str, Sequence[NodeRow]]:
    """Return the approved devices of each site, sorted by site."""
    sites: dict[str, list[NodeRow]] = {}
    for row in nodes:
        if row.state not in {"pending", "revoked"}:
            sites.setdefault(row.site, []).append(row)
    return dict(sorted(sites.items()))
