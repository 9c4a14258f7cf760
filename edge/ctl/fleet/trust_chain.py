"""What root says next: the first trust document, and each change of it.

A trust document is always the one before with one thing changed and the next number,
so nothing is lost by the way. Root names hubs and operators; it says nothing else.
"""

from collections.abc import Iterable

import msgspec

from edge.api.nodes import NodeRow
from edge.documents import HubSite, KeySet, Operator, Trust, schemas
from edge.errors import ConfigError
from edge.legible import few
from edge.trust import hubkeys
from edge.trust.hubkeys import HubKeys

DAY = 86400.0
OPERATOR_FOR = 365 * DAY


def first(fleet: str, root: str, operator: Operator, now: float) -> Trust:
    """Return the fleet's first trust document: one root key, one operator, no hub."""
    return Trust(
        fleet=fleet,
        version=1,
        issued_at=now,
        root=KeySet(keys=(root,)),
        operators=(operator,),
    )


def with_hub(trust: Trust, hub: HubSite, ca: str, version: int, now: float) -> Trust:
    """Return the next document, with this hub and its CA in place of any before.

    Another hub begins a generation: it does not know what the one before said last.
    """
    is_other = any(each.key != hub.key for each in trust.hubs)
    generation = trust.generation + is_other
    return _next(trust, version, now, hubs=(hub,), ca=ca, generation=generation)


def with_keys(trust: Trust, keys: HubKeys, version: int, now: float) -> Trust:
    """Return the next document, with the hub's keys sealed to root behind its CA."""
    certificate = hubkeys.certificate(trust.ca)
    ca = f"{certificate.rstrip()}\n{hubkeys.seal(keys, trust.root)}"
    return _next(trust, version, now, ca=ca)


def with_operator(trust: Trust, operator: Operator, version: int, now: float) -> Trust:
    """Return the next document, with an operator added, or renewed by name."""
    taken = [each.name for each in trust.operators if each.key == operator.key]
    if taken and taken != [operator.name]:
        problem = f"cannot add operator {operator.name!r}: its key is {taken[0]!r}'s"
        raise ConfigError(problem)
    others = tuple(each for each in trust.operators if each.name != operator.name)
    found = sorted((*others, operator), key=lambda each: each.name)
    return _next(trust, version, now, operators=tuple(found))


def check_host(hub: int, nodes: Iterable[NodeRow]) -> None:
    """Refuse `Scope.host` for a fleet in which somebody reads only the first schema.

    That field has no schema number, so nothing else keeps it from them. ``hub`` is the
    number that the hub reads.
    """
    old = ["the hub"] if hub == schemas.FIRST else []
    old += [e.name for e in nodes if e.schema == schemas.FIRST and e.state != "revoked"]
    if old:
        problem = f"cannot add --host: {few(old)} would take no word of root any more"
        raise ConfigError(f"{problem}, being too old for it; upgrade first")


def without_operator(trust: Trust, name: str, version: int, now: float) -> Trust:
    """Return the next document without an operator; the last one stays."""
    kept = tuple(each for each in trust.operators if each.name != name)
    if len(kept) == len(trust.operators):
        raise ConfigError(f"cannot remove operator {name!r}: root names no such")
    if not kept:
        problem = f"cannot remove operator {name!r}: it is the last one"
        advice = "make a key on another machine (`edgectl key make`) and add that first"
        raise ConfigError(f"{problem}; {advice}")
    return _next(trust, version, now, operators=kept)


def _next(trust: Trust, version: int, now: float, **changes: object) -> Trust:
    return msgspec.structs.replace(trust, version=version, issued_at=now, **changes)
