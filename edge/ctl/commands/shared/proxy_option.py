"""Reads the ``--proxy`` option of the commands that give a device an HTTP proxy."""

from collections.abc import Sequence

import click
from msgspec.structs import replace

from edge import proxyfile
from edge.web.proxy_setting import ProxySetting


def read_proxy(url: str, no_proxy: Sequence[str] = ()) -> ProxySetting:
    """Parse a proxy's URL, and ask for the password if the URL has only a user name."""
    proxy = proxyfile.parse_url(url, no_proxy)
    if not proxy.user or proxy.password:
        return proxy
    prompt = f"Password of {proxy.user} at the proxy {proxy.address}"
    return replace(proxy, password=click.prompt(prompt, hide_input=True, err=True))
