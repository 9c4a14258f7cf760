"""`edgectl` sends data to an encrypted device only if the device proves its ``seal`` key."""

import os
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge import documents, sealing
from edge.encryption.labels import encryption_labels
from edge.remote import frames, handshake
from edge.remote.bodies import RestartRequest
from edge.remote.handshake import DEVICE_HELLO_BYTES, EphemeralKey
from edge.remote.network import NetworkProgress, NetworkRequest
from edge.tools.ctl.actions import network_trials
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.call_client import LOCKED_DEVICE_CALLS, DeviceLocked
from node.remote.handlers import HANDLERS
from tests.node.remote.call_ends import SLOT, FakeDevice
from tests.support import builders as a


class Connection:
    """Connects `open_call` to a device's real handshake, and records the commands."""

    call = bytes(frames.CALL_ID_BYTES)
    node = "n1"

    def __init__(self, target):
        self.target = target
        self.commands = []
        self.replies = []

    def send(self, kind, content, _audit=""):
        if kind != frames.CLIENT_HELLO_FRAME:
            self.commands.append(content)
            return
        dispatcher = self.target.dispatcher(SimpleNamespace(create_task=self._finish))
        dispatcher.receive(
            frames.encode(frames.RemoteCallFrame(call=self.call, kind=kind, content=content))
        )

    def _finish(self, sending):
        with pytest.raises(StopIteration):  # the fake device publishes without waiting
            sending.send(None)
        self.replies.append(self.target.answers.get_nowait())

    def receive(self, _wait):
        return self.replies[-1:]

    def close_sender(self):
        """Do nothing."""

    close_receiver = close_sender

    def open(self, name):
        ledger = self.target.agent.ledger
        fleet = SimpleNamespace(
            support_key=None,
            console_user="",
            ledger=ledger,
            context=SimpleNamespace(fleet=a.FLEET),
            operator_key=SimpleNamespace(signer=a.OPERATOR),
            snapshot=SimpleNamespace(rejected={}),
            require_remote_calls=lambda: None,
            now=lambda: a.NOW,
            sign=lambda command: documents.sign(command, a.OPERATOR),
        )
        call_client.open_call(fleet, self.node, name, RestartRequest(slot=SLOT))


@pytest.fixture
def connect(tmp_path, monkeypatch):
    """Return a function that connects to a device with the given labels and state."""

    def connect(labels, **state):
        target = FakeDevice(tmp_path, a.voucher(labels=labels))
        for name, value in state.items():
            setattr(target.agent.device, name, value)
        connection = Connection(target)
        monkeypatch.setattr(call_client, "_new_transport", lambda *_: connection)
        monkeypatch.setattr(call_client, "DeviceStream", lambda *_: SimpleNamespace())
        return connection

    return connect


def test_a_plain_device_sends_no_proof_and_needs_none(connect):
    connection = connect({})
    connection.open("exec")
    assert connection.commands
    assert len(connection.replies[0].content) == DEVICE_HELLO_BYTES


def test_an_unlocked_device_gets_every_call(connect):
    connection = connect(encryption_labels(), is_encrypted=True)
    for name in HANDLERS:
        connection.open(name)
    assert len(connection.commands) == len(HANDLERS)


def test_a_locked_device_gets_only_the_calls_that_it_needs(connect):
    connection = connect(encryption_labels(), is_encrypted=True, is_locked=True)
    for name in HANDLERS.keys() - LOCKED_DEVICE_CALLS:
        with pytest.raises(DeviceLocked):
            connection.open(name)
    assert not connection.commands
    needed = ("describe", "journal", "reboot", "unlock", "unlock-request", "wipe")
    for name in needed:
        connection.open(name)
    assert len(connection.commands) == len(needed) == len(LOCKED_DEVICE_CALLS)


def test_a_device_with_only_the_right_signing_key_gets_no_data(connect):
    connection = connect(encryption_labels(), is_encrypted=True)
    device = connection.target.agent.device
    device.identity = replace(device.identity, seal=sealing.OpeningKey(os.urandom(32)))
    with pytest.raises(DeviceLocked):
        connection.open("copy-in")
    assert not connection.commands


def test_a_proof_holds_only_for_its_call_and_both_ephemeral_keys():
    call = bytes(frames.CALL_ID_BYTES)
    seal = sealing.OpeningKey(a.seed("seal"))
    operator, device, other = (EphemeralKey(a.seed(each)) for each in ("one", "two", "three"))
    proof = handshake.encode_seal_proof(call, operator.public, device, seal)
    assert handshake.is_seal_proof(call, operator, device.public, proof, seal.public)
    assert not handshake.is_seal_proof(call, operator, other.public, proof, seal.public)
    assert not handshake.is_seal_proof(call, other, device.public, proof, seal.public)
    assert not handshake.is_seal_proof(b"1" * 16, operator, device.public, proof, seal.public)


def test_a_network_trial_waits_for_a_device_that_has_rebooted_and_is_locked(monkeypatch):
    def open_call(*_):
        if not attempts:
            attempts.append("locked")
            raise DeviceLocked("n1")

    attempts = []
    reverted = NetworkProgress(state="reverted")
    monkeypatch.setattr(call_client, "open_call", open_call)
    monkeypatch.setattr(network_trials, "read_progress", lambda *_: [reverted])
    monkeypatch.setattr(network_trials, "RETRY_INTERVAL", 0)
    request = NetworkRequest(id="0" * 16, timeout=60)
    assert network_trials._confirm_trial(None, "n1", request) == reverted  # noqa: SLF001
