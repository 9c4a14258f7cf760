"""Makes an encrypted device sick while it is locked or has a plain folder.

A daemon is locked or unlocked for its whole run, so a locked one restarts when it has the key.
"""

import asyncio
import signal
from collections.abc import Callable
from contextlib import suppress

from edge.errors import StoreError
from edge.model.sickness import Cause
from node.desired.agent import Agent
from node.encryption import disk_key
from node.lazy_service import OptionalService
from node.settings import Settings

KEY_POLL_INTERVAL = 0.2
"""Seconds between checks whether the kernel has the key, which any program may have added."""


class EncryptionMonitor(OptionalService):
    """Notes the symptoms of the encrypted folders."""

    def __init__(self, agent: Agent, settings: Settings, clock: Callable[[], float]) -> None:
        self._agent = agent
        self._settings = settings
        self._clock = clock

    def wake(self) -> None:
        device = self._agent.device
        sickness = self._agent.sickness
        if device.is_locked:
            sickness.note(Cause.LOCKED, self._clock())
        if device.store_guard and (folder := device.store_guard.find_plain_folder()):
            sickness.note(Cause.PLAIN_FOLDER, self._clock(), str(folder))
        else:
            sickness.clear(Cause.PLAIN_FOLDER)

    async def run(self) -> None:
        while self._agent.device.is_locked:
            await asyncio.sleep(KEY_POLL_INTERVAL)
            with suppress(StoreError):  # the probe reports a failing disk
                if disk_key.is_unlocked(self._settings):
                    signal.raise_signal(signal.SIGINT)  # as `systemctl restart` does
                    return
