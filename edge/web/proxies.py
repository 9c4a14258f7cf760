"""Selects the HTTP proxy for a server from the standard environment variables.

``HTTPS_PROXY``, ``HTTP_PROXY``, ``ALL_PROXY`` and ``NO_PROXY`` are read lower-case
first, as curl, Podman and Docker do. The local network never uses a proxy: private
addresses, ``.local`` names and names without a dot are contacted directly.
"""

import base64
import ipaddress
from collections.abc import Iterable, Mapping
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
    variable = proxy_variable(scheme, environment)
    if variable is None or _is_direct(host, port, _variable(environment, "no_proxy")):
        return None
    return _parse_proxy(*variable)


def proxy_variable(scheme: str, environment: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the name and value of the variable that sets a scheme's proxy, if there is one."""
    names = (f"{scheme}_proxy", "all_proxy")
    return next(((name, url) for name in names if (url := _variable(environment, name))), None)


def login_headers(user: str, password: str) -> dict[str, str]:
    """Return the header for Basic authentication at a proxy, or none without a user."""
    encoded = base64.b64encode(f"{user}:{password}".encode()).decode()
    return {"Proxy-Authorization": f"Basic {encoded}"} if user else {}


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
    headers = login_headers(unquote(parts.username or ""), unquote(parts.password or ""))
    return Proxy(host=parts.hostname, port=port, headers=headers)


def _is_direct(host: str, port: int, exceptions: str) -> bool:
    """Return whether a server is on the local network or listed in ``NO_PROXY``."""
    address = _address(host)
    if address is None and ("." not in host or host.lower().endswith(MDNS_SUFFIX)):
        return True
    if address is not None and address.is_private:  # loopback is private, too
        return True
    return is_listed(host, port, exceptions.split(","))


def is_listed(host: str, port: int, exceptions: Iterable[str]) -> bool:
    """Return whether a server matches one of the entries of ``NO_PROXY``."""
    name = host.lower().rstrip(".")
    address = _address(host)
    return any(_matches(name, port, address, entry.strip().lower()) for entry in exceptions)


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
