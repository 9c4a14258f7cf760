"""Resolves the URLs of a registry and connects to them, optionally through a proxy."""

import socket
import ssl
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from edge.errors import Unreachable, WireError
from edge.util.text_utils import format_host_for_url
from edge.web import client
from edge.web.client import HttpConnection
from edge.web.proxies import Proxy
from edge.web.proxy_setting import ProxySetting
lazy from edge.web import tunnel

CONNECT_TIMEOUT = 10.0  # seconds, for each address of a name
URL_DISPLAY_LENGTH_MAX = 200  # characters


class ServerLacksTlsError(Unreachable):
    """The server responded without TLS; it may be a plain HTTP registry."""


class Origin(NamedTuple):
    """A scheme, host and port; credentials are never sent to another origin."""

    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        """Return ``https://host:port``, omitting a default port."""
        host = format_host_for_url(self.host)
        is_default = self.port == client.DEFAULT_PORTS[self.scheme]
        return f"{self.scheme}://{host}{'' if is_default else f':{self.port}'}"


def parse_origin(host: str, *, is_plain: bool) -> Origin:
    """Parse ``host`` or ``host:port``; raise `WireError` if it is invalid."""
    scheme = "http" if is_plain else "https"
    return resolve_url(Origin(scheme, "", 0), "/", f"//{host}")[0]


def resolve_url(at: Origin, path: str, location: str) -> tuple[Origin, str]:
    """Resolve a possibly relative URL into origin and path (RFC 9110).

    Raises `WireError` if it names no server.
    """
    try:
        parts = urlsplit(urljoin(f"{at}{path}", location))
        port = parts.port or client.DEFAULT_PORTS.get(parts.scheme, 0)
    except ValueError:
        parts = urlsplit("")
        port = 0
    if not parts.hostname or not port:
        raise WireError(f"cannot follow {at} to {location[:URL_DISPLAY_LENGTH_MAX]!r}")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return Origin(parts.scheme, parts.hostname, port), path


def connect(
    at: Origin, context: ssl.SSLContext | None, proxy: Proxy | ProxySetting | None
) -> HttpConnection:
    """Connect; raise `TrustError` for a wrong certificate, else `Unreachable`."""
    via = f" through the proxy {proxy.host}:{proxy.port}" if proxy else ""
    with client.translate_network_errors(f"cannot reach {at}{via}", ValueError):
        try:
            with client.translate_certificate_errors(at):
                sock = _open_socket(at, context, proxy)
        except ssl.SSLError as error:
            problem = f"cannot connect to {at}: it does not use TLS"
            raise ServerLacksTlsError(f"{problem} ({error.reason or error})") from error
        return HttpConnection(sock, at.host, at.port, at, proxy)


def _open_socket(
    at: Origin, context: ssl.SSLContext | None, proxy: Proxy | ProxySetting | None
) -> socket.socket:
    """Use `tunnel` for a device's proxy, so that a rejected login is not repeated."""
    if context is None or not isinstance(proxy, ProxySetting):
        return client.connect(at.host, at.port, context, proxy, CONNECT_TIMEOUT)
    with tunnel.connect(proxy, at.host, at.port, CONNECT_TIMEOUT) as plain:
        return context.wrap_socket(plain, server_hostname=at.host)
