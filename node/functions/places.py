"""Where the broker of a function is now: a replica, here or at a neighbour."""

from collections.abc import Iterable
from typing import NamedTuple

from edge.runs.sources import MessageSource
from edge.services.policy import Name
from node.network.table import TRIED, Table


class BrokerPlace(NamedTuple):
    """Where a broker is, and the mark that a connection there needs."""

    host: str
    port: int
    mark: int = 0


def find(
    source: MessageSource, reached: Iterable[Name], held: Table
) -> BrokerPlace | str:
    """Return where to connect, or why that cannot be, as a sentence.

    ``reached`` is what the function may call, ``held`` what nftables was told.
    """
    service = next((e.service for e in reached if e.name == source.host), None)
    if service is None:
        if source.is_address:
            return BrokerPlace(source.host, source.port)
        return f"may not call {source.host}: write `serves` there, or `calls` here"
    if source.port not in {each.port for each in service.serves}:
        return f"{service.name} does not serve port {source.port}"
    key = f"{service.address} . tcp . {source.port} . "
    for place, value in held.get("replicas", {}).items():
        if place.startswith(key):
            address, _, port = value.partition(" . ")
            return BrokerPlace(address, int(port), TRIED)
    return f"waits for {service.name}"
