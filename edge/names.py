"""Name types and validation for fleets, sites, nodes, deployments and replica IDs (slots).

Fleets, sites, nodes, deployments and workloads share one alphabet (``[a-z0-9-]``, DNS
label rules), so a name works unescaped as an MQTT topic level, certificate CN,
container name and host name. The identities of the hub and of operators lie outside
that alphabet (`HUB_IDENTITY` has a capital letter), so no device can be issued one.
"""

import re
from collections.abc import Collection
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Annotated, NewType

from msgspec import Meta

FleetName = NewType("FleetName", str)
SiteName = NewType("SiteName", str)
NodeName = NewType("NodeName", str)
DeploymentName = NewType("DeploymentName", str)
WorkloadName = NewType("WorkloadName", str)
DeviceId = NewType("DeviceId", str)
Slot = NewType("Slot", str)

# The same rules as type annotations, for the strict document decoder.
Name = Annotated[str, Meta(pattern=r"\A[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\Z")]
ReleaseTarget = Annotated[
    str, Meta(pattern=r"(?s)\A[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(:/.{0,4095})?\Z")
]
"""A workload, or one of its mounted images: ``infer``, ``infer:/model``."""
KEY_SPELLING = r"[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]"
"""The pattern of a 32-byte key in unpadded base64url.

Its 43 characters hold two spare bits, which must be zero.
"""
KeyText = Annotated[str, Meta(pattern=rf"\A{KEY_SPELLING}\Z")]
Digest = Annotated[str, Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]
REPLICAS_MAX = 10_000
REPLICAS_PER_SITE_MAX = 64
_NUMBER_AT_SITE = r"(?:\.(?:[2-9]|[1-5][0-9]|6[0-4]))?"
# ``.`` precedes a replica number, ``@`` a device name and ``~`` a site name.
SlotName = Annotated[
    str,
    Meta(
        pattern=r"\A[a-z0-9-]{1,63}/[a-z0-9-]{1,63}"
        rf"(\.[1-9][0-9]{{0,4}}|@[a-z0-9-]{{1,63}}|~[a-z0-9-]{{1,63}}{_NUMBER_AT_SITE})\Z"
    ),
]
SITE_PATTERN_SPELLING = r"[a-z0-9*]([a-z0-9*-]{0,61}[a-z0-9*])?"
SitePattern = Annotated[str, Meta(pattern=rf"\A{SITE_PATTERN_SPELLING}\Z")]
"""A site's name, in which ``*`` stands for any characters: ``shop-*``."""
HOST_SPELLING = r"\A[A-Za-z0-9.:_-]*\Z"
HostText = Annotated[str, Meta(pattern=HOST_SPELLING, max_length=253)]
"""A bare host name or address, safe to write into configuration files."""
ServiceName = Annotated[
    str, Meta(pattern=r"\A[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?/[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\Z")
]
"""A workload's service name, as other deployments use it: ``shop/db``."""
Text = Annotated[str, Meta(max_length=4096)]
Short = Annotated[str, Meta(max_length=256)]
Labels = Annotated[dict[Short, Short], Meta(max_length=64)]
Seconds = Annotated[float, Meta(ge=0, le=1e11)]  # 1e11: the year 5138
COUNTER_MAX = 2**53 - 1  # what every JSON reader can hold
Counter = Annotated[int, Meta(ge=0, le=COUNTER_MAX)]

HUB_IDENTITY = "Hub"
LABEL_MAX = 63  # RFC 1035: a DNS label
NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
NAME_RULE = "lower-case letters, digits and inner hyphens, at most 63"
LABEL_KEY = re.compile(r"[a-z0-9]([a-z0-9._/-]{0,61}[a-z0-9])?")
LABEL_VALUE = re.compile(r"([A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?)?")
FACT_PREFIX = "fact."
ENCRYPTED_LABEL = "tutti.encrypted"
UNLOCK_NEIGHBOUR_LABEL = "tutti.unlock-neighbour"
"""Who may unlock the device even while locked or plain: ``any``, or a device's name."""
UNLOCK_HUB_LABEL = "tutti.unlock-hub"
"""With ``anywhere``, the hub does not check the device's address."""
ENCRYPTION_LABELS = (ENCRYPTED_LABEL, UNLOCK_NEIGHBOUR_LABEL, UNLOCK_HUB_LABEL)
APPROVAL_LABEL = "tutti.approval"
"""The reserved label of device settings that approve nothing; see `edge.trust.approvals`."""
SLOT = re.compile(
    r"(?P<deployment>[a-z0-9-]+)/(?P<workload>[a-z0-9-]+)"
    r"(\.(?P<index>[1-9][0-9]{0,4})|@(?P<node>[a-z0-9-]+)"
    rf"|~(?P<site>[a-z0-9-]+){_NUMBER_AT_SITE})"
)


NO_DEVICE = frozenset({HUB_IDENTITY.lower()})
"""Names that no device may have, because some brokers confuse them with the hub's ``Hub``."""


def is_name(text: str) -> bool:
    """Return whether ``text`` may name a fleet, site, node, deployment or workload."""
    return NAME.fullmatch(text) is not None


def is_label(key: str, value: str) -> bool:
    """Return whether an operator may set this label; ``fact.*`` keys are reserved."""
    if key.startswith(FACT_PREFIX):
        return False
    return bool(LABEL_KEY.fullmatch(key) and LABEL_VALUE.fullmatch(value))


def numbered_slot(deployment: str, workload: str, index: int) -> Slot:
    """Return the ID of replica number ``index``, counted from 1: ``web/web.2``."""
    return Slot(f"{deployment}/{workload}.{index}")


def node_slot(deployment: str, workload: str, node: str) -> Slot:
    """Return the replica ID of a one-per-device workload: ``sensor/reader@n1``."""
    return Slot(f"{deployment}/{workload}@{node}")


def site_slot(deployment: str, workload: str, site: str, number: int = 1) -> Slot:
    """Return the ID of a replica at a site: ``shop/web~shop-7``, then ``shop/web~shop-7.2``."""
    suffix = f".{number}" if number > 1 else ""
    return Slot(f"{deployment}/{workload}~{site}{suffix}")


def site_and_number(slot: str) -> tuple[str, int]:
    """Return the site and number in a per-site replica's ID; ``("", 1)`` for other kinds."""
    site, _, number = slot.partition("~")[2].partition(".")
    return site, int(number or 1)


def is_numbered_at_site(slot: str) -> bool:
    """Return whether an ID is like ``shop/web~shop-7.2``, which needs schema 12."""
    return "~" in slot and "." in slot


def matches_site(patterns: Collection[str], site: str) -> bool:
    """Return whether a list of `SitePattern` includes a site; an empty list includes all."""
    if not patterns or site in patterns:
        return True
    return _matches_wildcard(tuple(patterns), site)


@lru_cache(maxsize=4096)  # the scheduler asks for each replica and device
def _matches_wildcard(patterns: tuple[str, ...], site: str) -> bool:
    return any(fnmatchcase(site, pattern) for pattern in patterns if "*" in pattern)


def site_patterns_overlap(first: str, second: str) -> bool:
    """Return whether some site name could match both of two `SitePattern`."""
    if "*" not in first or "*" not in second:
        return matches_site([first], second) or matches_site([second], first)
    starts = sorted((each.partition("*")[0] for each in (first, second)), key=len)
    ends = sorted((each.rpartition("*")[2] for each in (first, second)), key=len)
    return starts[1].startswith(starts[0]) and ends[1].endswith(ends[0])


def deployment_of(slot: str) -> str:
    """Return the deployment name in a replica ID: ``shop`` for ``shop/web.2``."""
    return slot.partition("/")[0]


def replica_of(slot: str) -> str:
    """Return a replica ID without its deployment: ``web.2`` for ``shop/web.2``."""
    return slot.partition("/")[2]


def workload_of(slot: str) -> str:
    """Return the workload name in a replica ID: ``web`` for ``shop/web.2``."""
    return parts_of(slot)[0]


def parts_of(slot: str) -> tuple[str, str, str]:
    """Split a replica ID into workload, separator and suffix: ``web``, ``.``, ``2``."""
    replica = replica_of(slot)
    for separator in "~@.":
        if separator in replica:
            return replica.partition(separator)
    return replica, "", ""


def slot_order(slot: str) -> tuple[str, int, str]:
    """Return a sort key for replica IDs that puts ``web.10`` after ``web.2``."""
    stem, _, index = slot.rpartition(".")
    return (stem, int(index), "") if index.isdigit() else (slot, 0, slot)
