"""A hub whose devices report volumes and backups, through the real intake."""

from collections import Counter

from edge import topics
from edge.model import VolumeStatus
from edge.model.backup_status import BackupRecord, BackupStatus
from edge.model.replication import DataStatus
from edge.mqtt.events import MqttMessage
from hub.intake.mqtt import MessageHandler
from tests.support import builders
from tests.support.builders import NOW, Device, signed
from tests.support.stateful import Fleet, database

DB = "notes/db~home"


def backed_up(name="db", **changes):
    return database(name, **{"every": "site", "backup": builders.backup(), **changes})


def record(counter=1, **changes):
    fields = {"repository": "r1", "address": "a1", "volumes": ("data",), "taken_at": NOW}
    return BackupRecord(snapshot=f"{counter:064x}", counter=counter, **fields | changes)


class BackupHub(Fleet):
    """Three devices at one site. They report only when a test says so."""

    def __init__(self, **changes):
        self.envelopes = []
        self._revoked = ()
        super().__init__()
        for name in self.devices:
            self._seal_password(name)
            self.report(name)
        self.deploy(backed_up(**changes))

    def report(self, node, now=NOW, **changes):
        fields = {"node": node, "volumes": (), **changes}
        report = builders.report(self.devices[node], self._next("report"), **fields)
        message = MqttMessage(
            topic=topics.report(builders.FLEET, node),
            payload=signed(report, self.devices[node].sign),
            retain=False,
        )
        assert MessageHandler(counters=Counter()).receive(self.state, message, now).reported
        self.settle()

    def runs(self, node="n1", slot=DB, now=NOW, **status):
        """Report a healthy replica with the original, and the status of its backups."""
        version = self.state.ledger.deployments["notes"].version
        self.report(
            node,
            now,
            replicas=(builders.status(slot, version, since=NOW),),
            volumes=(VolumeStatus("notes", "data", slot),),
            data=(DataStatus((slot,), "primary", volumes=("data",)),),
            backups=(BackupStatus(slot, ("data",), **status),),
        )
        return self

    def revoke(self, node):
        self._revoked += (self.devices[node].id,)
        self._sign(builders.revocation(self._next("revocation"), devices=self._revoked))

    def sign_record(self, **changes):
        self._sign(builders.site_record(self._next("record"), **changes))

    def replace(self, node):
        self.revoke(node)
        self.join(node, replaces=node)

    def join(self, node, **terms):
        token = f"t{self._next('token')}"
        device = self.devices[node] = Device(token)
        self._accept(signed(builders.voucher(id=token, uses=1, **terms)))
        member = builders.member(device, name=node, voucher=token)
        self._accept(signed(member, builders.JOIN, device.sign))
        self._seal_password(node)
        self.report(node)

    def permits(self):
        """Return the record in each device's permit."""
        current = (e for e in self.state.assignments.values() if e.device not in self._revoked)
        return {each.node: permit.record for each in current for permit in each.restores}

    def _seal_password(self, node):
        self._accept(signed(builders.secret("notes/backup-password", self.devices[node])))

    def _report(self):
        pass

    def _accept(self, envelope):
        super()._accept(envelope)
        self.envelopes.append(envelope)
