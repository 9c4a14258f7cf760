"""What the oracle knows: the operator's documents, the faults, and the containers that ran.

It reads neither the scheduler's decisions nor the devices' reports.
"""

from collections import defaultdict
from collections.abc import Iterator
from fnmatch import fnmatchcase

from msgspec.structs import replace

from edge import control_labels, documents, envelope, sealing
from edge.documents import Control, Deployment, Document, Node, Secret, Tombstone
from edge.model import Workload
from edge.names import deployment_of, parts_of
from edge.sim import fleet
from edge.sim.device.runtime import FAULT_VARIABLE, ContainerRun
from edge.sim.network import BROKER, HUB
from edge.sim.simulation import Simulation

VALUE = "freezer"
PLACEHOLDER = f"@{{{VALUE}}}"
SAMPLE_INTERVAL = 0.2
"""Seconds between two looks at the devices; no fault is shorter."""
RECOVERY_SECONDS = 10.0
"""Time after a fault in which a device catches up with its site and the hub."""


class Facts:
    """Follows one simulation."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.revisions = simulation.monitor.signed
        self.newest: dict[str, Deployment] = {}
        self.controls: dict[tuple[str, int], list[str]] = defaultdict(list)
        """The rollout commands for each revision."""
        self.devices = {each.name: each for each in simulation.hub.state.ledger.nodes.values()}
        self.secrets: dict[str, dict[str, Secret]] = defaultdict(dict)
        """`value_name` → device name or "" for the operator → its copy of the secret."""
        self.secret_values: dict[str, list[bytes]] = defaultdict(list)
        """The values that each `value_name` has had, oldest first."""
        self.disturbed_at = dict.fromkeys(simulation.nodes, -RECOVERY_SECONDS)
        """When each device was last down, out of reach or hit by another fault."""
        self._has_left_data = False
        simulation.injector.data_monitor.must_keep_data = self._must_keep_data
        simulation.kernel.at(3.0, self._sample)

    @property
    def now(self) -> float:
        return self.simulation.kernel.now

    def record(self, document: Document) -> None:
        match document:
            case Deployment():
                self.revisions[document.name, document.version] = document
                self.newest[document.name] = document
            case Tombstone():
                self.newest.pop(document.name, None)
            case Control():
                self.controls[document.name, document.target].append(document.action)
            case Node():
                self.devices[document.name] = document
                self._has_left_data |= control_labels.drain_leaves_data(document.labels)
            case Secret():
                device = self.simulation.environment.names.get(document.recipient, "")
                self.secrets[document.name][device] = document
                if device and not self.secret_values[document.name]:  # `edgectl` generated it
                    self.secret_values[document.name].append(_decrypt(document, device))

    def disturbed_since(self, at: float) -> set[str]:
        """Return the devices that have suffered from a fault since a time."""
        return {name for name, last in self.disturbed_at.items() if last + RECOVERY_SECONDS > at}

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
        """Return the rollback target of a staged rollout."""
        return self.revisions.get((revision.name, revision.fallback)) if revision.rollout else None

    def slots(self, revision: Deployment) -> Iterator[tuple[str, Workload]]:
        """Yield the replicas that a revision asks for."""
        for workload in revision.workloads:
            if workload.every == "site":
                sites = (e for e in self.simulation.scenario.sites if _runs_at(workload, e))
                numbers = ["", *(f".{each}" for each in range(2, workload.replicas + 1))]
                suffixes = [f"~{site}{number}" for site in sites for number in numbers]
            elif workload.every:
                devices = (each for each in self.devices.values() if _matches(each, workload))
                suffixes = [f"@{each.name}" for each in devices if each.scheduling != "drained"]
            else:
                suffixes = [f".{index + 1}" for index in range(workload.replicas)]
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
        return {name for name, each in self.devices.items() if each.scheduling == "active"}

    def data_holders(self, deployment: str, workload: Workload) -> set[str]:
        """Return the devices that have one of a workload's volumes."""
        names = [each.source for each in workload.volumes]
        devices = self.simulation.nodes.values()
        return {each.name for each in devices if each.storage.find_volumes(deployment, names)}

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

    def _sample(self) -> None:
        simulation = self.simulation
        network = simulation.network
        has_hub = simulation.hub.session.is_up and network.is_connected(HUB, BROKER)
        for name, device in simulation.nodes.items():
            is_online = device.daemon is not None and device.daemon.hub.session.is_up
            is_linked = has_hub and is_online and network.is_connected(name, BROKER)
            if not (is_linked and device.is_working):
                self.disturbed_at[name] = max(self.disturbed_at[name], self.now)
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
