"""Lets the pulls that Podman makes itself use the device's HTTP proxy, without its password.

``podman.service`` reads an environment file at each start, which names the daemon's forwarder.
"""

import asyncio
import re
from contextlib import suppress
from pathlib import Path

from edge.errors import StoreError
from edge.util import files
from node.desired.agent import Agent
from node.device import proxy_forwarder
from node.device.proxy_forwarder import ProxyForwarder
from node.lazy_service import OptionalService

LOOPBACK = "127.0.0.1"
VARIABLES = ("https_proxy", "http_proxy")
"""In lower case, so that an ``HTTPS_PROXY`` that the user gave the unit takes precedence."""
URL_PATTERN = re.compile(r":(?P<token>[0-9a-f]{32})@[\d.]+:(?P<port>\d+)")
PROBLEM_KIND = "proxy-podman"


class PodmanProxyService(OptionalService):
    """Runs the local proxy for Podman's pulls, and writes the environment file that names it."""

    def __init__(self, agent: Agent, environment_file: Path) -> None:
        self._agent = agent
        self._file = environment_file
        self._forwarder: ProxyForwarder | None = None
        self._is_listening = asyncio.Event()

    async def run(self) -> None:
        await self._is_listening.wait()
        assert self._forwarder is not None  # noqa: S101
        async with self._forwarder.serving():
            await asyncio.Event().wait()

    def wake(self) -> None:
        try:
            self._update_environment_file()
        except (StoreError, OSError) as error:
            summary = f"cannot let Podman use the proxy: {error}"
            advice = f"on {self._agent.device.name}: free space in {self._file.parent}"
            self._agent.problems.report(PROBLEM_KIND, summary, advice)
        else:
            self._agent.problems.resolve(PROBLEM_KIND)

    def _update_environment_file(self) -> None:
        """Write Podman's proxy variables, or delete the file if the device has no proxy.

        The forwarder keeps running even then, because a running Podman keeps its variables.
        """
        previous = self._file.read_text() if self._file.exists() else ""
        self._forwarder = self._forwarder or self._listen(previous)
        self._is_listening.set()
        text = "".join(f"{name}={self._forwarder.url(LOOPBACK)}\n" for name in VARIABLES)
        if self._agent.device.proxy is None:
            self._file.unlink(missing_ok=True)
        elif text != previous:
            files.write(self._file, text.encode())

    def _listen(self, previous: str) -> ProxyForwarder:
        """Start the local proxy, on the same port and with the same token as before if possible.

        ``previous`` is the text of the old environment file. A Podman that was started before this
        daemon still uses the port and token from there.
        """
        device = self._agent.device
        if url := URL_PATTERN.search(previous):
            with suppress(OSError):
                return ProxyForwarder(
                    listener=proxy_forwarder.listen(LOOPBACK, int(url["port"])),
                    current_proxy=lambda: device.proxy,
                    token=url["token"],
                )
        listener = proxy_forwarder.listen(LOOPBACK)
        return ProxyForwarder(listener=listener, current_proxy=lambda: device.proxy)
