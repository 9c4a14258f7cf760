"""Counting what jobs hand on, while they write."""

import asyncio

from node.containers.config.run_mounts import MAX_OUTPUT_BYTES
from node.runs.outputs import JobOutputs


def test_too_much_is_said_once_and_forgotten_with_its_attempt(tmp_path):
    """The next attempt writes to the same folder."""
    outputs = JobOutputs()
    outputs.watch([str(tmp_path)])
    with (tmp_path / "dump").open("wb") as file:
        file.truncate(MAX_OUTPUT_BYTES)
        assert not outputs.measure()
        file.truncate(MAX_OUTPUT_BYTES + 1)

    async def noticed() -> None:
        said = asyncio.Event()
        async with asyncio.timeout(10), asyncio.TaskGroup() as group:
            counting = group.create_task(outputs.run(said.set))
            await said.wait()
            counting.cancel()

    asyncio.run(noticed())
    assert not outputs.measure()
    outputs.watch([])
    assert not outputs.sizes
