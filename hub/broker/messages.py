"""What each retained topic should hold, by what the hub has and the devices lack.

- ``desired``: the node document, then deployments and tombstones, then what its
  rollouts bring (`hub.rollouts.health_reports`), then the assignment, always and last.
  Deployments are those assigned, each with the version to go back to before it, and
  those the device still holds or runs: the newest of them is the cause to stop. So is
  the end of one whose secrets it holds: it removes them.
- ``secrets``: what is sealed to the device, assigned deployments first; nothing of
  deployments that have ended.
- Only what the device's last report lacks. A newer version there than here, or the
  same number with another content, is not ours to send; `behind` names it.
- A message stays under the size of a bundle; the rest follows the next report.
- A revoked device gets nothing: its topics, and what it said, are cleared.
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from edge import envelope, topics
from edge.api.alerts import Alerts
from edge.documents import Assignment, Report, schemas
from edge.model import Held
from edge.mqtt.messages import Question
from edge.names import FleetName, NodeName
from hub.fleet.devices import Standing
from hub.fleet.envelopes import COMMA, Kept, Shelf, fitting
from hub.fleet.retained import Wanted
from hub.rollouts.health_reports import Brought

TRUST_KEPT = 8
"""Trust documents on the broker; a device that missed more asks over HTTPS."""
FIRST, SECOND, SECRETS, PLAN, DESIRED, LATER, LAST = range(7)
ENDED_FOR = 3600.0
"""Seconds that the broker keeps an alert that ended, for whoever connects late."""
DEPLOYMENT = "deployment/"
NOTHING = Brought()


def for_fleet(fleet: FleetName, shelf: Shelf, schema: int) -> tuple[Wanted, ...]:
    """Return what everyone reads: how to report, trust, revocation, beacon.

    ``schema`` is the number that the hub and all devices read.
    """
    return (
        Wanted(topic=topics.reads(fleet), text=schemas.notice(schema), rank=FIRST),
        Wanted(
            topic=topics.trust(fleet),
            documents=shelf.newest_trust(TRUST_KEPT),
            rank=FIRST,
        ),
        Wanted(
            topic=topics.revocation(fleet),
            documents=_present(shelf, ["revocation"]),
            rank=SECOND,
        ),
        Wanted(
            topic=topics.beacon(fleet),
            documents=_present(shelf, ["beacon"]),
            rank=LAST,
        ),
    )


def for_latecomer(
    fleet: FleetName, node: NodeName, shelf: Shelf, schema: int
) -> Iterator[tuple[str, bytes]]:
    """Yield topic and message: what everyone reads, for one device alone.

    At the fleet's topics, all devices would pay for each one that connects. The beacon
    is left out: the next one comes by itself, to those who want it.
    """
    for kept in (shelf.newest_trust(TRUST_KEPT), _present(shelf, ["revocation"])):
        if kept:
            yield topics.desired(fleet, node), envelope.bundle(e.envelope for e in kept)
    notice = Question(streams=(), schema=schema, hub=schemas.newest())
    yield topics.wanted(fleet, node), msgspec.json.encode(notice)


def for_dashboards(fleet: FleetName, alerts: Alerts, now: float) -> tuple[Wanted, ...]:
    """Return what is wrong, as plain JSON; an hour after its end nothing is left."""
    return tuple(
        Wanted(
            topic=topics.alert(fleet, each.id),
            text=msgspec.json.encode(each) if is_shown else b"",
            rank=LAST,
        )
        for each in (*alerts.alerts, *alerts.ended)
        for is_shown in (not each.ended_at or now - each.ended_at < ENDED_FOR,)
    )


def for_node(
    fleet: FleetName,
    shelf: Shelf,
    standing: Standing,
    assignment: Assignment | None,
    brought: Brought = NOTHING,
) -> tuple[Wanted, ...]:
    """Return what one device should find under its name."""
    if standing.is_revoked:
        return _nothing(fleet, standing.name)
    report = standing.heard.report if standing.heard else None
    held = held_by(report)
    assigned = {place.deployment for place in assignment.replicas} if assignment else ()
    streams = _streams(standing.device, sorted(assigned), report)
    ended = (owner for owner in _owners(held) if _has_ended(shelf, owner))
    streams = dict.fromkeys((*streams, *ended))
    found = with_ways_back(shelf, _present(shelf, streams))
    return (
        _secrets(fleet, shelf, standing, set(assigned), held),
        _desired(
            topics.desired(fleet, standing.name),
            [*standing.readable(found), *brought.documents],
            shelf.get(f"assignment/{standing.device}"),
            (held, brought.spare),
        ),
    )


def held_by(report: Report | None) -> dict[str, Held]:
    """Return what a report says is held, by stream."""
    return {each.stream: each for each in report.held} if report else {}


def lacking(documents: Iterable[Kept], held: Mapping[str, Held]) -> Iterator[Kept]:
    """Yield what a report does not list, or lists an older one of."""
    for kept in documents:
        holds = held.get(kept.stream)
        if holds is None or holds.version < kept.counter[0]:
            yield kept


def with_ways_back(shelf: Shelf, found: Iterable[Kept]) -> Iterator[Kept]:
    """Yield documents, before each deployment the version that it goes back to.

    A device that has the newer one takes the older one no more.
    """
    for kept in found:
        before = shelf.way_back(kept)
        yield from (before, kept) if before else (kept,)


def kept_for(fleet: FleetName, name: NodeName) -> tuple[str, ...]:
    """Return the topics at which the broker keeps something of a device."""
    places = (
        topics.secrets,
        topics.plan,
        topics.wanted,
        topics.desired,
        topics.report,
        topics.status,
    )
    return tuple(place(fleet, name) for place in places)


def _nothing(fleet: FleetName, name: NodeName) -> tuple[Wanted, ...]:
    return tuple(Wanted(topic=topic, rank=FIRST) for topic in kept_for(fleet, name))


def _streams(device: str, assigned: list[str], report: Report | None) -> Iterable[str]:
    """Return the streams a device may need, most needed first, each once."""
    held = [each.stream for each in report.held] if report else []
    runs = [each.deployment for each in report.replicas] if report else []
    wanted = [
        f"node/{device}",
        *(f"{DEPLOYMENT}{name}" for name in assigned),
        *sorted({f"{DEPLOYMENT}{name}" for name in runs}),
        *sorted(stream for stream in held if stream.startswith(DEPLOYMENT)),
    ]
    return dict.fromkeys(wanted)


def _desired(
    topic: str,
    documents: Iterable[Kept],
    last: Kept | None,
    has: tuple[Mapping[str, Held], frozenset[str]],
) -> Wanted:
    """Return a message; ``has`` is what is held, and digests of what may be, too."""
    held, also = has
    end = (last,) if last else ()
    reserved = sum(len(each.envelope) + COMMA for each in end)
    found = fitting(lacking(documents, held), reserved, len(end))
    spare = also.union(each.digest for each in held.values())
    return Wanted(topic=topic, documents=(*found, *end), spare=spare, rank=DESIRED)


def _secrets(
    fleet: FleetName,
    shelf: Shelf,
    standing: Standing,
    assigned: set[str],
    held: Mapping[str, Held],
) -> Wanted:
    def order(kept: Kept) -> tuple[bool, str]:
        return kept.stream.split("/")[1] not in assigned, kept.stream

    sealed = _present(shelf, shelf.sealed.get(standing.device, ()))
    alive = [kept for kept in sealed if not _has_ended(shelf, _owner(kept.stream))]
    return Wanted(
        topic=topics.secrets(fleet, standing.name),
        documents=fitting(lacking(sorted(alive, key=order), held)),
        # What has ended must not come again with the next connection.
        spare=frozenset(held[e.stream].digest for e in alive if e.stream in held),
        rank=SECRETS,
    )


def _owners(held: Iterable[str]) -> tuple[str, ...]:
    """Return the streams of the deployments whose secrets are among these streams."""
    return tuple(_owner(each) for each in sorted(held) if each.startswith("secret/"))


def _owner(secret: str) -> str:
    return f"{DEPLOYMENT}{secret.split('/')[1]}"


def _has_ended(shelf: Shelf, stream: str) -> bool:
    """Return whether a deployment is over; before it begins its secrets are sent."""
    deployment = shelf.get(stream)
    return deployment is not None and deployment.is_end


def _present(shelf: Shelf, streams: Iterable[str]) -> tuple[Kept, ...]:
    found = (shelf.get(stream) for stream in streams)
    return tuple(kept for kept in found if kept)
