"""What the hub says of itself, of sessions and documents, of events and refusals."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api.nodes import At
from edge.names import Counter


class HubWord(Struct, frozen=True, kw_only=True):
    """What a hub says of itself before anyone trusts it."""

    fleet: str = ""
    key: str
    ca: Annotated[str, Meta(description="certificate of its authority, PEM")]
    url: str
    broker: str
    version: str = ""
    adopted: bool = False
    asks_for: Annotated[
        str, Meta(description="what a hub restored from a backup asks devices for")
    ] = ""
    schema: Annotated[
        Counter, Meta(description="the highest schema number of orders it reads")
    ] = 1
    learns_names: Annotated[
        bool, Meta(description="whether its certificate takes up the name root signs")
    ] = False
    box: Annotated[
        str,
        Meta(description="its keys, sealed to root, until they are in the trust, PEM"),
    ] = ""


class HubRow(Struct, frozen=True, kw_only=True):
    """One of the hubs that share a database."""

    address: Annotated[str, Meta(description="where the other hubs reach it")]
    role: Annotated[
        str,
        Meta(description="`leader`, `follower`, or `silent`: connected, and it hangs"),
    ]
    since: At = 0.0
    term: Annotated[Counter, Meta(description="the leader's; rises with each one")] = 0

    @property
    def told(self) -> str:
        """Return it for people, to be followed by since when."""
        does = {"leader": f"leads in term {self.term}", "follower": "follows"}
        return f"{self.address} {does.get(self.role, f'is {self.role}')}"


class Hubs(Struct, frozen=True, kw_only=True):
    """The leader first; none for a hub with a database of its own."""

    hubs: tuple[HubRow, ...] = ()


class Packages(Struct, frozen=True, kw_only=True):
    """Debian packages of devices that a hub hands out, by the names of their files."""

    packages: tuple[str, ...] = ()


class Result(Struct, frozen=True, kw_only=True):
    """What became of a document."""

    kind: str = ""
    stream: str = ""
    digest: str = ""
    result: Annotated[
        str, Meta(extra_json_schema={"enum": ["accepted", "known", "refused"]})
    ]
    reason: str = ""
    problem: str = ""
    certificate: Annotated[
        str, Meta(description="PEM, for a `member` or `certificate-request`")
    ] = ""


class Results(Struct, frozen=True, kw_only=True):
    """What became of a bundle, in its order."""

    results: tuple[Result, ...]


class Problem(Struct, frozen=True, kw_only=True):
    """Why a request was refused: a word for programs, a sentence for people."""

    reason: str
    problem: str


class Error(Struct, frozen=True, kw_only=True):
    """A refusal."""

    error: Problem


class Challenge(Struct, frozen=True, kw_only=True):
    """What an operator signs to read."""

    nonce: str
    hub: Annotated[str, Meta(description="the hub's key")]


class Token(Struct, frozen=True, kw_only=True):
    """What an answered challenge earns."""

    token: str
    expires_in: Annotated[float, Meta(description="seconds")]


class Event(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Something that was decided or refused; parts that say nothing are left out."""

    id: Annotated[Counter, Meta(description="rises with each event")] = 0
    at: Annotated[
        float, Meta(description="when the hub heard of it, in seconds since the epoch")
    ]
    kind: Annotated[
        str, Meta(description="a word that docs/observability.md has a sentence for")
    ]
    subject: str
    text: str
    happened_at: Annotated[
        At,
        Meta(description="by the hub's clock; a device that was away tells it later"),
    ] = 0.0
    site: str = ""
    node: Annotated[
        str, Meta(description="the device that did, told or got it, empty: the hub")
    ] = ""
    peer: Annotated[
        str, Meta(description="the other device of it: who is lost, who had the slot")
    ] = ""
    deployment: str = ""
    slot: Annotated[str, Meta(description="the replica's place, such as web/web.2")] = (
        ""
    )
    version: Annotated[Counter, Meta(description="of the deployment")] = 0
    term: Annotated[Counter, Meta(description="in which the slot is held")] = 0
    cause: Annotated[
        str,
        Meta(
            description="what led to it: a document with its version, or kind and "
            "subject of an event before, on the same device"
        ),
    ] = ""
    operator: Annotated[str, Meta(description="who ordered it")] = ""
    dead_after: Annotated[
        float,
        Meta(
            description="of a loss: seconds from the last sign of life of `peer` until "
            "it was held dead, by the clock of `node`"
        ),
    ] = 0.0
    taken_after: Annotated[
        float, Meta(description="… until the slot was taken over")
    ] = 0.0
    served_after: Annotated[
        float, Meta(description="… until the slot answered again")
    ] = 0.0
    run: Annotated[
        str, Meta(description="of a job: the name of its run, the same in each attempt")
    ] = ""
    outcome: Annotated[
        str,
        Meta(
            description="what became of that: `done`, `failed`, `interrupted`, `again` "
            "for one that is tried again, `skipped`, or `missed`"
        ),
    ] = ""
    attempt: Annotated[Counter, Meta(description="which one it was, from 1 on")] = 0
    code: Annotated[Counter, Meta(description="with which its program ended")] = 0
    took: Annotated[float, Meta(description="seconds that the attempt ran")] = 0.0


class Events(Struct, frozen=True, kw_only=True):
    """Events, oldest first."""

    events: tuple[Event, ...] = ()


class Counters(Struct, frozen=True, kw_only=True):
    """What was refused since the hub started: `<kind>: <reason>` → how often."""

    counters: dict[str, Counter] = {}
