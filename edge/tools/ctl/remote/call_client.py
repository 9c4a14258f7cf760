"""Opens an end-to-end encrypted remote call (exec, logs…) to a device through the hub.

The device's public keys come from its enrolment record, which is verified against an operator's
join token. The hub can therefore neither impersonate the device nor read the call.
"""

import os
import time

import msgspec

from edge.api.nodes import ReplicaRow
from edge.documents import Command, Member
from edge.encryption.labels import is_encrypted
from edge.events import audit
from edge.model import Value
from edge.names import deployment_of
from edge.remote import frames, handshake, support
from edge.remote.bodies import VolumeRequest
from edge.remote.channel import RemoteCallChannel
from edge.remote.handshake import DEVICE_HELLO_BYTES, KEY_BYTES, EphemeralKey
from edge.tools.ctl.fleet import rejections
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote.stream import DeviceStream, HubFrameTransport
lazy from edge.tools.ctl.remote import encrypted_volumes

HANDSHAKE_TIMEOUT = 15.0
"""Seconds to wait for a device's handshake, which takes about 1 s over a mobile network."""
VOLUME_WRITING_CALLS = frozenset({"volume-import", "volume-in", "volume-restore"})
LOCKED_DEVICE_CALLS = frozenset(
    {"describe", "journal", "reboot", "unlock", "unlock-request", "wipe"}
)
"""The calls for an encrypted device that has not proved its ``seal`` key, and so may be a thief's.

They send no data and no password, unlike ``ssh`` and ``network-trial``.
"""
_COPY_CONTINUES = "the device may have copied all files, some or none; check them, or copy again"
IF_INTERRUPTED = frozendict(
    {
        "copy-in": _COPY_CONTINUES,
        "exec": "the command may still run, or have finished; check before you repeat it",
        "reboot": "the device may still reboot; see `edgectl get nodes`",
        "restart": "the replica may still restart; see `edgectl ps`",
        "run": "the job may still run; see `edgectl runs` before you repeat it",
        "unlock": "the device may be unlocked; see `edgectl get inventory`",
        "volume-import": "the device may still copy the folder; see `edgectl volumes`",
        "volume-in": _COPY_CONTINUES,
        "volume-promote": "the device may still replace the data; see `edgectl volumes`",
        "volume-remove": "the device may still remove the volume; see `edgectl volumes`",
        "volume-remove-files": "the device may still remove the files",
        "volume-restore": "the device may still restore all or some files; see `edgectl volumes`",
        "volume-upload": "the backup may still finish; see `edgectl volumes`",
        "wipe": "the device may still wipe itself",
    }
)
"""What may go on after a lost connection, for each call that changes something on the device."""


class DeviceUnreachable(CommandExit):
    """A device did not answer the handshake, so it has received no command."""

    def __init__(self, problem: str) -> None:
        super().__init__(ExitCode.UNREACHABLE, problem)


class DeviceLocked(CommandExit):
    """The command was not sent, because an encrypted device did not prove that it is unlocked."""

    def __init__(self, node: str) -> None:
        problem = f"cannot connect to {node}: it is locked, or cannot prove its identity"
        advice = f"if it has not been stolen, run `edgectl node unlock {node}`"
        super().__init__(ExitCode.FAILURE, f"{problem}; {advice}")


def open_call(fleet: Fleet, node: str, name: str, body: Value) -> DeviceStream:
    """Open a remote call (exec, logs…) to a device and return its byte stream, or raise.

    ``name`` is a key in `node.remote.handlers`, and ``body`` is the request, of a type from
    `edge.remote.bodies`. Several calls may run at once, each in its own thread.
    """
    arguments = msgspec.json.encode(body).decode()
    if (key := fleet.support_key) and (problem := support.request_problem(name, arguments)):
        raise CommandExit(ExitCode.NOT_ALLOWED, f"{key.title} {problem}; ask an operator")
    member = verify_enrolment(fleet, node)
    if name in VOLUME_WRITING_CALLS and isinstance(body, VolumeRequest):
        encrypted_volumes.check_upload(fleet, member, body)
    ephemeral = EphemeralKey(os.urandom(KEY_BYTES))
    transport = _new_transport(fleet, node)
    call = transport.call
    try:
        answer = shake_hands(fleet, transport, ephemeral, *audit.summarise_call(name, arguments))
        hello = answer[:DEVICE_HELLO_BYTES]
        device_key = handshake.verify_device_hello(call, ephemeral, hello, member.keys.sign)
        if name not in LOCKED_DEVICE_CALLS and is_encrypted(fleet.ledger.labels_of(member.device)):
            proof = answer[DEVICE_HELLO_BYTES:]
            if not handshake.is_seal_proof(call, ephemeral, device_key, proof, member.keys.seal):
                raise DeviceLocked(node)
    except CommandExit as error:
        transport.close_sender()
        transport.close_receiver()
        if error.code == ExitCode.UNREACHABLE:
            raise DeviceUnreachable(str(error)) from error
        raise
    command = Command(
        fleet=fleet.context.fleet,
        device=member.device,
        nonce=device_key,
        key=ephemeral.public,
        call=name,
        issued_at=fleet.now(),
        body=arguments,
    )
    channel = RemoteCallChannel(key=ephemeral.shared_key(device_key), is_device=False)
    transport.send(frames.ENCRYPTED_FRAME, channel.seal(fleet.sign(command)))
    stream = DeviceStream(channel, transport)
    stream.if_interrupted = IF_INTERRUPTED.get(name, "")
    return stream


def shake_hands(
    fleet: Fleet, transport: HubFrameTransport, key: EphemeralKey, action: str, target: str
) -> bytes:
    """Send a call's first frame, and return the device's answer, which is not verified yet."""
    _send_hello(fleet, transport, key, action, target)
    sent_at = time.monotonic()
    answer = _await_handshake(transport)
    transport.device_round_trip = time.monotonic() - sent_at
    return answer


def log_outcome(fleet: Fleet, node: str, action: str) -> None:
    """Add an entry about a device to the audit log, as a call that sends no command."""
    key = EphemeralKey(os.urandom(KEY_BYTES))
    _send_hello(fleet, _new_transport(fleet, node), key, action, "")


def _new_transport(fleet: Fleet, node: str) -> HubFrameTransport:
    call_id = os.urandom(frames.CALL_ID_BYTES)
    return HubFrameTransport(node, call_id, fleet.new_hub_client(), fleet.new_hub_client())


def _send_hello(
    fleet: Fleet, transport: HubFrameTransport, key: EphemeralKey, action: str, target: str
) -> None:
    """Send a call's first frame, with the audit record that the hub stores."""
    record = audit.AuditRecord(
        fleet=fleet.context.fleet,
        action=action,
        issued_at=fleet.now(),
        target=target,
        node=transport.node,
        call=transport.call.hex(),
        user=fleet.console_user,
    )
    signed = audit.sign_record(record, fleet.operator_key.signer)
    transport.send(frames.CLIENT_HELLO_FRAME, handshake.encode_operator_hello(key), signed)


def candidate_replicas(fleet: Fleet, text: str) -> tuple[ReplicaRow, ...]:
    """Return the replicas to search for a name: those of the named deployment, or else all."""
    return fleet.hub.replicas(deployment_of(text)) or fleet.hub.replicas()


def verify_enrolment(fleet: Fleet, node: str) -> Member:
    """Return a device's verified enrolment record; raise if it is unknown or revoked."""
    fleet.require_remote_calls()
    if fleet.ledger.member_named(node) is None:
        fleet.snapshot.fetch_enrolment(node)
    enrolled = fleet.ledger.member_named(node)
    if token := rejections.lapsed_enrolments(fleet.snapshot.rejected, fleet.ledger).get(node):
        raise not_found(f"cannot verify device {node!r}: {rejections.explain_rejection(token)}")
    if enrolled is None:
        raise not_found(f"cannot find a device {node!r}; see `edgectl get nodes`")
    if fleet.ledger.is_revoked(enrolled.member.device):
        raise CommandExit(ExitCode.NOT_ALLOWED, f"cannot connect to {node}: the device was revoked")
    return enrolled.member


def _await_handshake(transport: HubFrameTransport) -> bytes:
    deadline = time.monotonic() + HANDSHAKE_TIMEOUT
    while (left := deadline - time.monotonic()) > 0:
        for frame in transport.receive(left):
            if frame.kind == frames.DEVICE_HELLO_FRAME:
                return frame.content
    problem = f"cannot connect to {transport.node}: it does not answer"
    advice = f"see `edgectl describe node {transport.node}`"
    raise CommandExit(ExitCode.UNREACHABLE, f"{problem}; {advice}")
