"""A device sends an open window when a limit is crossed, and the complete one later."""

import pytest

from tests.hub import cold_room_hub
from tests.hub.cold_room_hub import COLD, WARM, at, curve

room = cold_room_hub.room
__all__ = ["room"]
pytestmark = pytest.mark.long


@pytest.mark.parametrize(("node", "end"), [("n1", 3), ("n1", 6), ("n2", 3)])
async def test_an_open_window_and_its_complete_point_are_one_alert(room, node, end):
    await room.live(curve(0, 2))
    await room.send({2: WARM})
    for minute, value in curve(2, 15, range(2, end if end > 3 else 0)).items():
        if minute == end:
            await room.send({minute: COLD}, node=node)
        await room.wait(minute + 1)
        await room.send({minute: value}, node=node)
    assert room.periods() == [(at(2), 0), (at(2), at(end))]
