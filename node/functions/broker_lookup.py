"""Resolves a function's MQTT broker to a replica on this device or a neighbour."""

from collections.abc import Iterable
from typing import NamedTuple

from edge.model.mqtt_trigger import MqttTriggerSource
from edge.services.policy import ServiceRecord
from node.network.nft_table import LB_BUCKET_PACKET_MARK, TEST_CONNECTION_MARK, NftTable


class BrokerAddress(NamedTuple):
    """A broker's address, and the firewall mark that a connection to it needs."""

    host: str
    port: int
    mark: int = 0


def find_broker(
    source: MqttTriggerSource,
    reached: Iterable[ServiceRecord],
    table: NftTable,
    deployment: str = "",
) -> BrokerAddress | str:
    """Return the broker's address, or a message that says why it is unavailable.

    ``reached`` is what the network policy lets the function connect to; ``table`` is the current
    nftables state, and ``deployment`` the function's own.
    """
    service = next((e.service for e in reached if e.name == source.host), None)
    if service is None:
        if source.has_non_service_host:
            return BrokerAddress(source.host, source.port)
        advice = "add `serves` to the broker's workload, or `calls` to this one"
        return f"the workload may not call the MQTT broker {source.host}: {advice}"
    if source.port not in {each.port for each in service.serves}:
        backends = table.get("replicas_any", {})
        if service.opens_all_ports_to(deployment):
            address = backends.get(f"{service.address} . {LB_BUCKET_PACKET_MARK}")
            broker = address and BrokerAddress(address, source.port, TEST_CONNECTION_MARK)
            return broker or f"waiting for {service.name}"
        return f"{service.name} does not serve port {source.port}"
    key = f"{service.address} . tcp . {source.port} . "
    for entry, value in table.get("replicas", {}).items():
        if entry.startswith(key):
            address, _, port = value.partition(" . ")
            return BrokerAddress(address, int(port), TEST_CONNECTION_MARK)
    return f"waiting for {service.name}"
