"""A hub's decisions over devices that create and report volumes."""

from msgspec.structs import replace

from edge.model import Volume, VolumeStatus
from edge.model.replication import CopyStatus, DataStatus, Replicate
from edge.model.switches import LayoutStatus
from edge.names import deployment_of, workload_of
from edge.placement import volumes
from edge.trust import Accepted, judge
from hub.fleet import replication
from hub.fleet.devices import DevicePresence
from hub.intake import decision, decision_events
from hub.integrations import metrics
from hub.integrations.exposition import MetricsPage
from hub.placement import moves
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import HUB, NOW, Device, signed
from tests.support.fleets import received_report
from tests.support.health import api_rows, detected, doctor_findings

DATA = (Volume(source="data", target="/data"),)
DB = "notes/db.1"
LATER = NOW + 50


def database(name="db", **changes):
    """Return a service with a named volume and failover = "none"."""
    return builders.workload(name, **{"volumes": DATA, **changes})


def backup(**changes):
    """Return a nightly job that reads the volume of `database`."""
    defaults = {
        "volumes": (Volume(source="data", target="/data", read_only=True),),
        "run": builders.model.Run(at="0 2 * * *"),
        "failover": "available",
    }
    return builders.workload("backup", **{**defaults, **changes})


class Fleet:
    """Three devices; each creates the volumes of what it is assigned."""

    def __init__(self, *, reports_volumes=True, image_volumes=()):
        """``image_volumes`` names the workloads whose image declares a VOLUME."""
        self.devices = {name: Device(name) for name in ("n1", "n2", "n3")}
        self.state = HubState(hub=HUB.public, ledger=builders.empty_ledger())
        self.stored = {name: {} for name in self.devices}
        self.reports_volumes, self.image_volumes = reports_volumes, image_volumes
        self.claims = dict.fromkeys(self.devices, ())
        self.events, self._versions = [], {}
        for each in builders.enrolled(*self.devices.values()):
            self._accept(each)
        self.settle()

    def deploy(self, *workloads, name="notes", **changes):
        """Sign the next revision, and let the hub and the devices act on it."""
        version = self._next(name)
        made = builders.deployment(name, version, workloads=workloads, **changes)
        self._sign(made)

    def delete(self, name="notes"):
        """End a deployment."""
        self._sign(builders.tombstone(name, self._next(name)))

    def node(self, name, **changes):
        """Sign a device's labels and scheduling."""
        self._sign(builders.node(self.devices[name], self._next(name), **changes))

    def revoke(self, *names):
        self._sign(builders.revocation(devices=tuple(self.devices[name].id for name in names)))

    def set_online(self, name, *, is_online):
        """Connect or disconnect a device."""
        presence = DevicePresence(is_online=is_online, at=NOW)
        self.state.presence[self.devices[name].id] = presence
        self.settle()

    def take_over(self, slot, name):
        """Have a neighbour report a slot in the next term, as after a failover."""
        version = self.state.ledger.deployments[deployment_of(slot)].version
        term = self.state.slot_owners[slot].term + 1
        self.claims[name] = (builders.status(slot, version, term=term),)
        self.settle()
        self.claims[name] = ()

    def crowd(self, name):
        """Make a device the worst choice for any new replica."""
        labels = {"crowded": name}
        self.node(name, labels=labels)
        self.deploy(builders.workload(replicas=3, require=labels), name=f"on-{name}")

    def where(self, slot):
        """Return the devices that a slot is assigned to."""
        assignments = self.state.assignments.values()
        return [a.node for a in assignments if slot in [p.slot for p in a.replicas]]

    def left_behind(self):
        """Return the names of the volumes that the hub calls left behind."""
        return [each.name for each in self.state.left_behind]

    def settle(self):
        """Report and decide until nothing changes."""
        for _ in range(5):
            self._report()
            self._confirm_switches()
            made = decision.compute_scheduling_decision(self.state, NOW)
            self.events += decision_events.scheduling_events(self.state, made)
            own = [decision.sign_document(each, HUB) for each in made.plan.assignments]
            decision.apply_scheduling_decision(self.state, made, own)
            if not made.plan.assignments:
                return
        raise AssertionError("the hub keeps moving replicas")

    def _report(self):
        for name, device in self.devices.items():
            assignment = self.state.assignments.get(device.id)
            for place in assignment.replicas if assignment else ():
                self._create_volumes(name, place.slot)
            stored = tuple(self.stored[name].values()) if self.reports_volumes else None
            self.state.reports[device.id] = received_report(
                device, volumes=stored, replicas=self.claims[name]
            )

    def _confirm_switches(self):
        """Make each device that has reported ready for the switches that the hub has announced."""
        for device, received in self.state.reports.items():
            assignment = self.state.assignments.get(device)
            layouts = tuple(
                LayoutStatus(each.deployment, each.revision, prepared_for=each.revision)
                for each in (assignment.upcoming if assignment else ())
            )
            if layouts != received.report.layouts:
                report = replace(received.report, layouts=layouts)
                self.state.reports[device] = replace(received, report=report)

    def _create_volumes(self, node, slot):
        asked = moves.find_replica_spec(self.state.ledger.deployments, slot)
        if asked is None:
            return
        deployment, workload = asked
        for name in volumes.named_volumes(workload):
            new = VolumeStatus(deployment=deployment.name, volume=name)
            known = self.stored[node].setdefault((deployment.name, name), new)
            if workload in volumes.workloads_owning_volume(deployment.workloads, name):
                self.stored[node][deployment.name, name] = replace(known, slot=slot)
        if workload_of(slot) in self.image_volumes:
            name = slot.partition("/")[2].replace(".", "-")
            self.stored[node][deployment.name, name] = VolumeStatus(
                deployment=deployment.name, volume=name, slot=slot, from_image=True
            )

    def _next(self, stream):
        self._versions[stream] = self._versions.get(stream, 0) + 1
        return self._versions[stream]

    def _sign(self, document):
        self._accept(signed(document))
        self.settle()

    def _accept(self, envelope):
        verdict = judge(envelope, self.state.ledger, NOW)
        assert isinstance(verdict, Accepted), verdict
        self.state.add_document(verdict)


class ReplicatingFleet(Fleet):
    """Runs ``notes/db`` on n1, with devices that report what a test puts in ``reported``."""

    def __init__(self, *data, **changes):
        self.reported = {}
        super().__init__()
        self.deploy(database(**{"replicate": Replicate(), "failover": "available", **changes}))
        self.reported["n1"] = {"data": data, "replicas": (builders.status(DB, 1),)}
        self.settle()

    def _report(self):
        for name, device in self.devices.items():
            fields = {"replicas": self.claims[name], "volumes": (), **self.reported.get(name, {})}
            self.state.reports[device.id] = received_report(device, **fields)

    def disconnect(self, name):
        self.state.presence[self.devices[name].id] = DevicePresence(is_online=False, at=NOW)

    def problems(self, kind="replication-lag"):
        return detected(self.state, kind, LATER)

    def findings(self):
        findings = doctor_findings(api_rows(self.state, LATER))
        subjects = {"replication", "volumes", "moves"}
        return [(each.subject, each.level) for each in findings if each.subject in subjects]

    def samples(self):
        view, page = self.state.view(LATER), MetricsPage()
        units = replication.replicated_units(
            view.ledger.deployments, view.statuses.values(), view.placement.places, LATER, {}
        )
        metrics.add_replication_metrics(page, units)
        return {
            name.removeprefix("tutti_replication_"): [float(e.split()[-1]) for e in lines]
            for name, lines in page.lines.items()
        }


def primary(age=5.0, **changes):
    fields = {"slots": (DB,), "role": "primary", "copies": (CopyStatus(node="n2", age=age),)}
    return DataStatus(**{**fields, **changes})
