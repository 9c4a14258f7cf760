"""Counting what jobs hand on, while they write."""

import asyncio

from node.containers.config.run_mounts import HANDED_MAX
from node.runs.outputs import Outputs


def test_too_much_is_said_once_and_forgotten_with_its_attempt(tmp_path):
    """The next attempt writes to the same folder."""
    outputs = Outputs()
    outputs.watch([str(tmp_path)])
    with (tmp_path / "dump").open("wb") as file:
        file.truncate(HANDED_MAX)
        assert not outputs.count()
        file.truncate(HANDED_MAX + 1)

    async def noticed() -> None:
        said = asyncio.Event()
        async with asyncio.timeout(10), asyncio.TaskGroup() as group:
            counting = group.create_task(outputs.run(said.set))
            await said.wait()
            counting.cancel()

    asyncio.run(noticed())
    assert not outputs.count()
    outputs.watch([])
    assert not outputs.sizes
