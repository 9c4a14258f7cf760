"""The hub applies each site's own alert limits."""

import pytest

from edge.model import AlertRule, ValueTable
from tests.hub import cold_room_hub
from tests.hub.cold_room_hub import WARM, ColdRoom
from tests.support import builders, offline_hub

room = cold_room_hub.room
__all__ = ["room"]
pytestmark = pytest.mark.long


async def deploy_limits(room: ColdRoom, **by_site: str) -> None:
    room.version += 1
    rule = AlertRule(metric="temp_c", above=-15.0, templates={"above": "@{limit}"})
    workload = builders.workload(
        every="site",
        telemetry=True,
        alerts={"warm": rule},
        site_values={"limit": ValueTable(default="-15", site=by_site)},
    )
    revision = builders.deployment(version=room.version, workloads=(workload,))
    await offline_hub.post(room.writer, builders.signed(revision))
    await room.report()


@pytest.mark.parametrize(("site", "alerts"), [("home", 0), ("elsewhere", 1)])
async def test_reading_meets_the_limit_of_its_own_site(room, site, alerts) -> None:
    await deploy_limits(room, **{site: "10"})
    await room.live({1: WARM, 2: WARM})
    await room.wait(6)
    assert len(room.notified()) == alerts


async def test_backlog_meets_the_limit_of_its_time(room) -> None:
    await deploy_limits(room, home="10")
    await room.live({1: WARM})
    await room.wait(30)
    await deploy_limits(room, home="0")
    await room.wait(40)
    await room.send({**dict.fromkeys(range(2, 20), WARM), 20: -18.0})
    await room.wait(45)
    assert not room.notified()
