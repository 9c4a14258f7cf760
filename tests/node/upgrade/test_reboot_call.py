"""A reboot shares the updater with an upgrade that is being staged."""

import asyncio
from dataclasses import dataclass

import pytest

from edge.remote.bodies import RebootRequest
from node.settings import Settings
from node.upgrade.exchange import Exchange
from node.upgrade.reboot_call import Reboot
from tests.support import virtual_time

HANDOVER_SECONDS = 20


@dataclass
class FakeCoordinator:
    is_down: bool = False
    has_failed_disk: bool = False

    async def find_blocker(self, **_):
        return ""

    async def begin(self, **_):
        self.is_down = True
        await asyncio.sleep(HANDOVER_SECONDS)
        return ""

    def end(self):
        self.is_down = False


@pytest.mark.parametrize("staging_starts_after", [0, HANDOVER_SECONDS / 2])
def test_replicas_run_until_the_updater_can_take_the_reboot(tmp_path, staging_starts_after):
    exchange, coordinator = Exchange(Settings(state=tmp_path, run=tmp_path)), FakeCoordinator()

    async def scenario():
        clock = asyncio.get_running_loop().time
        starts_at = clock() + staging_starts_after

        def is_staging():
            return starts_at <= clock() < starts_at + 300

        reboot = Reboot(RebootRequest(id="1" * 16), exchange, coordinator, None, is_staging)
        going_down = asyncio.create_task(reboot.go_down())
        await asyncio.sleep(200)
        assert not coordinator.is_down
        assert not exchange.request_file.exists()
        await going_down
        assert coordinator.is_down
        assert exchange.take_request().action == "reboot"

    virtual_time.run(scenario())
