"""The autoscaler: decides the replica count of each workload with a min-max replica range.

- The count does not change during a rollout, or while a replica is still starting.
- It is not reduced while a replica is unhealthy or offline, because missing load from that replica
  does not mean less work.
- An extra replica that fits on no device is retried at each decision. That is not a failure, since
  the configured minimum is running.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct, structs

from edge.documents import Assignment, Deployment
from edge.model import ReplicaPlace, ReplicaStatus, Scale, Workload
from edge.names import NodeName, deployment_of, workload_of
from edge.placement import Placement, explain, replica_counts, slot_kinds
from hub.autoscaling.cpu_load import LoadTracker
from hub.fleet.devices import DeviceStatus

PERCENT = 100


class AutoscalerStatus(Struct, frozen=True, kw_only=True):
    """The autoscaler's latest decision for one workload."""

    workload: Workload
    tracker: LoadTracker
    highest_slot: int
    """The highest replica number that is assigned to a device.

    It exceeds `previous` while a revision with a higher maximum replica count still runs.
    """
    previous: int
    size: int
    obstacle: str = ""
    """Why an additional replica cannot be scheduled, or "" if nothing prevents it."""

    @property
    def replicas_to_place(self) -> int:
        """Return how many replicas to schedule; the caller still clamps it to the min-max range."""
        return self.highest_slot if self.size == self.previous else self.size

    def format_scale_summary(self, now: float) -> str:
        """Format the replica count, the range and the CPU utilisation."""
        usage = self.tracker.cpu_utilisation(now)
        maximum = slot_kinds.max_replicas(self.workload)
        text = f"{self.size} of {self.workload.replicas}\N{EN DASH}{maximum}"
        if usage is not None:
            text += f", {usage * PERCENT:.0f} %"
        return f"{text}; {self.obstacle}" if self.obstacle else text


AutoscalerStatuses = Mapping[str, AutoscalerStatus]
"""The autoscaler's status for each workload, keyed by ``deployment/workload``."""


class AutoscalerInput(Struct, frozen=True, kw_only=True):
    """The input to an autoscaling decision."""

    deployments: Mapping[str, Deployment]
    statuses: Mapping[NodeName, DeviceStatus]
    assignments: Mapping[str, Assignment]
    """The replicas assigned to each device, by device id."""
    rolling: frozenset[str] = frozenset()
    """Deployments with a rollout in progress."""


class _Replica(Struct, frozen=True, gc=False):
    node: DeviceStatus
    place: ReplicaPlace

    @property
    def status(self) -> ReplicaStatus | None:
        """Return the replica's status at its assigned revision, if its device is online."""
        if not self.node.is_reporting:
            return None
        key = (self.place.slot, self.place.version)
        return next((e for e in self.node.replicas if (e.slot, e.version) == key), None)


def decide_replica_counts(
    inputs: AutoscalerInput, before: AutoscalerStatuses, now: float
) -> dict[str, AutoscalerStatus]:
    """Return the new replica count of every autoscaled workload."""
    ranged = {
        f"{name}/{each.name}": (deployment, each, each.scale)
        for name, deployment in inputs.deployments.items()
        for each in deployment.workloads
        if each.scale and each.resources.cpus
    }
    if not ranged:
        return {}
    decisions: dict[str, AutoscalerStatus] = {}
    for name, replicas in _assigned_replicas(inputs, ranged).items():
        deployment, workload, scale = ranged[name]
        tracker = _tracker_for(before.get(name), workload, scale, replicas)
        highest = replica_counts.count_replicas(each.place.slot for each in replicas).get(name, 0)
        previous = replica_counts.clamp_replicas(workload, highest)
        is_changing = deployment.name in inputs.rolling or any(
            each.place.version != deployment.version for each in replicas if each.node.is_reporting
        )
        change = 0 if is_changing else _allowed_change(tracker.recommended_change(now), replicas)
        size = replica_counts.clamp_replicas(workload, previous + change)
        decisions[name] = AutoscalerStatus(
            workload=workload, tracker=tracker, highest_slot=highest, previous=previous, size=size
        )
    return decisions


def drop_unschedulable_replicas(
    scales: AutoscalerStatuses, placed: Placement
) -> tuple[AutoscalerStatuses, Placement]:
    """Drop the replicas that the autoscaler added but that fit on no device.

    Returns the updated autoscaler statuses and placement.
    """
    decisions = dict(scales)
    unplaced = []
    for entry in placed.unplaced:
        name = f"{deployment_of(entry.slot)}/{workload_of(entry.slot)}"
        scaling = decisions.get(name)
        if scaling and slot_kinds.is_autoscaled_replica(scaling.workload, entry.slot):
            size = min(scaling.size, scaling.previous)
            decisions[name] = structs.replace(scaling, size=size, obstacle=explain(entry))
        else:
            unplaced.append(entry)
    return decisions, structs.replace(placed, unplaced=tuple(unplaced))


def scaling_events(
    before: AutoscalerStatuses, after: AutoscalerStatuses, now: float
) -> Iterator[tuple[str, str]]:
    """Yield (workload, event text) for each workload that scales or cannot scale."""
    for name, scaling in after.items():
        usage = scaling.tracker.cpu_utilisation(now)
        if usage is None:
            continue
        why = f"CPU usage is {usage * PERCENT:.0f} %"
        why += f", the target is {scaling.tracker.target * PERCENT:.0f} %"
        if scaling.size != scaling.previous:
            yield (name, f"scaling from {scaling.previous} to {scaling.size} replicas: {why}")
        elif scaling.obstacle and not (name in before and before[name].obstacle):
            yield name, f"{why}; {scaling.obstacle}"


def _assigned_replicas(inputs: AutoscalerInput, names: Iterable[str]) -> dict[str, list[_Replica]]:
    replicas: dict[str, list[_Replica]] = {name: [] for name in sorted(names)}
    for node in inputs.statuses.values():
        for place in node.assigned_replicas(inputs.assignments):
            if (name := f"{place.deployment}/{place.workload}") in replicas:
                replicas[name].append(_Replica(node, place))
    return replicas


def _tracker_for(
    before: AutoscalerStatus | None, workload: Workload, scale: Scale, replicas: list[_Replica]
) -> LoadTracker:
    """Return a workload's CPU load tracker, or a new tracker if its replicas have changed."""
    online = Counter(str(each.node.name) for each in replicas if each.node.is_reporting)
    is_same = before and (before.workload, before.tracker.replicas) == (workload, online)
    if before and is_same and before.size == before.previous:
        return before.tracker
    return LoadTracker(replicas=online, cpus=workload.resources.cpus, target=scale.cpu / PERCENT)


def _allowed_change(change: int, replicas: list[_Replica]) -> int:
    """Return the recommended change in replica count, or 0 if it is not safe yet.

    Scaling up needs every online replica to be running. Scaling down needs all to be healthy.
    """
    if change > 0:
        online = (each.status for each in replicas if each.node.is_reporting)
        return change if all(e and e.state == "running" and e.healthy for e in online) else 0
    statuses = (each.status for each in replicas)
    return change if change and all(each and each.healthy for each in statuses) else 0
