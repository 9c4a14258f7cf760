"""The size limit on job outputs."""

import asyncio

from node.containers.config.run_mounts import MAX_JOB_OUTPUT_BYTES
from node.runs.outputs import JobOutputs


def test_oversized_output_is_reported_once_per_attempt(tmp_path):
    outputs = JobOutputs()
    outputs.set_monitored_folders([str(tmp_path)])
    with (tmp_path / "dump").open("wb") as file:
        file.truncate(MAX_JOB_OUTPUT_BYTES)
        assert not outputs.measure()
        file.truncate(MAX_JOB_OUTPUT_BYTES + 1)

    async def noticed() -> None:
        notified = asyncio.Event()
        async with asyncio.timeout(10), asyncio.TaskGroup() as group:
            counting = group.create_task(outputs.run(notified.set))
            await notified.wait()
            counting.cancel()

    asyncio.run(noticed())
    assert not outputs.measure()
    outputs.set_monitored_folders([])
    assert not outputs.sizes
