"""A device's real metrics reporter on a slow uplink, in virtual time."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field

from edge.telemetry import aggregation, messages
from node.telemetry.loop import MetricsReporter

BITS_PER_SECOND = 16_000.0
"""The speed of a cellular modem with poor reception."""
OVERHEAD = 400  # bytes per message, with its acknowledgement


@dataclass
class Uplink:
    """An uplink that sends one message at a time."""

    is_up: bool = True
    sent: list[tuple[float, str, bytes]] = field(default_factory=list)
    _busy: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def send(self, leaf: str, payload: bytes) -> bool:
        """Wait for as long as the bytes take to send."""
        async with self._busy:
            await asyncio.sleep((len(payload) + OVERHEAD) * 8 / BITS_PER_SECOND)
        if self.is_up:
            self.sent.append((now(), leaf, payload))
        return self.is_up

    def disconnect(self):
        self.is_up = False

    def reconnect(self):
        self.is_up = True

    def received(self, leaf):
        """Return the decoded messages that arrived on a topic leaf."""
        return [messages.decode(leaf, p, at) for at, topic, p in self.sent if topic == leaf]


def now():
    """Return the virtual time."""
    return asyncio.get_running_loop().time()


def default_metrics(_):
    return {"": {"temp_c": 40.0, "cpu_percent": 5.0}}


def device(folder, link, settings, measure=None, wall=now):
    """Return a metrics reporter; by default the device is at 40 °C."""
    return MetricsReporter(
        profile=settings.uplink_profile,
        folder=folder,
        measure=lambda at: {
            name: aggregation.add_metrics_sample({}, values)
            for name, values in (measure or default_metrics)(at).items()
        },
        send=link.send,
        is_connected=lambda: link.is_up,
        clock=now,
        wall=wall,
    )


async def run_for(reporter, seconds):
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await reporter.run()
