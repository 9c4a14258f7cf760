"""Documents that devices and the hub sign: identities, reports and assignments."""

from typing import Annotated

from msgspec import Meta

from edge import model
from edge.documents.base import Document, Id, SecretName, Subject
from edge.model import Since
from edge.names import Counter, HostText, KeyText, Name, Seconds, ServiceName, Short, SlotName

FAILOVER_PLAN_DEVICES_MAX_V1 = 100
"""The most devices in a site plan of schema 1; more need schema 2."""
FAILOVER_PLAN_DEVICES_MAX = 250
SITE_GATEWAYS_MAX = 256
REPORTED_VOLUMES_MAX = 512
"""Volumes in one report."""

DEVICE_NUMBER_MAX = 65_535
"""A device's number forms two bytes of its containers' addresses."""


class DeviceKeys(model.Value, frozen=True):
    """A device's public keys, one for each use."""

    sign: KeyText
    seal: KeyText
    mesh: KeyText
    wireguard: KeyText
    tls: KeyText


class Member(Document, frozen=True, tag="member"):
    """A device's enrolment record, signed by the join token's key and by the device."""

    device: Id
    name: Name
    version: Counter
    voucher: Id
    keys: DeviceKeys

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this device's enrolment record."""
        return f"member/{self.device}"


class Report(Document, frozen=True, tag="report"):
    """A device's status report: its replicas, stored document versions and hardware."""

    node: Name
    device: Id
    boot: Counter
    seq: Counter
    instance: Short
    """Random for each start of the daemon, to distinguish a clone from a restart."""
    address: Short = ""
    facts: model.Facts | None = None
    replicas: Annotated[tuple[model.ReplicaStatus, ...], Meta(max_length=1024)] = ()
    held: Annotated[tuple[model.Held, ...], Meta(max_length=2048)] = ()
    schemas: Annotated[tuple[Short, ...], Meta(max_length=64)] = ()
    """The schema version, release and features of the node; formerly payload types."""
    neighbours: Annotated[tuple[model.Neighbour, ...], Meta(max_length=100)] = ()
    """Its view of the other devices at its site."""
    failures: Annotated[tuple[model.Failure, ...], Meta(max_length=64)] = ()
    """Revisions that failed here, until a newer one passes its health checks."""
    passed_on: Annotated[bool, Since(6)] = False
    """Whether it reaches the hub through a neighbour's proxy."""
    volumes: Annotated[
        Annotated[tuple[model.VolumeStatus, ...], Meta(max_length=REPORTED_VOLUMES_MAX)] | None,
        Since(10),
    ] = None
    """None if the device cannot list them. Every reader of schema 10 skips unknown
    fields of a report, so this one needs no number of its own."""

    @property
    def stream(self) -> str:
        """Return the name shared by all status reports of this device."""
        return f"report/{self.device}"

    @property
    def counter(self) -> tuple[int, ...]:
        """Return (boot count, sequence number), which orders a device's status reports."""
        return (self.boot, self.seq)


class CertificateRequest(Document, frozen=True, tag="certificate-request"):
    """Asks the hub's CA for a client certificate for a TLS key.

    A device signs it to renew its own certificate, even an expired one. An operator
    signs it to let a dashboard read telemetry.
    """

    subject: Subject
    """A node's name, or ``view.`` and a name for a dashboard."""
    key: KeyText
    """Raw Ed25519 public key, base64url."""
    serial: Counter
    """Increases with each request, so that a replay cannot restore an old key."""

    @property
    def stream(self) -> str:
        """Return the name shared by all certificate requests for this subject."""
        return f"certificate/{self.subject}"

    @property
    def counter(self) -> tuple[int, ...]:
        """Return the serial number, which orders a subject's certificate requests."""
        return (self.serial,)


class Assignment(Document, frozen=True, tag="assignment"):
    """The replicas that the hub assigns to one node."""

    node: Name
    device: Id
    generation: Counter
    term: Counter
    seq: Counter
    replicas: Annotated[tuple[model.ReplicaPlace, ...], Meta(max_length=1024)] = ()

    @property
    def stream(self) -> str:
        """Return the name shared by all replica assignments for this node."""
        return f"assignment/{self.device}"

    @property
    def counter(self) -> tuple[int, ...]:
        """Return the assignment's version: (hub generation, leader term, sequence number).

        The generation comes first, because the fleet's root key sets it and no hub can.
        """
        return (self.generation, self.term, self.seq)


class SiteMember(model.Value, frozen=True):
    """A device in a site's failover plan, with the data that decides if it can take over.

    Its identity and keys come from its enrolment record. Its labels and scheduling state come from
    its operator approval or its join token.
    """

    name: Name
    device: Id
    address: Short = ""
    """Its last known address, without a port; only a hint."""
    facts: model.Facts | None = None
    """As last reported; ``ports`` includes those of replicas that never move."""
    reserved: model.Bytes = 0
    """Bytes of memory reserved for replicas that never move."""
    sealed: Annotated[tuple[SecretName, ...], Meta(max_length=1024)] = ()
    """Secrets of movable deployments that are sealed to it."""
    member_version: Counter = 1
    node_version: Counter = 0
    """The versions of the member and node documents this is based on; 0 for none."""
    number: Annotated[int, Meta(ge=0, le=DEVICE_NUMBER_MAX), Since(6)] = 0
    """Makes its containers' addresses unique; 0 if not yet assigned."""


class PlanSlot(model.Value, frozen=True):
    """A replica that can fail over, with its last known device and takeover counter."""

    slot: Annotated[SlotName, Since(8, text="~")]
    node: Name
    device: Id
    version: Counter
    term: Counter


class Door(model.Value, frozen=True):
    """A site gateway: a tunnel from a device of this site to one at another site."""

    site: Name
    by: Id
    """The gateway device at this site."""
    device: Id
    number: Annotated[int, Meta(ge=1, le=DEVICE_NUMBER_MAX)]
    """The remote device's number, as in `SiteMember`."""
    port: model.PortNumber
    """The port of the UDP relay that both ends connect to."""
    relay: HostText = ""
    """The relay's host; "" for the hub's."""
    services: Annotated[tuple[ServiceName, ...], Meta(max_length=1024)] = ()
    """Remote services that may be called from this site."""
    welcome: Annotated[tuple[ServiceName, ...], Meta(max_length=1024)] = ()
    """Local services that may be called from the other site."""


class Plan(Document, frozen=True, tag="plan"):
    """A site's failover plan, with which its devices fail over without the hub."""

    site: Name
    generation: Counter
    term: Counter
    seq: Counter
    members: Annotated[
        tuple[SiteMember, ...],
        Meta(max_length=FAILOVER_PLAN_DEVICES_MAX),
        Since(2, length=FAILOVER_PLAN_DEVICES_MAX_V1),
    ] = ()
    slots: Annotated[tuple[PlanSlot, ...], Meta(max_length=1024)] = ()
    doors: Annotated[tuple[Door, ...], Meta(max_length=SITE_GATEWAYS_MAX), Since(6)] = ()

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this site's failover plan."""
        return f"plan/{self.site}"

    @property
    def counter(self) -> tuple[int, ...]:
        """Return the failover plan's version: (hub generation, leader term, sequence number)."""
        return (self.generation, self.term, self.seq)


class Beacon(Document, frozen=True, tag="beacon"):
    """The hub's heartbeat, which confirms that its published state is current."""

    generation: Counter
    term: Counter
    seq: Counter
    at: Seconds
    """Seconds since the epoch by the hub's clock; displayed, but never trusted."""

    @property
    def stream(self) -> str:
        """Return the name shared by all heartbeats of the hub."""
        return "beacon"

    @property
    def counter(self) -> tuple[int, ...]:
        """Return the heartbeat's version: (hub generation, leader term, sequence number)."""
        return (self.generation, self.term, self.seq)
