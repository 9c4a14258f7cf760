"""Traces a packet through an nftables ruleset, as printed by ``nft --json list ruleset``.

Only common matches are evaluated. Any other match may or may not apply, so a trace
returns every verdict that is possible.
"""

import ipaddress
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec import Struct, field

from edge.util import decoding

Packet = Mapping[str, str | int]
"""The known properties of a packet, by nft's name for them, such as ``ip saddr``."""
Statement = dict[str, Any]
ANY_UPLINK = "?"
"""An interface name that stands for any interface except loopback and Tutti's own."""
VERDICTS = frozenset({"accept", "drop", "reject", "return", "jump", "goto", "queue"})
SELECTORS = frozenset({"meta iifname", "meta oifname", "ip saddr", "ip daddr"})
SYNONYMS = {
    "meta iif": "meta iifname",
    "meta oif": "meta oifname",
    "ip protocol": "meta l4proto",
    "tcp dport": "th dport",
    "udp dport": "th dport",
}
HEADERS = frozenset({"tcp", "udp", "icmp", "icmpv6", "igmp", "sctp", "esp", "ah", "ip6"})
"""The protocol headers that an IPv4 packet has only if that is its transport protocol."""


class Table(Struct, kw_only=True):
    """An nftables table that sees IPv4 packets."""

    name: str
    """The family and the name, such as ``inet filter``."""
    chains: dict[str, dict[str, Any]] = field(default_factory=dict)
    rules: dict[str, list[list[Statement]]] = field(default_factory=dict)


def parse_tables(ruleset: str) -> list[Table]:
    """Return the active IPv4 tables of a ruleset; none if it is not nft's JSON."""
    try:
        entries = msgspec.json.decode(ruleset)["nftables"]
    except decoding.DECODE_ERRORS:
        return []
    tables: dict[str, Table] = {}
    for kind, body in (item for entry in entries for item in entry.items()):
        name = f"{body.get('family')} {body.get('table', body.get('name'))}"
        if kind == "table":
            if body["family"] in {"ip", "inet"} and "dormant" not in (body.get("flags") or ()):
                tables[name] = Table(name=name)
        elif kind == "chain" and name in tables:
            tables[name].chains[body["name"]] = body
        elif kind == "rule" and name in tables:
            # nft prints a statement that has no JSON form, such as a map update, as a string.
            statements = [each for each in body["expr"] if isinstance(each, dict)]
            tables[name].rules.setdefault(body["chain"], []).append(statements)
    return list(tables.values())


def dropping_chain(table: Table, hook: str, packet: Packet) -> str:
    """Return a base chain of this hook that certainly drops the packet, or ""."""
    traced: dict[str, set[str]] = {}
    for name, chain in table.chains.items():
        if chain.get("hook") == hook and chain.get("type") == "filter":
            verdicts = _trace(table, name, packet, traced)
            if {chain.get("policy") if each == "return" else each for each in verdicts} == {"drop"}:
                return name
    return ""


def _trace(table: Table, chain: str, packet: Packet, traced: dict[str, set[str]]) -> set[str]:
    """Return a chain's possible results, out of ``accept``, ``drop`` and ``return``."""
    if chain in traced:
        return traced[chain]
    results = traced[chain] = set()
    for rule in table.rules.get(chain, ()):
        for verdict, is_certain in _verdicts(rule, packet):
            ((kind, argument),) = verdict.items()
            outcomes = {{"reject": "drop", "queue": "accept"}.get(kind, kind)}
            if kind in {"jump", "goto"}:
                outcomes = _trace(table, argument["target"], packet, traced)
            goes_on = kind == "jump" and "return" in outcomes
            results |= outcomes - {"return"} if goes_on else outcomes
            if is_certain and not goes_on:
                return results
    results.add("return")
    return results


def _verdicts(rule: list[Statement], packet: Packet) -> Iterator[tuple[Statement, bool]]:
    """Yield each verdict that a rule may give, and whether it certainly does."""
    matches = [each["match"] for each in rule if "match" in each]
    results = [_matches(each["left"], each["op"], each["right"], packet) for each in matches]
    if False in results:
        return
    kinds = {kind for statement in rule for kind in statement}
    # The JSON hides the options of iptables extensions. An accept rule with an extension
    # that names no address or interface is nearly always for established connections.
    if {"xt", "accept"} <= kinds and not any(_property(e["left"]) in SELECTORS for e in matches):
        return
    is_certain = None not in results and kinds.isdisjoint({"xt", "limit", "quota"})
    for statement in rule:
        if statement.keys() <= VERDICTS:
            yield statement, is_certain
        elif vmap := statement.get("vmap"):
            if isinstance(vmap["data"], str):  # a named map, whose elements are not listed
                yield {"accept": None}, False
                return
            for key, verdict in vmap["data"]["set"]:
                result = _matches(vmap["key"], "==", key, packet)
                if result is not False and verdict.keys() <= VERDICTS:
                    yield verdict, is_certain and bool(result)


def _property(expression: object) -> str:
    match expression:
        case {"payload": {"protocol": protocol, "field": key}}:
            name = f"{protocol} {key}"
        case {"meta": {"key": key}}:
            name = f"meta {key}"
        case {"ct": {"key": key}}:
            name = f"ct {key}"
        case _:
            name = ""
    return SYNONYMS.get(name, name)


def _matches(left: object, operator: str, right: object, packet: Packet) -> bool | None:
    """Return whether a match applies to the packet, or None if that is unknown."""
    match left:
        case {"payload": {"protocol": header}} if header in HEADERS - {packet["meta l4proto"]}:
            return False
    value = packet.get(_property(left))
    if value is None or operator not in {"==", "in", "!="}:
        return None
    result = _contains(right, value)
    return result if result is None else result != (operator == "!=")


def _contains(pattern: object, value: str | int) -> bool | None:
    match pattern:
        case {"set": list(items)} | list(items):
            results = [_contains(each, value) for each in items]
            return True if True in results else None if None in results else False
        case {"prefix": {"addr": address, "len": length}}:
            network = ipaddress.ip_network(f"{address}/{length}", strict=False)
            return ipaddress.ip_address(value) in network
        case {"range": [int(low), int(high)]} if isinstance(value, int):
            return low <= value <= high
        case str() if isinstance(value, str) and not pattern.startswith("@"):
            return _matches_name(pattern, value)
        case int() if isinstance(value, int):
            return value == pattern
    return None


def _matches_name(pattern: str, name: str) -> bool | None:
    if name == ANY_UPLINK:
        return False if pattern in {"lo", "tt*", "wgt*"} else None
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
