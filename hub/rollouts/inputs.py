"""The input of a rollout: the deployment's revisions, and a snapshot of the fleet."""

from collections.abc import Iterable, Mapping
from functools import cached_property

from msgspec import Struct, field

from edge.documents import Control, Deployment, SiteStop
from edge.model import Failure, ReplicaPlace, ReplicaStatus
from edge.names import NodeName, Slot
from edge.placement import Unplaced
from edge.placement.replica_revisions import RevisionsByKey, replica_spec
from edge.rollout.shapes import Rollout
from hub.fleet.devices import DeviceStatus
from hub.placement import moves
from hub.placement.inputs import CurrentPlacement
from hub.placement.site_revisions import Site
from hub.placement.switch_gate import SiteWait

ReplicaOnDevice = tuple[str, str]
"""A replica ID, and the name of a device that reports running the replica."""
LeavingReplicas = Mapping[str, Mapping[Slot, moves.WorkloadSpec]]
"""By device, the replicas that the newest revision cannot run there, at their own revisions."""


class RolloutSpec(Struct, frozen=True, kw_only=True):
    """A deployment being rolled out, with its previous revision and the latest operator command."""

    newest: Deployment
    rollout: Rollout
    previous: Deployment | None = None
    """The revision to roll back to; None if the hub does not have it."""
    superseded: RevisionsByKey = field(default_factory=dict)
    """The other old revisions, which replicas may still run."""
    control: Control | None = None
    """The operator's latest rollout command (such as pause), for any revision."""
    is_emergency: bool = False
    """Whether an operator has signed ``--now`` for the newest revision."""
    aborted: int = 0
    """The newest revision whose rollout an operator aborted, or 0 for none."""
    abandoned: frozenset[int] = frozenset()
    """The blue-green revisions that were replaced before their promotion."""
    stops: Mapping[str, SiteStop] = field(default_factory=dict)
    """The deployment's stops, by site."""
    holds: Mapping[str, int] = field(default_factory=dict)
    """The revision of each held site."""

    def omitted_sites(self, *, is_rollback: bool) -> set[str]:
        """Return the held sites, except those that test the newest revision until it fails."""
        tested = 0 if is_rollback else self.newest.version
        return {site for site, version in self.holds.items() if version != tested}

    def outgoing_spec(self, slot: str, version: int) -> moves.WorkloadSpec | None:
        """Return a replica's deployment and workload from before this rollout, or None.

        They come from revision ``version`` if that is one of the older revisions still in use, and
        otherwise from the previous revision.
        """
        return replica_spec(slot, version, self.superseded, self.previous)


class FleetSnapshot(Struct, frozen=True, kw_only=True, dict=True):
    """A snapshot of the fleet for rollouts, with cached lookups in devices' status reports."""

    statuses: Mapping[NodeName, DeviceStatus]
    previous_places: Mapping[Slot, Mapping[NodeName, ReplicaPlace]]
    """The devices that were assigned each replica."""
    current: CurrentPlacement
    presence_known_at: float = 0.0
    """When a restarted hub will know which devices are online."""
    unplaced: tuple[Unplaced, ...] = ()
    sites: Mapping[str, Site] = field(default_factory=dict)
    switching: Mapping[moves.SiteKey, Site] = field(default_factory=dict)
    """The sites that must switch their layout to get a deployment's scheduled revision."""
    site_waits: Mapping[moves.SiteKey, SiteWait] = field(default_factory=dict)
    """Why some of them may not yet."""
    _reports: dict[str, ReportedReplicas] = field(default_factory=dict)
    _runs: dict[tuple[str, int], list[ReplicaOnDevice]] = field(default_factory=dict)

    def reported_replica_statuses(self, node: str) -> ReportedReplicas:
        """Return the replica statuses and failures that a device reported."""
        if node not in self._reports:
            self._reports[node] = _reported(self.statuses.get(NodeName(node)))
        return self._reports[node]

    def last_revisions(self, device: DeviceStatus) -> Mapping[str, int]:
        """Return the revision of each replica on the device that ``device`` has replaced."""
        return self._predecessors.get(device.name, {})

    def site_revision(self, site: str, deployment: str) -> int:
        """Return the newest revision of a deployment that a site's devices report, or 0."""
        return self._site_revisions.get((site, deployment), 0)

    @cached_property
    def _predecessors(self) -> dict[str, dict[str, int]]:
        revisions: dict[str, dict[str, int]] = {}
        for report in self.current.reports:
            device = self.statuses.get(NodeName(report.node))
            if device and device.device != report.device:
                known = revisions.setdefault(report.node, {})
                known |= {e.slot: max(e.version, known.get(e.slot, 0)) for e in report.replicas}
        return revisions

    @cached_property
    def _site_revisions(self) -> dict[tuple[str, str], int]:
        revisions: dict[tuple[str, str], int] = {}
        for device in self.statuses.values():
            for replica in device.replicas:
                key = (device.site, replica.deployment)
                revisions[key] = max(replica.version, revisions.get(key, 0))
        return revisions

    def replicas_at_revision(self, deployment: str, version: int) -> Iterable[ReplicaOnDevice]:
        """Return the replicas that are reported at a revision, with their devices."""
        if not self._runs:
            for status in self.statuses.values():
                for replica in self.reported_replica_statuses(status.name).statuses.values():
                    key = (replica.deployment, replica.version)
                    self._runs.setdefault(key, []).append((replica.slot, status.name))
        return self._runs.get((deployment, version), ())


class ReportedReplicas(Struct, frozen=True, gc=False):
    """A device's replica statuses by ID, and its failures by ID and revision."""

    statuses: Mapping[str, ReplicaStatus]
    failures: Mapping[tuple[str, int], Failure]


def _reported(status: DeviceStatus | None) -> ReportedReplicas:
    report = status.report if status and not status.is_revoked else None
    if status is None or report is None:
        return ReportedReplicas({}, {})
    failures = () if status.has_resigned else report.failures  # they say nothing about a revision
    return ReportedReplicas(
        {each.slot: each for each in report.replicas},
        {(each.slot, each.version): each for each in failures},
    )
