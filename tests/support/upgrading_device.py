"""A device's real agent and upgrade loop in virtual time, with a scripted updater and hub."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from edge import envelope
from edge.documents import Document
from edge.documents.upgrades import Release, UpgradePermit, UpgradeStatus
from edge.errors import TemporaryError
from edge.upgrades.releases import release_id
from node.desired.agent import Agent
from node.lazy_service import LazyService
from node.settings import Settings
from node.upgrade import triggers
from node.upgrade.context import UpgradeContext
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record, Request
from node.upgrade.service import UpgradeService
from tests.adversary import victim, world
from tests.support import builders as a
from tests.support import virtual_time

RELEASE = a.release(version="99.0.0")
RECORD = Record(system="package", architecture="amd64")


@dataclass(kw_only=True)
class UpgradingDevice:
    """Device n1. It is also its own fake downloader and downtime coordinator."""

    agent: Agent
    exchange: Exchange
    hub: Any
    calls: list[str] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    download_seconds: float = 0.0
    download_error: str = ""
    check_error: str = ""
    failed_tests: dict[str, str] = field(default_factory=dict)
    blocker: str = ""
    refusal: str = ""
    updater_error: str = ""
    has_updater: bool = True
    is_down: bool = False
    statuses: tuple[Any, ...] = ()
    reports: int = 0
    checks: int = 0
    """How often the loop has read the clock, which it does in every pass."""
    _seq: int = 1
    _daemon: asyncio.Task[None] | None = None

    def start(self, uptime: float = 3600) -> None:
        """Start the daemon's loop, or restart it on the same disk."""
        if self._daemon is not None:
            self._daemon.cancel()
            self.agent = victim.started(self.exchange.settings.state, self.agent.device.clock())
        context = UpgradeContext(
            agent=self.agent,
            exchange=self.exchange,
            hub=self.hub,
            downtime=lambda: self,
            downloader=lambda: self,
            test_system=lambda _: asyncio.sleep(0, dict(self.failed_tests)),
            statuses=lambda: self.statuses,
            neighbours=int,
            is_hub_proxy=lambda: True,
            on_status_change=lambda: setattr(self, "reports", self.reports + 1),
            clock=self._clock,
        )
        started_at = self._clock() - uptime
        self.updater = triggers.UpdaterWatcher(self.agent, self.exchange, context.on_status_change)
        self.service = LazyService(
            lambda: UpgradeService(context, self.updater.record, started_at),
            is_needed=self.updater.check_for_upgrade,
        )
        self.service.wake()
        self._daemon = asyncio.create_task(self._run())

    async def _run(self) -> None:
        await asyncio.gather(self.service.run(), triggers.poll_after_startup(self.service.wake))

    async def receive(self, *items: Document | bytes) -> None:
        """Deliver one message from the hub, and let the device react."""
        signed = [each if isinstance(each, bytes) else a.signed(each) for each in items]
        self.agent.receive(envelope.bundle(signed))
        self.service.wake()
        await self.wait(5)

    def permit(self, target: int = 1, **fields: Any) -> bytes:
        """Return the hub's next assignment, with a permit."""
        self._seq += 1
        return victim.honest_assignment(self._seq, upgrade=UpgradePermit(target=target, **fields))

    async def wait(self, seconds: int) -> None:
        """Let time pass, in which the updater answers requests."""
        for _ in range(seconds):
            await asyncio.sleep(1)
            if self.has_updater and self.exchange.request_file.exists():
                self._answer(self.exchange.take_request())
        if self._daemon.done():
            self._daemon.result()

    def change_record(self, **changes: Any) -> None:
        self.exchange.write_record(replace(self.exchange.read_record(), **changes))

    def events(self, kind: str) -> list[str]:
        return [each.text for each in self.agent.journal.events if each.kind == kind]

    @property
    def status(self) -> UpgradeStatus:
        return self.service.loaded.status if self.service.loaded else self.updater.idle_status

    @property
    def actions(self) -> list[str]:
        return [each.action for each in self.requests]

    def _clock(self) -> float:
        self.checks += 1
        return asyncio.get_running_loop().time()

    def _answer(self, request: Request) -> None:
        self.requests.append(request)
        self.change_record(request=request.id, error=self.updater_error)
        if self.updater_error:
            return
        if request.action == "stage":
            goal = {"target": request.target, "is_revert": request.is_revert}
            self.change_record(phase="staged", candidate=release_id(RELEASE), **goal)
        else:
            attempts = self.exchange.read_record().attempts + 1
            self.change_record(phase="trial", attempts=attempts, baseline=request.baseline)

    async def download(self, release: Release, _running: Release | None) -> None:
        self.calls.append(f"download {release.version}")
        await asyncio.sleep(self.download_seconds)
        if self.download_error:
            raise TemporaryError(self.download_error)

    async def check(self, _release: Release | None) -> None:
        if self.check_error:
            raise TemporaryError(self.check_error)

    async def find_blocker(self, **_: object) -> str:
        return self.blocker

    async def begin(self, **_: object) -> str:
        self.is_down = not self.refusal
        return self.refusal

    def resume(self, _seconds: float) -> None:
        self.is_down = True

    def end(self) -> None:
        self.is_down = False


def run(
    scenario: Callable[[UpgradingDevice], Awaitable[None]],
    record: Record | None = RECORD,
    now: float = a.NOW,
) -> None:
    """Run a scenario on an enrolled device whose wall clock stands at ``now``."""

    async def main(folder: Path) -> None:
        exchange = Exchange(Settings(state=folder / "state", run=folder / "run"))
        victim.enrolled(world.initial_fleet(), exchange.settings.state)
        if record is not None:
            exchange.write_record(record)
        hub = SimpleNamespace(is_connected=True, proxy_url="", send_events=lambda: asyncio.sleep(0))
        agent = victim.started(exchange.settings.state, now)
        device = UpgradingDevice(agent=agent, exchange=exchange, hub=hub)
        device.start()
        await scenario(device)

    with victim.scratch() as folder:
        virtual_time.run(main(folder))


def scenario(test: Callable[[UpgradingDevice], Awaitable[None]]) -> Callable[[], None]:
    """Turn a coroutine that takes the device into a test."""
    return lambda: run(test)
