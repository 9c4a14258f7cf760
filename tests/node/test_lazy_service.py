"""An optional service is created once, and only when something needs it."""

import asyncio
import errno

import pytest

from node.lazy_service import LazyService, OptionalService


class Recorder(OptionalService):
    wakeups = 0

    def wake(self):
        self.wakeups += 1

    async def run(self):
        raise LookupError


def test_a_service_is_loaded_when_needed_and_then_gets_every_wakeup():
    service = LazyService(Recorder, is_needed=iter([False, True, False]).__next__)
    service.wake()
    assert service.loaded is None
    service.wake()
    service.wake()
    assert service.load().wakeups == 2


@pytest.mark.parametrize("at_startup", [True, False])
def test_stored_state_counts_only_at_startup(at_startup):
    """Later it may be a bundle that `edge-node import` is still copying."""
    service = LazyService(Recorder, has_stored_state=iter([at_startup, True]).__next__)
    service.wake()
    service.wake()
    assert (service.loaded is not None) == at_startup


async def test_a_request_starts_the_service_and_its_crash_reaches_the_daemon():
    service = LazyService(Recorder)
    task = asyncio.create_task(service.run())
    await asyncio.sleep(0)
    assert not task.done()
    service.load()
    with pytest.raises(LookupError):
        await task


def test_a_service_that_the_disk_cannot_read_is_loaded_at_a_later_wakeup():
    errors = [OSError(errno.EIO, "Input/output error")]

    def create():
        if errors:
            raise errors.pop()
        return Recorder()

    service = LazyService(create, is_needed=lambda: True)
    service.wake()
    assert service.loaded is None
    service.wake()
    assert service.loaded.wakeups == 1
