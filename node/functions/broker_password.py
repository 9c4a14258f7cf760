"""Keeps the password that a broker last accepted, until it accepts a newer one.

A broker may load a rotated password much later than the device gets it. The files are copies of the
signed secrets, so they are encrypted for this device.
"""

import hashlib
from collections.abc import Iterable
from contextlib import suppress

from edge import trust
from edge.documents import Secret, codec
from edge.errors import EdgeError, StoreError
from edge.model import Run, mqtt_trigger
from edge.model.metrics import Collect
from node.containers.replica import Replica
from node.desired.agent import Agent
from node.device.store import StateStore

FOLDER = "broker-passwords"


class AcceptedPassword:
    """The stored password of one user at one broker."""

    def __init__(self, agent: Agent, replica: Replica, entry: Run | Collect) -> None:
        self.warning = ""
        """Set while the broker accepts only the stored password."""
        self._agent = agent
        self._slot = replica.slot
        self._secret = f"{replica.deployment}/{entry.password_secret}"
        self._path = _path(replica, entry)

    def read(self) -> bytes | None:
        return self._decrypt(self._agent.device.store.read_file(self._path))

    def record_login(self, password: bytes) -> None:
        """Store a password that has worked if it is the newest, and warn if it is not."""
        device = self._agent.device
        for signed in device.store.envelopes(f"secret/{self._secret}/{device.identity.device}"):
            if self._decrypt(signed) == password:
                self.warning = ""
                if signed != device.store.read_file(self._path):
                    with suppress(StoreError):  # the next login tries again
                        device.store.remove_file(self._path)  # this works on a full disk too
                        device.store.write_synced(self._path, signed)
                return
        if not self.warning:
            self.warning = f"the MQTT broker accepts only the previous value of {self._secret}"
            self._agent.emit_event("old password", self._slot, self.warning)

    def _decrypt(self, signed: bytes) -> bytes | None:
        device = self._agent.device
        with suppress(EdgeError):
            secret = codec.parse_unverified(signed)
            if isinstance(secret, Secret):
                return trust.open_secret(secret, device.identity.seal, device.ledger)
        return None


def needed_files(replicas: Iterable[Replica]) -> set[str]:
    return {
        _path(replica, entry)
        for replica in replicas
        for entry in (replica.workload.run, *replica.workload.collect)
        if entry and entry.password_secret and replica.secrets
    }


def keep_only(store: StateStore, needed: set[str]) -> None:
    for path in store.list_files(FOLDER) - needed:
        with suppress(StoreError):
            store.remove_file(path)


def _path(replica: Replica, entry: Run | Collect) -> str:
    broker = mqtt_trigger.parse_trigger_url(entry.topic)._replace(topic="")
    login = (replica.deployment, entry.password_secret, entry.username, *broker)
    return f"{FOLDER}/{hashlib.sha256(repr(login).encode()).hexdigest()[:32]}.json"
