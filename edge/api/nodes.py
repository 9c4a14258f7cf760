"""What the hub tells of devices, of the replicas on them, and of join tokens.

`edgectl` prints the first fields of a device and a replica as they are; what follows is
for deciding.
"""

from typing import Annotated

from msgspec import Meta, Struct

from edge.model import Facts, Port, VolumeStatus
from edge.names import Counter

STATES = (
    "revoked",
    "pending",
    "relayed",
    "dead",
    "cut from hub",
    "offline",
    "leaving",
    "partitioned",
    "drained",
    "cordoned",
    "not ready",
    "ready",
)
"""What a device can be; docs/protocol.md says which word is used when."""
At = Annotated[float, Meta(description="seconds since the epoch, 0 for never")]


class PortRow(Port, frozen=True, forbid_unknown_fields=False):
    """A published port; ``host`` is the device's, ``container`` inside."""


class FactsRow(Facts, frozen=True, forbid_unknown_fields=False):
    """What a device is, as it says itself."""

    ports: Annotated[tuple[PortRow, ...], Meta(max_length=1024)] = ()


class VolumeStatusRow(VolumeStatus, frozen=True, forbid_unknown_fields=False):
    """A volume on a device; ``slot`` is the replica that used it last."""


class NodeRow(Struct, frozen=True, kw_only=True, gc=False):
    """A device; `edgectl get nodes -o json` has the first eight fields."""

    name: str
    id: str
    site: str
    labels: Annotated[
        dict[str, str],
        Meta(description="the operator's, and `fact.` ones that follow from `facts`"),
    ]
    state: Annotated[str, Meta(extra_json_schema={"enum": STATES})]
    address: str = ""
    revisions: Annotated[
        dict[str, Counter], Meta(description="deployment → the newest version it has")
    ] = {}
    last_seen: At = 0.0
    facts: FactsRow | None = None
    scheduling: Annotated[str, Meta(description="active, cordoned or drained")] = (
        "active"
    )
    approved: bool = True
    reporting: Annotated[
        bool, Meta(description="whether its connection with the hub stands")
    ] = True
    sealed: Annotated[
        tuple[str, ...], Meta(description="names of the secrets it can read")
    ] = ()
    voucher: Annotated[str, Meta(description="the join token it came with")] = ""
    member: Annotated[str, Meta(description="digest of its member document")] = ""
    node_version: Annotated[
        Counter, Meta(description="of its node document, 0 while there is none")
    ] = 0
    held: Annotated[
        dict[str, Counter], Meta(description="stream → version of what it holds")
    ] = {}
    alarm: Annotated[str, Meta(description="what is wrong with its identity")] = ""
    reason: Annotated[str, Meta(description="who says that it is in that state")] = ""
    joined_at: Annotated[
        At, Meta(description="when it came: the first certificate the hub still knows")
    ] = 0.0
    schema: Annotated[
        Counter, Meta(description="which schema number of orders it reads, 0: unknown")
    ] = 0
    version: Annotated[
        str, Meta(description="of the edge-node it runs, empty where it does not say")
    ] = ""
    # Later than `facts`, in which the first release's `edgectl` refuses what is new.
    device_marks: Annotated[
        str, Meta(description="marks of the names of its other devices")
    ] = ""
    unlimited: Annotated[
        tuple[str, ...], Meta(description="what its kernel cannot limit")
    ] = ()
    trouble: Annotated[
        str, Meta(description="why it can run no container, empty where it can")
    ] = ""
    firewall: Annotated[
        str, Meta(description="which one cuts its containers off, empty for none")
    ] = ""
    volumes: Annotated[
        tuple[VolumeStatusRow, ...] | None,
        Meta(description="the volumes it has, null if it does not report them"),
    ] = None
    former_slots: Annotated[
        tuple[str, ...] | None,
        Meta(description="replicas that ran there last and are assigned nowhere now"),
    ] = None
    features: Annotated[
        tuple[str, ...],
        Meta(description="what its edge-node supports beyond its schema number"),
    ] = ()


class Nodes(Struct, frozen=True, kw_only=True):
    """A page of devices, by name."""

    nodes: tuple[NodeRow, ...] = ()
    next: Annotated[str, Meta(description="`after` of the next page, or empty")] = ""


class NeighbourRow(Struct, frozen=True, kw_only=True):
    """How one device hears another of its site."""

    node: Annotated[str, Meta(description="the device that says so")]
    peer: Annotated[str, Meta(description="the one it hears, or does not")]
    site: str
    state: Annotated[str, Meta(description="unknown, alive, suspect, dead or leaving")]
    path: Annotated[
        str,
        Meta(description="`peer` or `broker` where it is reached only through those"),
    ] = ""
    has_hub: Annotated[
        bool, Meta(description="whether `peer` says that it reaches the hub")
    ] = False
    reason: str = ""
    at: At = 0.0


class Neighbours(Struct, frozen=True, kw_only=True):
    """Who hears whom, as devices reported last."""

    neighbours: tuple[NeighbourRow, ...] = ()


class JobRow(Struct, frozen=True, kw_only=True, gc=False):
    """A job's next run, and its last one that is over; 0 or empty for none."""

    next_at: At = 0.0
    run: str = ""
    outcome: Annotated[str, Meta(description="`done`, `failed` or `interrupted`")] = ""
    ended_at: At = 0.0
    took: Annotated[float, Meta(description="seconds of its last attempt")] = 0.0
    done_at: At = 0.0
    turn: Annotated[
        str, Meta(description="of a step in the newest run: `waiting`, `passed over`")
    ] = ""


class ReplicaRow(Struct, frozen=True, kw_only=True, gc=False):
    """A replica; `edgectl ps -o json` has the first ten fields, and more of a job."""

    deployment: str
    workload: str
    replica: str
    revision: Annotated[Counter, Meta(description="version of the deployment")]
    node: Annotated[str, Meta(description="empty while it has no place")]
    site: str
    state: Annotated[
        str,
        Meta(
            description="as the device says; `waiting` for what it did not report yet, "
            "`unknown` for what it said last and is not heard any more"
        ),
    ]
    healthy: bool
    address: str = ""
    since: At = 0.0
    slot: str = ""
    term: Annotated[Counter, Meta(description="rises with each change of hands")] = 0
    restarts: Counter = 0
    reason: Annotated[
        str, Meta(description="why it is in that state, and why nobody takes it over")
    ] = ""
    device: Annotated[str, Meta(description="id of the device")] = ""
    wanted: Annotated[Counter, Meta(description="the assigned version, 0: none")] = 0
    scale: Annotated[
        str, Meta(description="where load decides how many: their number and load")
    ] = ""
    job: JobRow | None = None
    data_left_on: Annotated[
        str, Meta(description="a device with data of this replica that it runs without")
    ] = ""


class Replicas(Struct, frozen=True, kw_only=True):
    """Replicas as assigned and reported, by slot."""

    replicas: tuple[ReplicaRow, ...] = ()


class VoucherRow(Struct, frozen=True, kw_only=True):
    """A join token."""

    id: str
    site: str
    labels: dict[str, str] = {}
    uses: Annotated[Counter, Meta(description="how many devices may join by it")]
    used: Annotated[Counter, Meta(description="how many did")]
    opens_at: At
    closes_at: At
    approve: Annotated[
        bool, Meta(description="whether its devices wait for an approval")
    ] = False
    revoked: bool = False


class Vouchers(Struct, frozen=True, kw_only=True):
    """Every join token the hub has, by id."""

    vouchers: tuple[VoucherRow, ...] = ()
