"""Why an unlocker refuses or has no slot, as codes for programs and as text for people."""

from collections.abc import Mapping
from enum import StrEnum

from edge.model.encryption import EncryptionStatus


class Reason(StrEnum):
    """The codes in replies, reports and the slot file."""

    HUB_AT_SITE = "hub-at-site"
    PRIVATE_ADDRESS = "private-address"
    PROXY = "proxy"
    SHARED_ADDRESS = "shared-address"
    OTHER_ADDRESS = "other-address"
    UNREACHABLE = "unreachable"
    REVOKED = "revoked"
    UNKNOWN_DEVICE = "unknown-device"
    WRONG_KEY = "wrong-key"
    NOT_ALLOWED = "not-allowed"
    NO_SLOTS = "no-slots"


_HUB_TEXTS: Mapping[str, str] = frozendict(
    {
        Reason.HUB_AT_SITE: "the hub may not unlock it, because it runs at the same site",
        Reason.PRIVATE_ADDRESS: "the hub sees only a private address, which identifies no site",
        Reason.PROXY: "it reaches the hub through a proxy or VPN, which a thief could use too",
        Reason.SHARED_ADDRESS: "several sites share its address",
        Reason.UNREACHABLE: "the hub does not answer",
        Reason.REVOKED: "it was revoked",
        Reason.UNKNOWN_DEVICE: "the hub does not know it",
        Reason.WRONG_KEY: "the hub no longer has the key for its slot",
        Reason.NO_SLOTS: "both copies of its key slots are damaged",
    }
)


def describe_hub_problem(status: EncryptionStatus) -> str:
    """Return why the hub does not unlock a device, as a clause about it; "" if the hub does."""
    if status.hub_problem == Reason.OTHER_ADDRESS:
        return f"it connects from {status.address}, not {status.last_address}"
    return _HUB_TEXTS.get(status.hub_problem, "the hub refuses it") if status.hub_problem else ""


def describe_lock(status: EncryptionStatus) -> str:
    """Return why a device is still locked, as the text after "NAME is locked: "."""
    hub = describe_hub_problem(status)
    if status.hub_problem in {Reason.NO_SLOTS, Reason.REVOKED}:
        return hub
    neighbours = "no neighbour unlocks it" if status.neighbours else "no neighbour has a key for it"
    return f"{neighbours}, and {hub}" if hub else neighbours
