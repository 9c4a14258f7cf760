"""The unlock request and its reply, and the conditions on which an unlocker answers.

A request has no time and no nonce. Its reply is sealed to a key that exists only in the memory of
the daemon that signed the request, so a replay gains nothing, and a wrong clock does no harm.
"""

import hmac
from collections.abc import Mapping
from typing import Annotated

import msgspec
from msgspec import Meta, Struct, structs

from edge import sealing
from edge.encryption import labels, slots, unlockers
from edge.encryption.reasons import Reason
from edge.encryption.slots import BoxContent, KeySlot, UnlockerKind
from edge.errors import TrustError
from edge.names import KeyText, Short
from edge.trust import Ledger, secrets

MESSAGE_MAX_BYTES = 4096
SIGNATURE_PREFIX = b"tutti unlock request 1\n"
PROOF_PREFIX = b"tutti unlocked 1\n"

type Openers = Mapping[str, sealing.Opener]
"""An unlocker's private keys, by their X25519 public key."""


class UnlockRequest(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Asks for a slot's wrapping key. Without a box, it only asks the hub for the address."""

    device: Short
    reply_key: KeyText
    unlocker: Short = ""
    """The public key that ``box`` is sealed to."""
    box: Annotated[bytes, Meta(max_length=1024)] = b""
    token: Short = ""
    """The ID of the join token, from a device that is not enrolled yet."""
    proof: Short = ""
    """Shows the unlocker that the device is unlocked (`unlocked_proof`)."""
    signature: Short = ""


class UnlockReply(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The wrapping key, or the `Reason` for which the unlocker keeps it."""

    sealed_key: bytes = b""
    """The wrapping key, sealed to the request's ``reply_key``."""
    refusal: Short = ""
    address: Short = ""
    """From the hub: the caller's address."""
    is_shared: bool | None = None
    """From the hub: whether another site has that address; None if it cannot know yet."""
    hub_addresses: tuple[Short, ...] = ()
    """From the hub: the public addresses of its host names."""


class Requester:
    """A device's side of the protocol. Its reply key is never stored."""

    def __init__(self, device: str, signer: sealing.Signer) -> None:
        self._device = device
        self._signer = signer
        self._reply_key = sealing.OpeningKey(sealing.new_key())

    def request(
        self, slot: KeySlot | None, *, token: str = "", pair: sealing.PairKey | None = None
    ) -> UnlockRequest:
        """Return a signed request; ``pair`` is shared by the `seal` key and the unlocker's key."""
        request = UnlockRequest(
            device=self._device,
            reply_key=self._reply_key.public,
            unlocker=slot.unlocker.key if slot else "",
            box=slot.box if slot else b"",
            token=token,
            proof=unlocked_proof(pair, self._reply_key.public) if pair else "",
        )
        signature = self._signer.sign(_signed_bytes(request))
        return structs.replace(request, signature=sealing.to_text(signature))

    def unwrap(self, slot: KeySlot, reply: UnlockReply) -> bytes | None:
        """Return the disk key, or None if the reply does not open the slot."""
        try:
            return sealing.unlock(self._reply_key.open(reply.sealed_key), slot.wrapped)
        except TrustError:
            return None


def unlocked_proof(pair: sealing.PairKey, reply_key: str) -> str:
    """Return a value that only the unlocker and the holder of the encrypted `seal` key know."""
    return sealing.to_text(pair.derive(PROOF_PREFIX + reply_key.encode()))


def is_from_unlocked_device(
    request: UnlockRequest, ledger: Ledger, unlocker: sealing.SigningKey | sealing.OpeningKey
) -> bool:
    """Return whether a request that passed `check_device` proves that its device is unlocked.

    A thief can enrol new keys with the plain `sign` key, so only the first record's count.
    """
    member = ledger.members[request.device].member
    if member.version > 1 or not labels.is_encrypted(ledger.labels_of(request.device)):
        return False
    expected = unlocked_proof(unlocker.pair_key(member.keys.seal), request.reply_key)
    return hmac.compare_digest(expected.encode(), request.proof.encode())


def check_device(request: UnlockRequest, ledger: Ledger) -> Reason | None:
    """Return why a request is not from a device of the fleet, or None if it is."""
    enrolled = ledger.members.get(request.device)
    signed = _signed_bytes(request)
    if not (enrolled and sealing.is_signed(enrolled.member.keys.sign, signed, request.signature)):
        return Reason.UNKNOWN_DEVICE
    if ledger.is_revoked(request.device):
        return Reason.REVOKED
    return Reason.NOT_ALLOWED if secrets.doubt(ledger, request.device) else None


def open_request(
    request: UnlockRequest, kind: UnlockerKind, keys: Openers, ledger: Ledger
) -> BoxContent | Reason:
    """Make the checks that all unlockers share, and return the content of the request's box."""
    if refusal := check_device(request, ledger):
        return refusal
    if request.unlocker not in keys:
        return Reason.WRONG_KEY
    try:
        content = slots.open_box(request.box, keys[request.unlocker])
    except TrustError:
        return Reason.WRONG_KEY
    is_own = (content.device, content.kind) == (request.device, kind)
    return content if is_own and sealing.can_seal(request.reply_key) else Reason.NOT_ALLOWED


def grant(request: UnlockRequest, content: BoxContent) -> UnlockReply:
    """Return the reply that unlocks the device."""
    return UnlockReply(sealed_key=sealing.seal(request.reply_key, content.wrapping_key))


def answer_as_neighbour(request: UnlockRequest, keys: Openers, ledger: Ledger) -> UnlockReply:
    """Answer a request that has arrived directly over the LAN of the device ``ledger.me``."""
    content = open_request(request, "neighbour", keys, ledger)
    if isinstance(content, Reason):
        return UnlockReply(refusal=content)
    own_labels = ledger.labels_of(request.device)
    if request.unlocker != unlockers.neighbour_key(ledger, request.device, ledger.me, own_labels):
        return UnlockReply(refusal=Reason.NOT_ALLOWED)
    return grant(request, content)


def answer_as_hub(
    request: UnlockRequest, keys: Openers, ledger: Ledger, address: str, *, is_shared: bool
) -> UnlockReply:
    """Answer a request from ``address``, which `unlockers.site_address` has returned."""
    content = open_request(request, "hub", keys, ledger)
    if isinstance(content, Reason):
        return UnlockReply(refusal=content)
    if labels.unlocks_from_anywhere(ledger.labels_of(request.device)):
        return grant(request, content)
    if content.address != address:
        return UnlockReply(refusal=Reason.OTHER_ADDRESS)
    return UnlockReply(refusal=Reason.SHARED_ADDRESS) if is_shared else grant(request, content)


def _signed_bytes(request: UnlockRequest) -> bytes:
    fields = (request.device, request.reply_key, request.unlocker, request.box, request.proof)
    return SIGNATURE_PREFIX + msgspec.json.encode(fields)
