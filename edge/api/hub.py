"""API types for hub information, sessions, document submission, events and errors."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc
from edge.api.nodes import Timestamp
from edge.names import Counter


class HubWord(Struct, frozen=True, kw_only=True):
    """Unauthenticated information about a hub, which a client reads before it trusts the hub."""

    fleet: str = ""
    key: str
    ca: Annotated[str, doc("the hub's CA certificate, PEM")]
    url: str
    broker: str
    version: str = ""
    adopted: bool = False
    asks_for: Annotated[
        str, doc("signed documents that the hub lost in a restore and requests from devices")
    ] = ""
    awaits_devices: Annotated[
        bool, doc("whether the hub expects devices, and none has reported since it started")
    ] = False
    lacks_broker: Annotated[bool, doc("whether the hub cannot reach the MQTT broker")] = False
    schema: Annotated[Counter, doc("the highest document schema version the hub supports")] = 1
    learns_names: Annotated[
        bool, doc("whether the hub's TLS certificate includes the host name signed by the root key")
    ] = False
    box: Annotated[
        str, doc("the hub's private keys, encrypted to the root key (PEM); empty once backed up")
    ] = ""
    shared_port: Annotated[
        Counter, doc("the port that serves both the API and the broker; 0 if there is none")
    ] = 0
    on_trial: Annotated[bool, doc("whether the hub's upgrade could still be rolled back")] = False


class HubRow(Struct, frozen=True, kw_only=True):
    """One of the hubs that share a database."""

    address: Annotated[str, doc("the address at which other hubs reach this hub")]
    role: Annotated[str, doc("`leader`, `follower`, or `silent` (connected but hung)")]
    since: Timestamp = 0.0
    term: Annotated[Counter, doc("the leader's election term")] = 0

    @property
    def summary(self) -> str:
        """Return the hub's address and role, as the start of a status line."""
        roles = {"leader": f"leads in term {self.term}", "follower": "follows"}
        return f"{self.address} {roles.get(self.role, f'is {self.role}')}"


class HubStorage(Struct, frozen=True, kw_only=True):
    """Whether the leader hub can store data."""

    disk_free: Annotated[Counter, doc("bytes free on the disk of the hub's state folder")] = 0
    disk_total: Annotated[Counter, doc("size of that disk in bytes; 0 if unknown")] = 0
    write_error: Annotated[str, doc("why the last database write failed; empty if it did not")] = ""


class Hubs(Struct, frozen=True, kw_only=True):
    """The hubs that share a database, leader first; empty for a standalone hub."""

    hubs: tuple[HubRow, ...] = ()
    storage: HubStorage = HubStorage()


class Packages(Struct, frozen=True, kw_only=True):
    """File names of the Debian packages that the hub serves to devices."""

    packages: tuple[str, ...] = ()


class Result(Struct, frozen=True, kw_only=True):
    """The outcome of submitting one signed document to the hub."""

    kind: str = ""
    stream: str = ""
    digest: str = ""
    result: Annotated[str, Meta(extra_json_schema={"enum": ["accepted", "known", "refused"]})]
    reason: str = ""
    problem: str = ""
    certificate: Annotated[
        str, doc("the issued certificate (PEM), for a `member` or `certificate-request` document")
    ] = ""
    envelope: Annotated[
        str, doc("the hub's copy of a known join token, which another operator may have signed")
    ] = ""


class Results(Struct, frozen=True, kw_only=True):
    """The outcome of each signed document in a submitted batch, in order."""

    results: tuple[Result, ...]


class Problem(Struct, frozen=True, kw_only=True):
    """Why a request was rejected: a reason code and a message."""

    reason: str
    problem: str


class Error(Struct, frozen=True, kw_only=True):
    """An error response."""

    error: Problem


class Challenge(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The nonce that an operator signs to log in for read access."""

    nonce: str
    hub: Annotated[str, doc("the hub's key")]
    trust: Annotated[Counter, doc("the version of the hub's list of trusted keys")] = 0


class Token(Struct, frozen=True, kw_only=True):
    """The session token that the hub issues after an operator logs in."""

    token: str
    expires_in: Annotated[float, doc("seconds")]


NO_MQTT5_CAUSE = "no-mqtt5"
"""The cause of a ``disconnected`` event if the broker does not support MQTT 5."""


class Event(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An entry in the fleet's event log; empty fields are omitted."""

    id: Annotated[Counter, doc("the event's sequence number")] = 0
    at: Annotated[float, doc("when the hub received the event, in seconds since the epoch")]
    kind: Annotated[str, doc("the event type; see docs/reference/events.md")]
    subject: str
    text: str
    happened_at: Annotated[
        Timestamp,
        doc("when the event happened, by the hub's clock; offline devices report events late"),
    ] = 0.0
    site: str = ""
    node: Annotated[str, doc("the acting or affected device; empty for the hub")] = ""
    peer: Annotated[str, doc("the device that failed, or that the replica ran on before")] = ""
    deployment: str = ""
    slot: Annotated[str, doc("replica ID, such as web/web.2")] = ""
    version: Annotated[Counter, doc("the deployment's revision")] = 0
    term: Annotated[Counter, doc("a counter that increases with each failover of the replica")] = 0
    cause: Annotated[
        str,
        doc(
            "what caused the event: a document with its version, or the kind and "
            "subject of an earlier event on the same device; for the hub's `refused` and "
            "`disconnected`, a reason code"
        ),
    ] = ""
    operator: Annotated[str, doc("the operator who requested the action")] = ""
    dead_after: Annotated[
        float,
        doc(
            "in a failover: seconds from the last heartbeat of `peer` "
            "until it was declared dead, by the clock of `node`"
        ),
    ] = 0.0
    taken_after: Annotated[float, doc("seconds from the last heartbeat until the failover")] = 0.0
    served_after: Annotated[float, doc("seconds from last heartbeat until service resumed")] = 0.0
    run: Annotated[str, doc("the name of a job run, the same for all attempts")] = ""
    outcome: Annotated[
        str,
        doc(
            "the run's outcome: `done`, `failed`, `interrupted`, `again` "
            "(will be retried), `skipped` or `missed`; "
            "for an alert: `began`, `updated` or `ended`"
        ),
    ] = ""
    attempt: Annotated[Counter, doc("attempt number, from 1")] = 0
    code: Annotated[Counter, doc("the attempt's exit code")] = 0
    took: Annotated[float, doc("seconds that the attempt ran")] = 0.0


class Events(Struct, frozen=True, kw_only=True):
    """Events, oldest first."""

    events: tuple[Event, ...] = ()


class Counters(Struct, frozen=True, kw_only=True):
    """The number of rejected documents and messages since the hub started.

    The keys have the form `<kind>: <reason>`.
    """

    counters: dict[str, Counter] = {}
