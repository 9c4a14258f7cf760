"""Selects the HTTP proxy for a server from the standard environment variables.

``HTTPS_PROXY``, ``HTTP_PROXY``, ``ALL_PROXY`` and ``NO_PROXY`` are read lower-case
first, as curl, Podman and Docker do. The local network never uses a proxy: private
addresses, ``.local`` names and names without a dot are contacted directly.
"""

import base64
import ipaddress
from collections.abc import Mapping
from urllib.parse import unquote, urlsplit

import msgspec

from edge.errors import ConfigError

DEFAULT_PORT = 3128  # Squid's default
MDNS_SUFFIX = ".local"  # RFC 6762
IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


class Proxy(msgspec.Struct, frozen=True, kw_only=True):
    """An HTTP proxy's address and the authorisation headers to send to it."""

    host: str
    port: int
    headers: Mapping[str, str]


def choose_proxy(scheme: str, host: str, port: int, environment: Mapping[str, str]) -> Proxy | None:
    """Return the proxy for a server, or None for a direct connection.

    Raises `ConfigError` if the variable is not an HTTP proxy URL.
    """
    names = (f"{scheme}_proxy", "all_proxy")
    variable = next(((name, url) for name in names if (url := _variable(environment, name))), None)
    if variable is None or _is_direct(host, port, _variable(environment, "no_proxy")):
        return None
    return _parse_proxy(*variable)


def _variable(environment: Mapping[str, str], name: str) -> str:
    return (environment.get(name) or environment.get(name.upper()) or "").strip()


def _parse_proxy(name: str, url: str) -> Proxy:
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        port = parts.port or DEFAULT_PORT
    except ValueError:
        parts = urlsplit("")
        port = 0
    if parts.scheme != "http" or not parts.hostname:
        raise ConfigError(f"cannot use the proxy in {name.upper()}: write http://host:port")
    headers = {}
    if parts.username:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        encoded = base64.b64encode(login.encode()).decode()
        headers["Proxy-Authorization"] = f"Basic {encoded}"
    return Proxy(host=parts.hostname, port=port, headers=headers)


def _is_direct(host: str, port: int, exceptions: str) -> bool:
    """Return whether a server is on the local network or listed in ``NO_PROXY``."""
    address = _address(host)
    if address is None and ("." not in host or host.lower().endswith(MDNS_SUFFIX)):
        return True
    if address is not None and address.is_private:  # loopback is private, too
        return True
    name = host.lower().rstrip(".")
    entries = (entry.strip().lower() for entry in exceptions.split(","))
    return any(_matches(name, port, address, entry) for entry in entries)


def _matches(host: str, port: int, address: IpAddress | None, exception: str) -> bool:
    """Match one ``NO_PROXY`` entry: ``*``, domain, address, network or host:port."""
    if exception in {"", "*"}:
        return exception == "*"
    if address is not None and "/" in exception:
        try:
            return address in ipaddress.ip_network(exception, strict=False)
        except ValueError:
            return False
    name, colon, number = exception.rpartition(":")
    if colon and number.isdecimal() and (":" not in name or name.endswith("]")):
        if int(number) != port:
            return False
        exception = name
    exception = exception.strip("[]").removeprefix("*").removeprefix(".")
    if address is not None:
        return _address(exception) == address
    return host == exception or host.endswith(f".{exception}")


def _address(text: str) -> IpAddress | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
