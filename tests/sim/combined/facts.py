"""What the oracle knows: the operator's documents, the faults, and the containers that ran.

It reads neither the scheduler's decisions nor the devices' reports. Like an operator, it learns of
a rollback from the events.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterator, Mapping
from enum import StrEnum
from fnmatch import fnmatchcase
from itertools import product
from math import ceil, inf

from msgspec.structs import replace

from edge import documents, envelope, sealing
from edge.documents import Control, Deployment, Document, Node, Revocation, Secret, Tombstone
from edge.model import Workload, control_labels
from edge.names import deployment_of, parts_of, site_and_number
from edge.tools.sim import fleet
from edge.tools.sim.device.runtime import FAULT_VARIABLE, ContainerRun
from edge.tools.sim.event_loop import TraceEntry
from edge.tools.sim.network import BROKER, HUB
from edge.tools.sim.simulation import Simulation
from edge.util.units import DAY, HOUR, MINUTE
from tests.sim.combined.site_holds import HoldLog
from tests.sim.combined.stop_log import StopLog

VALUE = "freezer"
PLACEHOLDER = f"@{{{VALUE}}}"
SAMPLE_INTERVAL = 0.2
"""Seconds between two looks at the devices; no fault is shorter."""
TRANSIT_SECONDS = 1.0
"""Time for a report to reach the hub, or for an assignment to take effect."""
RECOVERY_SECONDS = 10.0
"""Time after a fault in which a device catches up with its site and the hub."""


class Facts:
    """Follows one simulation."""

    def __init__(
        self, simulation: Simulation, *, repeats_jobs: bool = False, signs_stops: bool = False
    ) -> None:
        self.simulation = simulation
        self.repeats_jobs = repeats_jobs
        """Whether `edgectl` signs as release 0.6.0 does, so that every revision runs its jobs."""
        self.signs_stops = signs_stops
        """Whether `stop` and `start` sign a revision, as they do beside release 0.6.0."""
        self.revisions = simulation.monitor.signed
        self.newest: dict[str, Deployment] = {}
        self.controls: dict[tuple[str, int], list[str]] = defaultdict(list)
        """The rollout commands for each revision."""
        self.devices = {each.name: each for each in simulation.hub.state.ledger.nodes.values()}
        self.secrets: dict[str, dict[str, Secret]] = defaultdict(dict)
        """`value_name` → device name or "" for the operator → its copy of the secret."""
        self.secret_values: dict[str, list[bytes]] = defaultdict(list)
        """The values that each `value_name` has had, oldest first."""
        self.stops = StopLog()
        self.holds = HoldLog()
        self.deleted_at: dict[str, float] = {}
        self.move_asked_at: dict[str, float] = {}
        """When each device was last drained, or a replica of each deployment was to move."""
        self.changed_at: list[float] = []
        """When commands have changed a device."""
        self.off_at: dict[str, float] = {}
        """When each device was last without power."""
        self.grace_ends_at: dict[str, float] = {}
        """Until when the neighbours wait for each daemon that has announced a restart."""
        self.lost: set[str] = set()
        """The devices that have failed for good."""
        self.revoked: set[str] = set()
        self.revoked_at: dict[str, float] = {}
        self.known_revocations: dict[str, set[str]] = defaultdict(set)
        """For each device, `revoked` when the hub could last reach it."""
        self.clock_offsets = {0.0}
        """The errors that the devices' clocks have had."""
        self.converged: set[tuple[str, int]] = set()
        """The revisions that have once run everywhere."""
        self.exemptions: set[str] = set()
        """The names of the exemptions that the oracle has applied."""
        self._disturbances: dict[str, list[list[float]]] = defaultdict(list)
        """The periods in which each device was down, out of reach or hit by another fault."""
        self.evictions: list[tuple[str, float]] = []
        """When each device was drained, relabelled or revoked."""
        self._has_left_data = False
        simulation.injector.data_monitor.must_keep_data = self._must_keep_data
        simulation.kernel.at(3.0, self._sample)

    @property
    def now(self) -> float:
        return self.simulation.kernel.now

    def record(self, document: Document) -> None:
        self.stops.record(document, self.now)
        self.holds.record(document, self.now)
        match document:
            case Deployment():
                self.revisions[document.name, document.version] = document
                self.newest[document.name] = document
            case Tombstone():
                self.newest.pop(document.name, None)
                self.deleted_at[document.name] = self.now
            case Revocation():
                self.revoked = {self.simulation.environment.names[e] for e in document.devices}
                self.evictions += [(name, self.now) for name in self.revoked]
                self.revoked_at = dict.fromkeys(self.revoked, self.now) | self.revoked_at
            case documents.SiteStop():
                self.simulation.monitor.record_counts(document)
            case Control():
                self.controls[document.name, document.target].append(document.action)
            case Node():
                old_role = self.devices[document.name].labels.get("role")
                if document.scheduling == "drained" or document.labels.get("role") != old_role:
                    self.evictions.append((document.name, self.now))
                self.devices[document.name] = document
                self.changed_at.append(self.now)
                self._has_left_data |= control_labels.drain_leaves_data(document.labels)
            case Secret():
                device = self.simulation.environment.names.get(document.recipient, "")
                self.secrets[document.name][device] = document
                if device and not self.secret_values[document.name]:  # `edgectl` generated it
                    self.secret_values[document.name].append(_decrypt(document, device))

    def is_excused(self, exemptions: Mapping[StrEnum, object]) -> bool:
        """Return whether the condition of an exemption is true, and count the first such one.

        Call it only for something that would otherwise be a failure.
        """
        applied = [each.name for each, condition in exemptions.items() if condition]
        self.exemptions.update(applied[:1])
        return bool(applied)

    def disturbed_since(self, at: float) -> set[str]:
        """Return the devices that have suffered from a fault since a time."""
        return self.disturbed_between(at, self.now)

    def disturbed_between(self, start: float, end: float) -> set[str]:
        return {
            name
            for name, periods in self._disturbances.items()
            if any(first <= end and last + RECOVERY_SECONDS > start for first, last in periods)
        }

    def is_unreported(self, run: ContainerRun) -> bool:
        """Return whether a container's device is off, and has had faults ever since its start."""
        periods = self._disturbances.get(run.node)
        is_off = not self.simulation.nodes[run.node].is_on
        return is_off and bool(periods) and periods[-1][0] <= run.began_at

    def mark_disturbed(self, name: str, until: float) -> None:
        periods = self._disturbances[name]
        if periods and periods[-1][1] + RECOVERY_SECONDS > self.now:
            periods[-1][1] = max(periods[-1][1], until)
        else:
            periods.append([self.now, until])

    def mark_moved_jobs(self) -> None:
        """Find the attempts that the next device repeats (guides/jobs.md#stop-and-drain)."""
        for run, (device, at) in product(self.simulation.container_runs, self.evictions):
            if run.attempt and run.ended_at and run.node == device:
                times = (at, run.ended_at)
                is_unheard = all(
                    device in self.disturbed_between(e, e + TRANSIT_SECONDS) for e in times
                )
                is_running = run.began_at - TRANSIT_SECONDS < at < run.ended_at + TRANSIT_SECONDS
                run.was_moved_unfinished |= is_running or is_unheard

    def site_of(self, device: str) -> set[str]:
        """Return a device and its neighbours."""
        site = self.devices[device].site
        return {name for name, each in self.devices.items() if each.site == site}

    def history(self, deployment: str) -> list[Deployment]:
        return [each for each in self.revisions.values() if each.name == deployment]

    def revision(self, run: ContainerRun) -> Deployment:
        return self.revisions[deployment_of(run.slot), run.started_in]

    def is_rolled_out(self, revision: Deployment) -> bool:
        done = f"{revision.name} revision {revision.version} is done"
        return any(each.text.startswith(done) for each in self.simulation.trace.lines)

    def is_rolled_back(self, revision: Deployment) -> bool:
        return self.rolled_back_at(revision) < inf

    def rolled_back_at(self, revision: Deployment) -> float:
        """Return when the hub announced that all devices go back, or infinity."""
        return self.announced_at(revision, "is rolling back", "failed,", "was aborted")

    def announced_at(self, revision: Deployment, *outcomes: str) -> float:
        """Return when the hub announced one of these outcomes of a rollout, or infinity."""
        texts = tuple(f"{revision.name} revision {revision.version} {each}" for each in outcomes)
        return next((e.at for e in self.simulation.trace.lines if e.text.startswith(texts)), inf)

    def failures(self, revision: Deployment) -> list[TraceEntry]:
        """Return the events with which devices have declared a revision failed."""
        events = (each for each in self.simulation.trace.lines if each.kind == "bad")
        own = (each for each in events if deployment_of(each.slot) == revision.name)
        return [each for each in own if re.match(rf"revision {revision.version}\b", each.text)]

    def has_failed(self, revision: Deployment) -> bool:
        """Return whether a revision was aborted, or has failed on at least one device."""
        is_aborted = "abort" in self.controls[revision.name, revision.version]
        return bool(self.failures(revision)) or is_aborted or self.is_rolled_back(revision)

    def runs(self, deployment: str) -> list[ContainerRun]:
        return [e for e in self.simulation.container_runs if deployment_of(e.slot) == deployment]

    def running(self) -> list[ContainerRun]:
        return [each for each in self.simulation.container_runs if each.is_running]

    def workload(self, run: ContainerRun) -> Workload:
        """Return the workload from which a container was created, with its secrets as signed."""
        assert run.workload is not None
        if not run.workload.secrets:
            return run.workload
        revision = self.revisions[deployment_of(run.slot), run.version]
        signed = revision.workloads_by_name[run.workload.name]
        return replace(run.workload, secrets=signed.secrets, secrets_per=signed.secrets_per)

    def has_content(self, run: ContainerRun, workload: Workload) -> bool:
        local = replace(workload, env=self.environment(workload, run.node), value_tables={})
        return content(self.workload(run)) == content(local)

    def environment(self, workload: Workload, device: str) -> dict[str, str]:
        """Return a workload's variables on a device. A missing value keeps its placeholder."""
        table = workload.value_tables.get(VALUE)
        if table is None:
            return workload.env
        value = table.node.get(device) or table.site.get(self.devices[device].site) or table.default
        return {k: value if value and v == PLACEHOLDER else v for k, v in workload.env.items()}

    def secret_names(self, deployment: str, workload: Workload, device: str) -> list[str]:
        """Return the `value_name` of each secret that a workload must get on a device."""
        node = self.devices[device]
        per = workload.secrets_per
        return [value_name(f"{deployment}/{e}", per.get(e, ""), node) for e in workload.secrets]

    def has_secret_value(self, run: ContainerRun, name: str, since: int) -> bool:
        """Return whether a container has one of a secret's values, from this index on."""
        return any(each in self.secret_values[name][since:] for each in run.secrets.values())

    def has_current_secrets(self, run: ContainerRun) -> bool:
        names = self.secret_names(deployment_of(run.slot), self.workload(run), run.node)
        return all(self.has_secret_value(run, name, since=-1) for name in names)

    def was_ready(self, run: ContainerRun) -> bool:
        return run.ready_at <= (run.ended_at or self.now) and not is_bad(self.workload(run))

    def fallback(self, revision: Deployment) -> Deployment | None:
        """Return the rollback target of a written or a default rollout."""
        return self.revisions.get((revision.name, revision.fallback))

    def slots(self, revision: Deployment) -> Iterator[tuple[str, Workload]]:
        """Yield the replicas that a revision asks for, apart from stopped ones; holds apply."""
        for slot, workload in self._slots_under_holds(revision):
            site = self.site_of_slot(slot)
            is_stopped = self.stops.is_stopped_in(self.revision_at_site(revision, slot), slot)
            if not (is_stopped or self.stops.was_stopped(slot, site, self.now)):
                yield slot, workload

    def _slots_under_holds(self, revision: Deployment) -> Iterator[tuple[str, Workload]]:
        holds = self.holds.current(revision.name)
        for slot, workload in self.signed_slots(revision):
            if not (holds and self.is_held(slot, workload, holds)):
                yield slot, workload
        for site, number in holds.items():
            slots = self.signed_slots(self.revisions[revision.name, number])
            yield from (each for each in slots if self.last_site(each[0]) == site)

    def is_held(self, slot: str, workload: Workload, sites: Container[str]) -> bool:
        """Return whether a replica is at one of the held ``sites``, or may run nowhere else."""
        allowed = [self.devices[each].site for each in self.allowed_devices(slot, workload)]
        return self.last_site(slot) in sites or (bool(allowed) and all(e in sites for e in allowed))

    def revision_at_site(self, revision: Deployment, slot: str) -> Deployment:
        """Return the revision on which a replica's site is held, or else ``revision``."""
        holds = self.holds.current(revision.name)
        number = holds.get(self.last_site(slot)) if holds else None
        return self.revisions[revision.name, number] if number else revision

    def last_site(self, slot: str) -> str:
        """Return a replica's site. A numbered replica belongs to the one at which it last ran."""
        nodes = [each.node for each in self.simulation.container_runs if each.slot == slot]
        return self.site_of_slot(slot) or (self.devices[nodes[-1]].site if nodes else "")

    def site_of_slot(self, slot: str) -> str:
        _, separator, suffix = parts_of(slot)
        return self.devices[suffix].site if separator == "@" else site_and_number(slot)[0]

    def signed_slots(self, revision: Deployment) -> Iterator[tuple[str, Workload]]:
        for workload in revision.workloads:
            count = self.stops.count(revision, workload)
            if workload.every == "site":
                sites = (e for e in self.simulation.scenario.sites if _runs_at(workload, e))
                numbers = ["", *(f".{each}" for each in range(2, count + 1))]
                suffixes = [f"~{site}{number}" for site in sites for number in numbers]
            elif workload.every:
                devices = (each for each in self.devices.values() if _matches(each, workload))
                devices = (each for each in devices if each.name not in self.revoked)
                suffixes = [f"@{each.name}" for each in devices if each.scheduling != "drained"]
            else:
                suffixes = [f".{index + 1}" for index in range(count)]
            for suffix in suffixes:
                yield f"{revision.name}/{workload.name}{suffix}", workload

    def allowed_devices(self, slot: str, workload: Workload) -> set[str]:
        """Return the devices that the manifest allows for a replica."""
        _, separator, suffix = parts_of(slot)
        target = suffix.partition(".")[0]
        return {
            each.name
            for each in self.devices.values()
            if _matches(each, workload) and (separator == "." or target in {each.name, each.site})
        }

    def schedulable_devices(self) -> set[str]:
        active = {name for name, each in self.devices.items() if each.scheduling == "active"}
        return active - self.lost

    def data_holders(self, deployment: str, workload: Workload) -> set[str]:
        """Return the devices that have one of a workload's volumes."""
        names = [each.source for each in workload.volumes]
        devices = self.simulation.nodes.values()
        return {each.name for each in devices if each.storage.find_volumes(deployment, names)}

    def has_left_data_behind(self, run: ContainerRun) -> bool:
        """Return whether a starting container is allowed to lack the data that its volume had."""
        mounted = self.simulation.nodes[run.node].mounted_volumes(run).items()
        empty = (volume for volume, each in mounted if each.files.is_empty)
        return any(map(self.simulation.oracle.copied_rows, empty)) and not self._must_keep_data(run)

    def _must_keep_data(self, run: ContainerRun) -> bool:
        """Return whether every revision with a replica's volumes has promised to keep its data."""
        revisions = (e for e in self.revisions.values() if e.name == deployment_of(run.slot))
        for revision in revisions:
            users = [
                e for e in revision.workloads if any(v.source in run.volumes for v in e.volumes)
            ]
            group = revision.workloads if revision.together else users
            if not users or any(each.replicate for each in group):
                continue
            if self._has_left_data or not all(map(_stays_with_data, group)):
                return False
        return True

    def reaches_hub(self, name: str) -> bool:
        simulation = self.simulation
        network = simulation.network
        daemon = simulation.nodes[name].daemon
        has_hub = simulation.hub.session.is_up and network.is_connected(HUB, BROKER)
        is_online = daemon is not None and daemon.hub.session.is_up
        return has_hub and is_online and network.is_connected(name, BROKER)

    def _sample(self) -> None:
        simulation = self.simulation
        for name, device in simulation.nodes.items():
            is_linked = self.reaches_hub(name)
            if not (is_linked and device.is_working) and name not in self.revoked:
                self.mark_disturbed(name, self.now)
            if is_linked:
                self.known_revocations[name] = self.revoked
            self.clock_offsets.add(device.clock_offset)
            if not device.is_on:
                self.off_at[name] = self.now
        simulation.kernel.after(SAMPLE_INTERVAL, self._sample)


def content(workload: Workload) -> object:
    """Return the settings that a program in the container can notice."""
    settings = (workload.env, workload.value_tables, workload.secrets)
    mapped = [each for each in workload.serves if each.target]
    return workload.image.digest, settings, workload.volumes, workload.ports, mapped


def value_name(secret: str, per: str, device: Node) -> str:
    """Return the name of the value that a device gets, such as ``shop/password~shop-1``."""
    return secret + {"": "", "site": f"~{device.site}", "node": f"@{device.name}"}[per]


def _decrypt(secret: Secret, device: str) -> bytes:
    signed = envelope.decode(fleet.decryption_key(device).open(sealing.from_text(secret.box)))
    value = documents.parse(signed.payload_type, signed.body)
    assert isinstance(value, documents.SecretValue)
    return sealing.from_text(value.value)


def is_bad(workload: Workload) -> bool:
    return FAULT_VARIABLE in workload.env


def is_within_hours(workload: Workload, at: float) -> bool:
    """Return whether a workload may run at a simulated time. Its window must be daily."""
    if workload.hours is None:
        return True
    minute, hour = map(int, workload.hours.opens.split()[:2])
    return (fleet.SIM_START_TIME + at - hour * HOUR - minute * MINUTE) % DAY < workload.hours.lasts


def may_have_paused(facts: Facts, workload: Workload, start: float, end: float) -> bool:
    """Return whether a workload was outside its hours in a period, on some device's clock."""
    if workload.hours is None:
        return False
    times = (start, *range(ceil(start), ceil(end)), end)
    return not all(is_within_hours(workload, at + e) for at in times for e in facts.clock_offsets)


def signed_at(document: Deployment | Node | Secret) -> float:
    return document.issued_at - fleet.SIM_START_TIME


def _stays_with_data(workload: Workload) -> bool:
    is_unconstrained = not (workload.every or workload.require or workload.sites)
    return workload.failover == "none" and workload.replicas <= 1 and is_unconstrained


def _matches(device: Node, workload: Workload) -> bool:
    required = dict(workload.require)
    key, is_label, value = workload.every.partition("=")
    if is_label:
        required[key] = value
    return _runs_at(workload, device.site) and required.items() <= device.labels.items()


def _runs_at(workload: Workload, site: str) -> bool:
    return any(fnmatchcase(site, pattern) for pattern in workload.sites or ["*"])
