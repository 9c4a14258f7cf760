"""Parser for ``proxy.toml``, which holds a device's HTTP proxy.

It is a file of its own, because it holds a password, and because release 0.5.0 rejects unknown keys
in the other settings files. No error quotes the URL.
"""

import json
import re
from collections.abc import Sequence
from urllib.parse import quote, unquote, urlsplit

import tomli

from edge.errors import ConfigError
from edge.util.text_utils import lookalike_character_hint
from edge.web import proxy_exceptions
from edge.web.proxies import DEFAULT_PORT
from edge.web.proxy_setting import ProxySetting

FILE_NAME = "proxy.toml"
FILE_BYTES_MAX = 16 * 1024
HOST_PATTERN = re.compile(r"[A-Za-z0-9_.:-]+")
EXCEPTION_PATTERN = re.compile(r"[A-Za-z0-9_.:/*\[\]-]+")
URL_ADVICE = (
    "write http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, with a percent-encoded login"
)
SYNTAX_ADVICE = 'write proxy = "http://HOST:PORT"'
BACKSLASH_ADVICE = "write a backslash as %5C"


def parse_url(url: str, no_proxy: Sequence[str] = ()) -> ProxySetting:
    """Parse a proxy's URL and its exceptions; raise `ConfigError` if one is invalid."""
    url = url.strip()
    if not url.isprintable():  # `urlsplit` would drop the tab in "CORP\till"
        raise ConfigError(
            f"cannot use the proxy URL: it has a control character; {BACKSLASH_ADVICE}"
        )
    invalid = ConfigError(f"cannot use the proxy URL: {URL_ADVICE}")
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        port = DEFAULT_PORT if parts.port is None else parts.port
    except ValueError:
        raise invalid from None  # its text may quote the password
    host = parts.hostname or ""
    user = unquote(parts.username or "")
    has_suffix = parts.path.strip("/") or parts.query or parts.fragment
    is_server = parts.scheme == "http" and port and HOST_PATTERN.fullmatch(host)
    if not is_server or has_suffix or ":" in user or (parts.password and not user):
        raise invalid
    if not all(map(EXCEPTION_PATTERN.fullmatch, no_proxy)):
        advice = "give one domain, IP address, network or HOST:PORT in each entry"
        raise ConfigError(f"cannot use the proxy's exceptions: {advice}")
    password = unquote(parts.password or "")
    return ProxySetting(
        host=host, port=port, user=user, password=password, no_proxy=tuple(no_proxy)
    )


def check_exceptions(no_proxy: Sequence[str]) -> None:
    """Raise `ConfigError` if a new setting has an exception that can never match.

    `parse` accepts those, because a device that discarded its stored proxy would lose the hub.
    """
    if problem := proxy_exceptions.find_problem(no_proxy):
        raise ConfigError(problem)


def parse(text: str) -> ProxySetting | None:
    """Parse the file; return None if it names no proxy. Raises `ConfigError`."""
    try:
        table = tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        raise ConfigError(_describe_syntax_error(text, error.lineno, error.colno)) from None
    except RecursionError:
        raise ConfigError(f"it is not valid TOML; {SYNTAX_ADVICE}") from None
    url = table.pop("proxy", "")
    no_proxy = table.pop("no_proxy", [])
    if table:
        raise ConfigError("it has an unknown key; the keys are proxy and no_proxy")
    if not isinstance(no_proxy, list) or not all(isinstance(e, str) for e in (url, *no_proxy)):
        raise ConfigError("proxy must be a string, and no_proxy a list of strings")
    return parse_url(url, no_proxy) if url else None


def _describe_syntax_error(text: str, line: int, column: int) -> str:
    """Return the place and the likely cause. The parser's own message may quote the password."""
    hint = lookalike_character_hint(text, line, column)
    has_backslash = "\\" in text.split("\n")[line - 1]
    advice = BACKSLASH_ADVICE if has_backslash else SYNTAX_ADVICE
    return f"it is not valid TOML (at line {line}, column {column}){hint or f'; {advice}'}"


def render_url(proxy: ProxySetting) -> str:
    """Return the proxy's URL, including its password."""
    login = f"{quote(proxy.user, safe='')}:{quote(proxy.password, safe='')}@" if proxy.user else ""
    return f"http://{login}{proxy.address}"


def render(proxy: ProxySetting) -> str:
    """Return the text of the file, including the password."""
    return f'proxy = "{render_url(proxy)}"\nno_proxy = {json.dumps(proxy.no_proxy)}\n'
