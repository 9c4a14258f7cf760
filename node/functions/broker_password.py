"""Stores the password that an MQTT broker last accepted, until it accepts a newer one.

A broker may load a rotated password much later than the device gets it. A standby device never logs
in and cannot know which value works, so the last few values are stored too. The files are copies of
the signed secrets, and are therefore encrypted for this device.
"""

import hashlib
from collections.abc import Mapping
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
RECENT_VALUES_MAX = 3
"""The newest value, the previous one, and a mistyped one in between."""


class AcceptedPassword:
    """The stored passwords of one user at one broker."""

    def __init__(self, agent: Agent, replica: Replica, entry: Run | Collect) -> None:
        self.warning = ""
        """Set while the broker accepts only the stored password."""
        self._agent = agent
        self._slot = replica.slot
        self._secret = f"{replica.deployment}/{entry.password_secret}"
        self._path = _path(replica.deployment, entry)

    def read(self) -> list[bytes]:
        """Return the password that last worked, followed by the newer ones, newest first."""
        store = self._agent.device.store
        paths = (self._path, *_recent_files(store, self._path))
        passwords = dict.fromkeys(self._decrypt(store.read_file(path)) for path in paths)
        return [each for each in passwords if each is not None]

    def record_login(self, password: bytes) -> None:
        """Store a password that the broker has accepted, and delete the older ones.

        Set `warning` and emit an event if it is not the secret's newest value.
        """
        store = self._agent.device.store
        newest = _signed_secret(self._agent, self._secret)
        recent = _recent_files(store, self._path)
        for index, signed in enumerate([newest, *map(store.read_file, recent)]):
            if self._decrypt(signed) == password:
                with suppress(StoreError):  # the next login tries again
                    if signed != store.read_file(self._path):
                        store.remove_file(self._path)  # this works on a full disk too
                        store.write_synced(self._path, signed)
                    for path in recent[index:]:
                        store.remove_file(path)
                break
        if self._decrypt(newest) == password:
            self.warning = ""
        elif not self.warning:
            self.warning = f"the MQTT broker accepts only the previous value of {self._secret}"
            self._agent.emit_event("old password", self._slot, self.warning)

    def _decrypt(self, signed: bytes) -> bytes | None:
        device = self._agent.device
        with suppress(EdgeError):
            secret = codec.parse_unverified(signed)
            if isinstance(secret, Secret):
                return trust.open_secret(secret, device.identity.seal, device.ledger)
        return None


def find_logins(agent: Agent) -> dict[str, tuple[str, int]]:
    """Return (secret name, version) for each MQTT login that this device may need.

    The key is the path of the file that stores the login's accepted password.
    """
    versions = agent.device.secret_versions()
    replicas = (*agent.replicas(), *agent.standby_replicas())
    workloads = [(str(each.deployment), each.workload) for each in replicas]
    workloads += [(e.name, w) for e in agent.ledger.site_revisions.values() for w in e.workloads]
    return {
        _path(deployment, entry): (secret, versions[secret])
        for deployment, workload in workloads
        for entry in (workload.run, *workload.collect)
        if entry and (secret := f"{deployment}/{entry.password_secret}") in versions
    }


def keep_recent(agent: Agent, logins: Mapping[str, tuple[str, int]]) -> None:
    """Store the newest password of each MQTT login, and delete outdated and unused ones.

    ``logins`` maps the path of each login's password file to the name and version of its secret.
    Raises `StoreError` if a file cannot be written.
    """
    store = agent.device.store
    needed = {each for path in logins for each in (path, *_recent_files(store, path))}
    for path in store.list_files(FOLDER) - needed:
        store.remove_file(path)
    for path, (secret, version) in logins.items():
        signed = _signed_secret(agent, secret)
        copy = f"{path.removesuffix('json')}{version:020}.json"
        if signed and signed not in map(store.read_file, (path, copy)):
            store.write_synced(copy, signed)
        for outdated in _recent_files(store, path)[RECENT_VALUES_MAX:]:
            store.remove_file(outdated)


def _signed_secret(agent: Agent, name: str) -> bytes:
    envelopes = agent.device.store.envelopes(f"secret/{name}/{agent.device.identity.device}")
    return envelopes[-1] if envelopes else b""


def _recent_files(store: StateStore, path: str) -> list[str]:
    """Return the files with a login's recent values, newest first."""
    others = store.list_files(FOLDER) - {path}
    return sorted((e for e in others if e.startswith(path.removesuffix("json"))), reverse=True)


def _path(deployment: str, entry: Run | Collect) -> str:
    broker = mqtt_trigger.parse_trigger_url(entry.topic)._replace(topic="")
    login = (deployment, entry.password_secret, entry.username, *broker)
    return f"{FOLDER}/{hashlib.sha256(repr(login).encode()).hexdigest()[:32]}.json"
