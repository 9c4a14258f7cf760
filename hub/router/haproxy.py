"""Renders the configuration with which HAProxy serves the API and the broker on one port.

HAProxy reads the ALPN extension of the TLS ClientHello, and decrypts nothing. Clients that name
no protocol reach the API, because apt, which downloads for the join command, cannot name one.
"""

from edge.errors import ConfigError
from edge.tls import ALPN_MQTT
from hub.broker.mosquitto_config import BrokerLimits
from hub.fleet.rate_limits import IPV6_PREFIX_BITS, ConnectionLimits
from hub.settings import ANY_IPV4, ANY_IPV6, SETTINGS_FILE, Settings

CONNECTIONS_MAX = BrokerLimits().connections_max + ConnectionLimits().open_max
ADDRESS_MAX = CONNECTIONS_MAX // 4
"""The limit on one address's connections. All devices behind a company's proxy share an address."""
IDLE_TIMEOUT = 2 * BrokerLimits().keepalive_max
"""Seconds. The API and the broker close idle connections earlier, by their own rules."""

TEMPLATE = """\
# Written by `edge-hub router`.
global
    maxconn {connections_max}
    # Start even if the limit on open files is too low for that many connections.
    no strict-limits

defaults
    mode tcp
    retries 0
    timeout connect 5s
    timeout client {idle_timeout}s
    timeout server {idle_timeout}s
    timeout client-fin 30s
    timeout server-fin 30s

frontend shared
    # On one socket for both families, all IPv4 clients would count as one IPv6 network.
    bind {binds} v6only
    stick-table type ipv6 size {connections_max} expire 10s store conn_cur
    tcp-request connection track-sc0 src,ipmask(32,{ipv6_prefix})
    tcp-request connection reject if {{ sc0_conn_cur gt {address_max} }}
    tcp-request inspect-delay {hello_timeout:g}s
    tcp-request content accept if {{ req.ssl_hello_type 1 }}
    tcp-request content reject
    use_backend broker if {{ req.ssl_alpn -m str {mqtt} }}
    default_backend api

backend api
    server hub {api.host}:{api.port} send-proxy

backend broker
    server broker {broker.host}:{broker.port}
"""


def render_config(settings: Settings, *, has_ipv6: bool) -> str:
    """Render ``haproxy.cfg``; raise `ConfigError` if the hub has no shared port."""
    api = settings.routed_api_address
    if api is None:
        path = settings.state / SETTINGS_FILE
        raise ConfigError(f"cannot configure the router: set shared_port = 443 in {path}")
    hosts = [settings.api_address.host or ANY_IPV4]
    if has_ipv6 and not settings.api_address.host:
        hosts.append(ANY_IPV6)
    return TEMPLATE.format(
        connections_max=CONNECTIONS_MAX,
        address_max=ADDRESS_MAX,
        idle_timeout=IDLE_TIMEOUT,
        hello_timeout=ConnectionLimits().header_timeout,
        ipv6_prefix=IPV6_PREFIX_BITS,
        binds=",".join(f"{host}:{settings.shared_port}" for host in hosts),
        mqtt=ALPN_MQTT,
        api=api,
        broker=settings.broker_address,
    )
