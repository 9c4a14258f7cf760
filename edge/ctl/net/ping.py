"""Tests real connections from containers to each replica of a service."""

from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import tables, units
from edge.ctl.output.findings import Finding, fine, problem, warning
from edge.ctl.remote import calling
from edge.errors import EdgeError, WireError
from edge.legible import few
from edge.names import replica_of
from edge.remote.bodies import Attempts, Reach

CALLERS_MAX = 20
"""The most callers tested, one on each device, to keep the output readable."""
AT_ONCE = 5
WITHIN = 15.0
"""Seconds to wait for a device's response."""
SIZE_MAX = 1 << 20
"""Bytes; a hundred replicas need about a hundredth of it."""
REFUSED = "refused"
UNTRIED = "nothing to test: no reachable healthy replica, or only UDP ports"


class Ping(Struct, frozen=True, kw_only=True):
    """One connection attempt: a row of `edgectl net ping -o json`."""

    replica: str
    """The calling replica."""
    node: str
    to_node: str = ""
    """The device of the called replica; "" if it is at another site."""
    address: str = ""
    port: int = 0
    seconds: float | None = None
    """The time to connect, or None if the connection failed."""
    problem: str = ""


def callers(rows: Iterable[ReplicaRow], workload: str) -> tuple[ReplicaRow, ...]:
    """Return the replicas of a workload to test from, one on each device."""
    by_node: dict[str, ReplicaRow] = {}
    for row in rows:
        if f"{row.deployment}/{row.workload}" == workload and row.node:
            by_node.setdefault(row.node, row)
    return tuple(by_node.values())[:CALLERS_MAX]


def ping(
    fleet: Fleet, calling_rows: Sequence[ReplicaRow], service: str
) -> tuple[Ping, ...]:
    """Test a service from each replica; may prompt for the passphrase."""
    _ = fleet.operator  # unlock now: threads cannot prompt
    for row in calling_rows:
        calling.device(fleet, row.node)
    with ThreadPoolExecutor(AT_ONCE, "ping") as pool:
        results = pool.map(lambda row: _ping_from(fleet, row, service), calling_rows)
        return tuple(each for several in results for each in several)


def _ping_from(fleet: Fleet, row: ReplicaRow, service: str) -> tuple[Ping, ...]:
    own = Ping(replica=replica_of(row.slot), node=row.node)
    try:
        tried = _request_attempts(fleet, row, service).tried
    except (EdgeError, TimeoutError) as error:
        return (replace(own, problem=str(error) or "the device did not respond"),)
    if not tried:
        return (replace(own, problem=UNTRIED),)
    return tuple(
        replace(
            own,
            to_node=each.node or ("" if each.address.startswith("241.") else row.node),
            address=each.address,
            port=each.port,
            seconds=each.seconds,
            problem=each.problem,
        )
        for each in tried
    )


def _request_attempts(fleet: Fleet, row: ReplicaRow, service: str) -> Attempts:
    response = b""
    body = Reach(slot=row.slot, service=service)
    with calling.call(fleet, row.node, "reach", body) as stream:
        while (piece := stream.take(WITHIN)) is not None:
            response += piece
            if len(response) > SIZE_MAX:
                raise WireError("the response is too large")
    try:
        return msgspec.json.decode(response, type=Attempts)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise WireError(f"cannot parse the response: {error}") from error


def table(results: Iterable[Ping]) -> str:
    """Format the table of `edgectl net ping`."""
    return tables.table(
        ("FROM", "TO", "ADDRESS", "RESULT"),
        (
            (
                f"{each.replica} on {each.node}",
                each.to_node or ("another site" if each.address else ""),
                f"{each.address}:{each.port}" if each.address else "",
                each.problem if each.seconds is None else _format_latency(each.seconds),
            )
            for each in results
        ),
    )


def judged(results: Sequence[Ping], service: str) -> Finding:
    """Summarise the connection attempts as one finding of `edgectl net why`."""
    bad = [each for each in results if each.seconds is None and each.address]
    untried = [each for each in results if not each.address]
    if untried and not bad:
        text = few(f"{each.replica} on {each.node}: {each.problem}" for each in untried)
        return warning("connection", f"not tested from {text}", "edgectl net ping")
    if not bad:
        slowest = max(each.seconds or 0.0 for each in results)
        return fine("connection", f"connected within {_format_latency(slowest)}")
    text = few(f"{e.replica} on {e.node} to {e.to_node}: {e.problem}" for e in bad)
    advice = f"edgectl logs {service}"
    if all(each.problem != REFUSED for each in bad):
        advice = f"edgectl net links {bad[0].node}"
    return problem("connection", text, advice)


def _format_latency(seconds: float) -> str:
    return f"{seconds * 1000:.1f} ms" if seconds < 1 else units.span(seconds)
