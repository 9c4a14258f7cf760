"""Decides how long an MQTT subscription waits before it reconnects to its broker."""

import ipaddress

from edge.mqtt.events import Disconnected
from edge.util.units import MINUTE
from node.functions.broker_lookup import BrokerAddress

REPLICA_FIRST_DELAY = 0.1
"""A broker's container is about to listen, and its clients may be waiting for the subscription."""
RETRY_INTERVAL = 1.0
SLOW_RETRY_INTERVAL = 30.0
"""Brokers log failed logins, and some ban fast retries."""
METERED_RETRY_INTERVAL = 5 * MINUTE
"""A TLS handshake takes several kilobytes, so this costs about 2 MB a day."""
STABLE_CONNECTION_TIME = MINUTE
"""Only a connection that lasts this long resets the delay."""
LAN_DOMAINS = (".lan", ".local", ".internal", ".home.arpa")


def next_delay(previous: float, address: BrokerAddress, end: Disconnected, lasted: float) -> float:
    """Return the seconds to wait before reconnecting to an MQTT broker.

    The delay is twice the ``previous`` one, up to a limit that depends on where the broker is and
    on why the connection ended (``end``). It is reset after a stable connection; ``lasted`` is that
    connection's duration in seconds.
    """
    first = REPLICA_FIRST_DELAY if address.mark else RETRY_INTERVAL
    if lasted >= STABLE_CONNECTION_TIME and not end.is_unreachable:
        return first
    if address.mark:
        longest = SLOW_RETRY_INTERVAL if end.is_refusal or end.lacks_mqtt5 else RETRY_INTERVAL
    elif _is_on_lan(address.host):
        longest = RETRY_INTERVAL if end.is_unreachable else SLOW_RETRY_INTERVAL
    else:
        longest = SLOW_RETRY_INTERVAL if end.is_unreachable else METERED_RETRY_INTERVAL
    return min(max(first, 2 * previous), longest)


def _is_on_lan(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_private
    except ValueError:
        return host.endswith(LAN_DOMAINS)
