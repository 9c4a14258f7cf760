"""A site's floating address: which addresses are valid, and each device's status.

A device reports its status among its optional features, like that of site DNS.
"""

from collections.abc import Iterable
from enum import StrEnum
from ipaddress import IPv4Address

from msgspec import Struct

FEATURE_PREFIX = "address/"
MACS_FEATURE_PREFIX = "address-macs/"
DETAIL_LENGTH_MAX = 160


class State(StrEnum):
    """What a device does about the address. All but the first four are reasons not to hold it."""

    HOLDING = "holding"
    """The detail is the MAC address of another machine that also uses the address, if any."""
    STANDBY = "standby"
    STARTING = "starting"
    CONFLICT = "conflict"
    """Another machine uses the address. The detail is its MAC address."""
    NO_SUBNET = "no-subnet"
    """No connected Ethernet or Wi-Fi interface is in its subnet. The detail lists their subnets."""
    RESERVED = "reserved"
    """It is a device's, the gateway's, the network or the broadcast address. Same detail."""
    NO_NFTABLES = "no-nftables"
    NO_TUNNEL = "no-tunnel"
    FIREWALL = "firewall"
    NO_PERMISSION = "no-permission"
    """The systemd unit does not allow ARP."""
    REVOKED = "revoked"
    FAILED = "failed"
    """The detail is the error."""


class AddressStatus(Struct, frozen=True):
    """One device's part in serving the address."""

    address: str
    state: str
    """A `State`, or one of a later release."""
    detail: str = ""


def encode_status(status: AddressStatus) -> str:
    """Return the feature with which a device reports its status."""
    return f"{FEATURE_PREFIX}{status.address}/{status.state}/{status.detail[:DETAIL_LENGTH_MAX]}"


def reported_status(features: Iterable[str]) -> AddressStatus | None:
    """Return the status among a device's features; None if it has no floating address."""
    for feature in features:
        if feature.startswith(FEATURE_PREFIX):
            address, _, rest = feature.removeprefix(FEATURE_PREFIX).partition("/")
            state, _, detail = rest.partition("/")
            return AddressStatus(address, state, detail)
    return None


def encode_macs(macs: Iterable[bytes]) -> str:
    """Encode the MAC addresses with which this device answers for its floating address.

    The text goes into the ``features`` list of the device's status report. If another site on the
    same LAN finds its address used by one of these MAC addresses, the alert can name this device.
    """
    return MACS_FEATURE_PREFIX + ",".join(each.hex(":") for each in macs)


def reports_mac(features: Iterable[str], mac: str) -> bool:
    """Return whether a status report's ``features`` list this MAC; see `encode_macs`."""
    listed = (each for each in features if each.startswith(MACS_FEATURE_PREFIX))
    return any(mac in each.removeprefix(MACS_FEATURE_PREFIX).split(",") for each in listed)


def address_problem(text: str) -> str:
    """Return why a text cannot be a floating address on any LAN, or ""."""
    if "/" in text:
        return "leave out the prefix length, which the devices take from their own subnet"
    try:
        address = IPv4Address(text)
    except ValueError:
        return "it must be an IPv4 address, such as 192.168.1.250"
    if address.is_loopback or address.is_multicast or address.is_reserved or text.startswith("0."):
        return "it is a loopback, multicast or reserved address; choose a free one of the LAN"
    return ""
