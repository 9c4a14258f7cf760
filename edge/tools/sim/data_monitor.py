"""Checks which data the replicas run with, against the rows that `DataOracle` has recorded.

* ``empty-start``: a replica started without data, although a copy exists, or although its own rows
  are on another device and no operator has given them up.
* ``outdated-start``: a device that had learned of a later owner started from its old volume.
* ``unreported``: a replica lacks copied rows that a reachable device has, and nothing alerts.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import permutations

from edge.model import control_labels
from edge.names import Slot, deployment_of, workload_of
from edge.placement import data_moves
from edge.tools.sim.device.node import SimDevice
from edge.tools.sim.device.oracle import DataOracle, SiteVolume
from edge.tools.sim.device.runtime import ContainerRun
from edge.tools.sim.device.volumes import SimVolume
from edge.tools.sim.hub import SimHub

POLL_INTERVAL = 1.0
POLLS_TO_LEARN = 3
"""How long a daemon must know of a later owner: enough for a slow fsync or a start in progress."""
REPORT_TIMEOUT = 60.0
"""Seconds in which missing rows must be reported: enough to settle a conflict and retry a sync."""


@dataclass(slots=True, kw_only=True)
class DataMonitor:
    """Watches the devices and the hub, and adds violations to the oracle's."""

    oracle: DataOracle
    hub: SimHub
    nodes: Mapping[str, SimDevice]
    must_keep_data: Callable[[ContainerRun], bool] = lambda _: True
    """Returns False for a replica that the operator has allowed to run without its data."""
    _writers: dict[SiteVolume, list[ContainerRun]] = field(default_factory=dict)
    """The containers that have written to each volume, in the order of their starts."""
    _outdated: dict[tuple[str, SiteVolume, str], int] = field(default_factory=dict)
    """Device, volume and its identity → the polls in which the device knew of a later owner."""
    _promoted: set[tuple[str, SiteVolume]] = field(default_factory=set)
    """Device and volume, from a promotion until the next start."""
    _emptied: set[SiteVolume] = field(default_factory=set)
    """Promoted with ``--empty``. That allows one empty start, on any device, as the data moves."""
    _restored: set[tuple[str, SiteVolume]] = field(default_factory=set)
    """Device and volume, from a restore of the disk until the next start."""
    _given_up_at: dict[str, float] = field(default_factory=dict)
    """When each device was last seen revoked, or with a label that ``--leave-data`` sets."""
    _unreported_since: dict[tuple[str, SiteVolume, str], float] = field(default_factory=dict)
    """By the replica's device, the volume, and the device that has the missing rows."""

    def on_promotion(self, node: str, volume: SiteVolume, *, allow_empty: bool) -> None:
        """Allow a start that an operator has asked for."""
        self._promoted.add((node, volume))
        if allow_empty:
            self._emptied.add(volume)

    def on_data_left(self, nodes: Iterable[str]) -> None:
        """Record a ``--leave-data`` that no signed document shows."""
        self._given_up_at |= dict.fromkeys(nodes, self.oracle.kernel.now)

    def on_disk_restored(self, node: str) -> None:
        """Forget what a device has learned, as the device does."""
        self._outdated = {key: polls for key, polls in self._outdated.items() if key[0] != node}
        self._restored |= {(node, volume) for volume in self._writers}

    def check_start(self, run: ContainerRun) -> None:
        """Check the volumes of a container before its first write."""
        for volume, mounted in self.nodes[run.node].mounted_volumes(run).items():
            run.volume_identities |= {mounted.identity}
            if _is_cache(run, volume):
                continue
            if not self._writers:
                self.oracle.kernel.after(POLL_INTERVAL, self._poll)
            holder = self._find_abandoned_rows(run, volume) if mounted.files.is_empty else ""
            if holder and volume not in self._emptied:
                text = f"{run.slot} has no data in {volume}, but {holder} has"
                self.oracle.report(run.node, "empty-start", text)
            self._writers.setdefault(volume, []).append(run)
            is_promoted = (run.node, volume) in self._promoted
            self._promoted.discard((run.node, volume))
            may_be_empty = volume in self._emptied or self._is_restored_and_alone(run.node, volume)
            may_be_empty = may_be_empty or not self.must_keep_data(run)
            self._restored.discard((run.node, volume))
            if mounted.files.is_empty:
                self._emptied.discard(volume)
            polls = self._outdated.pop((run.node, volume, mounted.identity), 0)
            if mounted.files.is_empty and not may_be_empty and self.oracle.copied_rows(volume):
                self.oracle.report(run.node, "empty-start", f"{run.slot} has no data in {volume}")
            if polls >= POLLS_TO_LEARN and not is_promoted and self._is_replicated(run):
                text = f"{run.slot} uses the old {volume}, although a later owner was known"
                self.oracle.report(run.node, "outdated-start", text)

    def _find_abandoned_rows(self, run: ContainerRun, volume: SiteVolume) -> str:
        """Return the other device that has a replica's last unreplicated rows, or "".

        Rows that an operator has given up do not count.
        """
        writes = (e for e in reversed(self.oracle.writes) if e.run.slot == run.slot)
        last = next((e for e in writes if e.volume.name == volume.name), None)
        if last is None or last.run.node == run.node or self._is_replicated(run):
            return ""
        holder = last.run.node
        self._record_given_up()
        is_given_up = self._given_up_at.get(holder, -1.0) >= last.run.began_at
        if is_given_up or (run.workload and control_labels.leaves_data_on(run.workload, holder)):
            return ""
        stored = self.nodes[holder].storage.volumes.get((volume.deployment, volume.name))
        return holder if stored and stored.files.rows else ""

    def _record_given_up(self) -> None:
        ledger = self.hub.state.ledger
        for name, node in self.nodes.items():
            settings = ledger.nodes.get(node.spec.id)
            labels = settings.labels if settings else ()
            is_left = any(e.startswith(control_labels.DRAIN_LEAVE_DATA_LABEL) for e in labels)
            if is_left or ledger.is_revoked(node.spec.id):
                self._given_up_at[name] = self.oracle.kernel.now

    def _is_restored_and_alone(self, name: str, volume: SiteVolume) -> bool:
        """Return whether a restored disk has to start as it is, because no copy can answer."""
        network = self.nodes[name].environment.network
        rows = self.oracle.copied_rows(volume)
        return (name, volume) in self._restored and not any(
            each.is_working
            and all(network.is_connected(*link) for link in permutations({name, each.name}, 2))
            and rows & each.storage.all_rows()
            for each in self.nodes.values()
        )

    def _poll(self) -> None:
        self._record_given_up()
        working = [node for _, node in sorted(self.nodes.items()) if node.is_working]
        for node in working:
            for volume in self._writers:
                stored = node.storage.volumes.get((volume.deployment, volume.name))
                if stored and self._knows_later_owner(node, volume, stored):
                    key = (node.name, volume, stored.identity)
                    self._outdated[key] = self._outdated.get(key, 0) + 1
        self._check_reports([e for e in working if e.daemon and e.daemon.hub.session.is_up])
        self.oracle.kernel.after(POLL_INTERVAL, self._poll)

    def _knows_later_owner(self, node: SimDevice, volume: SiteVolume, stored: SimVolume) -> bool:
        """Return whether a device's failover state names a neighbour that has written since."""
        if node.daemon is None or not stored.files.rows:
            return False
        last = self.oracle.writes[stored.files.rows[-1]]
        if last.volume != volume or last.run.node != node.name or last.run.is_running:
            return False
        owners = node.daemon.site.failover.ownership.owners
        for run in self._writers[volume]:
            owner = owners.get(Slot(run.slot))
            if owner is None or run.node == node.name or run.began_at < last.run.began_at:
                continue
            is_later = run.slot != last.run.slot or run.term > last.run.term
            if is_later and (owner.device, owner.term) == (self.nodes[run.node].spec.id, run.term):
                return True
        return False

    def _check_reports(self, online: list[SimDevice]) -> None:
        now = self.oracle.kernel.now
        current = self._find_unreported(online) if self.hub.session.is_up else ()
        self._unreported_since = {key: self._unreported_since.get(key, now) for key in current}
        for (node, volume, holder), since in self._unreported_since.items():
            if now - since >= REPORT_TIMEOUT:
                self._unreported_since[node, volume, holder] = float("inf")  # report it once
                self.oracle.report(node, "unreported", f"{volume} lacks rows that {holder} has")

    def _find_unreported(self, online: list[SimDevice]) -> Iterator[tuple[str, SiteVolume, str]]:
        for node, run, volume, missing in self._find_missing_rows(online):
            network = node.environment.network
            for holder in online:
                links = permutations({node.name, holder.name}, 2)
                if not all(network.is_connected(*link) for link in links):
                    continue
                if missing & holder.storage.all_rows() and not self._has_problem(run, holder.name):
                    yield node.name, volume, holder.name

    def _find_missing_rows(
        self, online: list[SimDevice]
    ) -> Iterator[tuple[SimDevice, ContainerRun, SiteVolume, set[int]]]:
        """Yield the copied rows that a replica lacks, unless an alert names a volume with them."""
        for node in online:
            for run in filter(self.must_keep_data, node.containers.running.values()):
                for volume, mounted in node.mounted_volumes(run).items():
                    if _is_cache(run, volume):
                        continue
                    missing = self.oracle.copied_rows(volume).difference(mounted.files.rows)
                    if missing and (unreported := missing - self._rows_in_reported_volumes()):
                        yield node, run, volume, unreported

    def _rows_in_reported_volumes(self) -> set[int]:
        """Return the rows of the volumes that the hub knows as diverged or left behind."""
        state = self.hub.state
        reported: list[tuple[str, str, str]] = [
            (each.node, deployment_of(each.slot), each.volume) for each in state.left_behind
        ]
        for latest in state.reports.values():
            stored = latest.report.volumes or ()
            diverged = (each for each in stored if data_moves.is_diverged_volume(each.volume))
            reported += [(latest.report.node, each.deployment, each.volume) for each in diverged]
        rows: set[int] = set()
        for node, deployment, name in reported:
            if volume := self.oracle.disks[node].volumes.get((deployment, name)):
                rows.update(volume.files.rows)
        return rows

    def _has_problem(self, run: ContainerRun, holder: str) -> bool:
        """Return whether a replica reports a problem that alerts, at the latest after `max_lag`."""
        latest = self.hub.state.reports.get(self.nodes[run.node].spec.id)
        statuses = latest.report.data if latest else None
        own = (each for each in statuses or () if run.slot in each.slots and each.problem)
        return any(each.is_behind or not each.copies or holder in each.problem for each in own)

    def _is_replicated(self, run: ContainerRun) -> bool:
        deployment = self.hub.state.ledger.deployments.get(deployment_of(run.slot))
        return deployment is not None and any(
            data_moves.replication_settings(deployment, each)
            for each in deployment.workloads
            if each.name == workload_of(run.slot)
        )


def _is_cache(run: ContainerRun, volume: SiteVolume) -> bool:
    return run.workload is not None and control_labels.is_cache(run.workload, volume.name)
