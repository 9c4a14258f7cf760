"""Opens a TCP tunnel through an HTTP proxy with CONNECT (RFC 9110, section 9.3.6).

The proxy resolves the server's name, so the device needs no public DNS. The caller runs TLS through
the tunnel. No error quotes the proxy's response, which may repeat the login.

A company's directory may lock an account after a few failed logins. So once the proxy has rejected
a login, this process does not send it again for a while, for any caller.
"""

import asyncio
import re
import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import NamedTuple

from edge.errors import ProxyError
from edge.util.debug_log import debug
from edge.util.text_utils import format_host_for_url
from edge.web import client
from edge.web.proxy_setting import ProxySetting

HEADERS_END = b"\r\n\r\n"
HEADERS_BYTES_MAX = 16 * 1024
STATUS_LINE_PATTERN = re.compile(rb"HTTP/1\.[01] (\d{3})")
BASIC_CHALLENGE_PATTERN = re.compile(rb"(?im)^proxy-authenticate:.*\bbasic\b")
NAME_MISMATCH_CODES = frozenset({62, 64})  # X509_V_ERR_HOSTNAME_MISMATCH, …_IP_ADDRESS_MISMATCH
HUB_PORTS = frozenset({8443, 8883})
OLD_TLS_REASONS = frozenset({"TLSV1_ALERT_PROTOCOL_VERSION", "UNSUPPORTED_PROTOCOL"})
"""How a handshake fails if the peer lacks TLS 1.3, which every hub has."""
LOGIN_RETRY_DELAYS = (60.0, 120.0, 1800.0)
"""Seconds for which a login is not sent after its first, second and any later rejection."""


class _Rejection(NamedTuple):
    failures: int
    retry_at: float
    accepts_basic: bool


_rejections: dict[ProxySetting, _Rejection] = {}


def _now() -> float:
    return time.monotonic()  # noqa: TID251 - the callers share only this module


def is_login_suspended(proxy: ProxySetting) -> bool:
    """Return whether the proxy has rejected this login so recently that it is not sent."""
    rejection = _rejections.get(proxy)
    return rejection is not None and _now() < rejection.retry_at


def resume_logins() -> None:
    """Forget all rejections, because an operator asks for a new attempt."""
    _rejections.clear()


def connect(proxy: ProxySetting, host: str, port: int, timeout: float) -> socket.socket:
    """Return a blocking socket that leads to a server; raise `ProxyError`.

    Connecting to the proxy may take ``timeout`` seconds, and so may its response.
    """
    try:
        sock = socket.create_connection((proxy.host, proxy.port), timeout)
    except (OSError, ValueError) as error:
        raise unreachable_error(proxy, error) from error
    try:
        with _translate_errors(proxy, host, port):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.sendall(_request(proxy, host, port))
            response = bytearray()
            with client.connection_deadline(sock, timeout):
                while _append_byte(response, sock.recv(1)):
                    pass
        _check_response(response, proxy, host, port)
    except BaseException:
        sock.close()
        raise
    return sock


async def request_tunnel(sock: socket.socket, proxy: ProxySetting, host: str, port: int) -> None:
    """Turn a non-blocking connection to the proxy into a tunnel; raise `ProxyError`."""
    loop = asyncio.get_running_loop()
    response = bytearray()
    with _translate_errors(proxy, host, port):
        await loop.sock_sendall(sock, _request(proxy, host, port))
        while _append_byte(response, await loop.sock_recv(sock, 1)):
            pass
    _check_response(response, proxy, host, port)


def unreachable_error(proxy: ProxySetting, cause: Exception) -> ProxyError:
    """Return the error for a proxy that does not accept connections."""
    reason = getattr(cause, "strerror", "") or str(cause) or "timed out"
    problem = f"cannot reach the proxy {proxy.address}: {reason}"
    return ProxyError("proxy-unreachable", problem, "check its address, and that it is running")


def inspection_error(proxy: ProxySetting, host: str) -> ProxyError:
    """Return the error for a proxy that intercepts TLS and replaces the hub's certificate."""
    problem = f"the proxy {proxy.address} inspects TLS: the certificate of {host} is not the hub's"
    advice = f"ask its administrator to exempt {host} from TLS inspection"
    return ProxyError("proxy-tls", problem, advice)


@contextmanager
def detect_inspection(proxy: ProxySetting, host: str) -> Iterator[None]:
    """Turn a TLS error in this context into `ProxyError`, if the proxy has intercepted TLS.

    A certificate that the fleet's CA has issued for another name is no sign of that. That error is
    the hub's, and is raised unchanged.
    """
    try:
        yield
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in NAME_MISMATCH_CODES:
            raise
        raise inspection_error(proxy, host) from error
    except ssl.SSLError as error:
        if error.reason not in OLD_TLS_REASONS:
            raise
        raise inspection_error(proxy, host) from error


def _request(proxy: ProxySetting, host: str, port: int) -> bytes:
    server = f"{format_host_for_url(host)}:{port}"
    debug("http", "CONNECT %s through the proxy %s", server, proxy.address)
    if is_login_suspended(proxy):
        raise _login_error(proxy, accepts_basic=_rejections[proxy].accepts_basic)
    headers = {"Host": server, "User-Agent": "tutti", **proxy.headers}
    lines = (f"CONNECT {server} HTTP/1.1", *(f"{name}: {text}" for name, text in headers.items()))
    return "\r\n".join(lines).encode() + HEADERS_END


def _append_byte(response: bytearray, byte: bytes) -> bool:
    """Append a byte to the proxy's response, and return whether its headers continue.

    The response is read byte by byte, because anything after the headers is the tunnel's data.
    """
    response += byte
    return bool(byte) and len(response) < HEADERS_BYTES_MAX and not response.endswith(HEADERS_END)


@contextmanager
def _translate_errors(proxy: ProxySetting, host: str, port: int) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _no_tunnel_error(proxy, host, port, error.strerror or "timed out") from error


def _no_tunnel_error(proxy: ProxySetting, host: str, port: int, reason: str) -> ProxyError:
    problem = f"the proxy {proxy.address} opened no connection to {host} port {port}: {reason}"
    advice = "check that it is an HTTP proxy, and that it can resolve and reach that server"
    return ProxyError("proxy-unreachable", problem, advice)


def _check_response(response: bytearray, proxy: ProxySetting, host: str, port: int) -> None:
    status_line = STATUS_LINE_PATTERN.match(response)
    if status_line is None or not response.endswith(HEADERS_END):
        raise _no_tunnel_error(proxy, host, port, "it sent no HTTP response")
    status = int(status_line[1])
    if status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
        accepts_basic = bool(BASIC_CHALLENGE_PATTERN.search(response))
        _suspend_login(proxy, accepts_basic=accepts_basic)
        raise _login_error(proxy, accepts_basic=accepts_basic)
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        raise _no_tunnel_error(proxy, host, port, f"HTTP {status}")
    if status >= HTTPStatus.MULTIPLE_CHOICES:
        problem = f"the proxy {proxy.address} refuses CONNECT to {host} port {port} (HTTP {status})"
        advice = "ask its administrator to allow that name and port"
        if port in HUB_PORTS:
            advice += ", or run `edge-hub install --shared-port 443` on the hub"
        raise ProxyError("proxy-refused", problem, advice)
    _rejections.pop(proxy, None)


def _suspend_login(proxy: ProxySetting, *, accepts_basic: bool) -> None:
    if not proxy.user:
        return
    failures = _rejections[proxy].failures + 1 if proxy in _rejections else 1
    delay = LOGIN_RETRY_DELAYS[min(failures, len(LOGIN_RETRY_DELAYS)) - 1]
    _rejections[proxy] = _Rejection(failures, _now() + delay, accepts_basic)


def _login_error(proxy: ProxySetting, *, accepts_basic: bool) -> ProxyError:
    fault = "rejects the login" if proxy.user else "requires a login"
    advice = "give the device the right user name and password"
    if not accepts_basic:
        advice = "ask its administrator to allow Basic authentication, or no login for this device"
    return ProxyError("proxy-login", f"the proxy {proxy.address} {fault} (HTTP 407)", advice)
