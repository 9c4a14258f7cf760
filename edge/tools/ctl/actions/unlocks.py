"""Unlocks encrypted devices with an operator's key.

A locked device may be in a thief's hands, so nothing that it says about itself is shown. Its last
address is sealed in its key slot, and its present address is the hub's observation.
"""

from collections.abc import Collection
from dataclasses import dataclass, field

from edge.api.nodes import NodeRow
from edge.encryption import protocol
from edge.encryption.labels import is_encrypted
from edge.encryption.protocol import UnlockReply
from edge.encryption.reasons import Reason
from edge.encryption.unlockers import site_address
from edge.errors import TrustError
from edge.model import Value
from edge.remote.unlock import LockQuery, LockState, UnlockOrder
from edge.tools.ctl.actions import devices
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.operation import Precondition
from edge.trust import authority
from edge.util import decoding
from edge.util.text_utils import join_truncated
from edge.util.units import MIB

REPLY_TIMEOUT = 30.0
RESTART_TIMEOUT = 120.0
MAX_POLL_INTERVAL = 2.0
THEFT_WARNING = "a stolen device looks the same; first ask someone at the site whether it is there"
NO_SLOT_ADVICE = "ask an earlier operator, or pass a root key or the recovery file with --key"


@dataclass(frozen=True, slots=True, kw_only=True)
class PreparedUnlock:
    """A verified request of a locked device, whose reply has not left this machine."""

    name: str
    site: str
    last_address: str
    """Empty if the device had no address that identifies its site."""
    address: str
    """Where the hub saw this request come from, or "" if it has not seen it."""
    reply: UnlockReply = field(repr=False, compare=False)

    @property
    def has_moved(self) -> bool:
        return not self.address or self.address != self.last_address

    def describe(self) -> str:
        present = f"connects from {self.address}" if self.address else "its address is unknown"
        if not self.last_address:
            change = "; it has no last address that identifies its site"
        elif self.has_moved:
            change = f"; it was last unlocked at {self.last_address}"
        else:
            change = ", as before"
        return f"{self.name} at {self.site}: {present}{change}"


def operator_keys(fleet: Fleet) -> protocol.Openers:
    key = fleet.operator_key
    return {key.seal: key.opener}


def require_permission(fleet: Fleet) -> None:
    fleet.snapshot.trusted_keys()  # a new operator is not in the stored list yet
    fleet.require_full_operator()
    if not authority.is_fleet_wide_scope(fleet.local_operator.scope):
        raise CommandExit(ExitCode.NOT_ALLOWED, "only a fleet-wide operator may unlock a device")


def prepare_unlock(fleet: Fleet, name: str, keys: protocol.Openers) -> PreparedUnlock | None:
    """Fetch and verify a device's request; return None if the device is not locked."""
    (device,) = devices.find_devices(fleet, (name,))
    if not is_encrypted(device.labels):
        raise CommandExit(ExitCode.FAILURE, f"cannot unlock {name}: it is not encrypted")
    state = _call(fleet, name, "unlock-request", LockQuery())
    if not state.is_locked:
        return None
    request = next((each for each in state.requests if each.unlocker in keys), None)
    if request is None:
        problem = f"cannot unlock {name}: it has no key slot for this key"
        raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}; {NO_SLOT_ADVICE}")
    content = protocol.open_request(request, "operator", keys, fleet.ledger)
    if isinstance(content, Reason) or content.device != device.id:
        why = content if isinstance(content, Reason) else "it is another device's"
        raise TrustError("not-authorised", f"cannot unlock {name}: its request is invalid ({why})")
    rows = (each for each in fleet.snapshot.nodes() if each.id == device.id)
    seen = next((e.unlock_address for e in rows if e.unlock_key == request.reply_key), "")
    return PreparedUnlock(
        name=name,
        site=device.site,
        last_address=_valid_address(content.address),
        address=_valid_address(seen),
        reply=protocol.grant(request, content),
    )


def _valid_address(text: str) -> str:
    """Return an address or IPv6 prefix, or "" for other text, which must not reach the prompt."""
    try:
        return site_address(text)
    except ValueError:
        return ""


def submit_unlock(fleet: Fleet, prepared: PreparedUnlock) -> None:
    if _call(fleet, prepared.name, "unlock", UnlockOrder(reply=prepared.reply)).is_locked:
        problem = f"cannot unlock {prepared.name}: it has restarted, or its key slot is damaged"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; try again, or use another key")


def wait_for_restarts(fleet: Fleet, names: Collection[str]) -> None:
    """Wait until the devices report that they are unlocked."""

    def obstacle(rows: tuple[NodeRow, ...]) -> str:
        unlocked = {
            e.name for e in rows if e.encryption and not e.encryption.is_locked and e.reporting
        }
        pending = join_truncated(each for each in names if each not in unlocked)
        return f"waiting for {pending} to restart unlocked" if pending else ""

    condition = Precondition(name="the unlock", obstacle=obstacle, max_interval=MAX_POLL_INTERVAL)
    loop.wait(condition, loop.periodic(fleet.hub.nodes), RESTART_TIMEOUT)
    for name in names:
        fleet.ui.print_message(f"{name}: unlocked")


def _call(fleet: Fleet, name: str, call: str, body: Value) -> LockState:
    with call_client.open_call(fleet, name, call, body) as stream:
        try:
            response = stream.read_all(MIB, REPLY_TIMEOUT)
        except TimeoutError as error:
            raise CommandExit(ExitCode.UNREACHABLE, f"{name} does not answer") from error
    return decoding.decode(response, LockState, f"cannot read the reply of {name}")
