"""Certificate renewal: at two thirds of its lifetime, and also after expiry.

A refusal by the broker also triggers renewal, because the certificate may have expired
while our clock says 1970. The hub authenticates the device's signing key and returns a
recent certificate unchanged, so an extra request is harmless.

An unreachable broker triggers it too, because the hub may have moved: renewal also searches the
LAN, and fetches the fleet's newest signed key list from any hub of the fleet.
"""

import asyncio
import os

from msgspec import Struct

from edge import tls
from edge.errors import EdgeError
from edge.util import workers
from edge.util.async_events import wait_for_event
from node.desired.agent import Agent
from node.settings import Settings
from node.uplink.hub_connection import HubConnection

RENEW_AT_LIFETIME_FRACTION = 2 / 3
"""The fraction of a certificate's lifetime after which it is renewed."""
CHECK_INTERVAL = 3600.0
"""Seconds between checks of the certificate's dates."""
BROKER_REDISCOVERY_TIMEOUT = 60.0
"""Seconds for which the broker must be unreachable before the device searches for the hub."""
INITIAL_RETRY_DELAY = 15.0
"""Seconds before the first retry of a certificate renewal.

The delay doubles each time, because the broker may be refusing this device permanently.
"""


class CertificateRenewer(Struct, kw_only=True):
    """Renews the device's certificate, and reconnects with the new one."""

    agent: Agent
    link: HubConnection
    settings: Settings
    _is_lost: bool = False
    """Whether the broker has been unreachable for a while."""

    async def run(self) -> None:
        """Renew whenever it is due, until cancelled."""
        pause = INITIAL_RETRY_DELAY
        while True:
            is_cut_off = self.link.refused.is_set() or self._is_lost
            if is_cut_off or self._is_due():
                await self._renew()
            if is_cut_off:
                await asyncio.sleep(pause)
                pause = min(2 * pause, CHECK_INTERVAL)
            else:
                pause = INITIAL_RETRY_DELAY
                await self._wait()
            if self.link.is_connected:
                self._is_lost = False

    async def _wait(self) -> None:
        """Wait an hour, or until the broker refuses us or stays unreachable."""
        for _ in range(round(CHECK_INTERVAL / BROKER_REDISCOVERY_TIMEOUT)):
            was_connected = self.link.is_connected
            await wait_for_event(self.link.refused, BROKER_REDISCOVERY_TIMEOUT)
            self._is_lost = not (was_connected or self.link.is_connected)
            if self.link.refused.is_set() or self._is_lost:
                return

    def _is_due(self) -> bool:
        device = self.agent.device
        try:
            valid = tls.validity(device.certificate.read_bytes())
        except EdgeError, OSError:
            return True
        now = device.earliest_time()
        lifetime = valid.not_after - valid.not_before
        return now >= valid.not_before + RENEW_AT_LIFETIME_FRACTION * lifetime

    async def _renew(self) -> None:
        """Renew in a subprocess, so that its imports do not stay in memory."""
        if self.link.is_proxy_login_suspended:  # the subprocess would send it again
            return
        before = self._certificate()
        command = [*workers.EXIT_WITH_PARENT_WRAPPER, *workers.python_command("node.cli", "renew")]
        # The daemon ignores an invalid file, which must not stop renewals either.
        proxy_file = self.settings.proxy_file if self.agent.device.proxy else os.devnull
        command += ["--proxy-file", str(proxy_file)]
        hub = self.link.proxy_url or self.settings.hub
        command += ["--state", str(self.settings.state), "--hub", hub]
        command += ["--run", str(self.settings.run)]
        try:
            result = await workers.run_once(command, capture_errors=True)
        except OSError as error:
            self.agent.emit_event("failed", "certificate", f"cannot renew it: {error}")
            return
        if result.status:
            self.agent.emit_event(
                "failed", "certificate", result.errors.removeprefix("edge-node: ")
            )
        elif self._certificate() != before:
            self.agent.emit_event("renewed", "certificate", "new certificate in use")
            await self.link.reconnect()

    def _certificate(self) -> bytes:
        try:
            return self.agent.device.certificate.read_bytes()
        except OSError:
            return b""
