"""Reads the ``--proxy`` option of the commands that give a device an HTTP proxy."""

import sys
from collections.abc import Sequence

import click
from msgspec.structs import replace

from edge.card import proxyfile
from edge.errors import ConfigError
from edge.tools.ctl.output import terminal
from edge.util.text_utils import decode_text
from edge.web.proxy_setting import ProxySetting


def read_proxy(url: str, no_proxy: Sequence[str] = ()) -> ProxySetting:
    """Parse a proxy's URL, and ask for the password if the URL has only a user name.

    Without a terminal, the password is the first line of stdin.
    """
    proxy = proxyfile.parse_url(url, no_proxy)
    proxyfile.check_exceptions(no_proxy)
    if not proxy.user or proxy.password:
        return proxy
    if not terminal.is_interactive():
        return replace(proxy, password=_read_piped_password())
    prompt = f"Password of {proxy.user} at the proxy {proxy.address}"
    return replace(proxy, password=click.prompt(prompt, hide_input=True, err=True))


def _read_piped_password() -> str:
    problem = "cannot read the proxy's password"
    try:
        text = decode_text(sys.stdin.buffer.read(proxyfile.FILE_BYTES_MAX))
    except ValueError:
        raise ConfigError(f"{problem}: save it as UTF-8 text") from None
    password = text.partition("\n")[0].removesuffix("\r")
    if not password:
        raise ConfigError(f"{problem}: there is no terminal; pass it on stdin")
    return password
