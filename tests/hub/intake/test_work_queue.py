import asyncio

from hub.intake.work_queue import ChangeNotifier, PublishBatch, WorkQueue


async def test_duplicate_requests_are_taken_once() -> None:
    queue = WorkQueue()
    queue.publish("n2", "n1")
    queue.publish("n1")
    queue.queue_fleet_wide_messages()
    assert queue.publish_due.is_set()
    assert queue.take_publish_batch() == PublishBatch(nodes=("n1", "n2"), is_fleet_due=True)
    assert not queue.publish_due.is_set()
    assert queue.take_publish_batch() == PublishBatch()


async def test_publishing_for_no_devices_wakes_no_loop() -> None:
    queue = WorkQueue()
    queue.publish()
    assert not queue.publish_due.is_set()


async def test_republish_marks_a_device_as_stale() -> None:
    queue = WorkQueue()
    queue.queue_forced_republish("n1")
    assert queue.take_publish_batch() == PublishBatch(nodes=("n1",), stale=frozenset({"n1"}))


async def test_reconnected_device_is_queued_once() -> None:
    queue = WorkQueue()
    queue.queue_reconnected_device("n1")
    assert queue.take_publish_batch() == PublishBatch(nodes=("n1",), connected=frozenset({"n1"}))
    assert queue.take_publish_batch() == PublishBatch()


async def test_fleet_published_is_set_only_after_the_latest_batch() -> None:
    """Evictions wait for it, because an earlier batch may lack the revocation."""
    queue = WorkQueue()
    queue.queue_fleet_wide_messages()
    first = queue.take_publish_batch()
    queue.queue_fleet_wide_messages()
    queue.mark_published(first)
    assert not queue.fleet_published.is_set()
    queue.mark_published(queue.take_publish_batch())
    assert queue.fleet_published.is_set()
    queue.publish("n1")
    queue.mark_published(queue.take_publish_batch())
    assert queue.fleet_published.is_set()


async def test_notify_wakes_all_current_waiters() -> None:
    changes = ChangeNotifier()
    first, second = changes.next_change_event(), changes.next_change_event()
    changes.notify()
    async with asyncio.timeout(1):
        await asyncio.gather(first.wait(), second.wait())
    assert not changes.next_change_event().is_set()


async def test_eviction_request_wakes_access_control() -> None:
    queue = WorkQueue()
    queue.queue_device_disconnect("n1")
    queue.queue_device_disconnect("n1")
    assert queue.access_due.is_set()
    assert queue.revoked_online == {"n1"}


def test_split_puts_fleet_topics_in_the_first_batch_only() -> None:
    due = PublishBatch(nodes=("a", "b", "c"), stale=frozenset({"c"}), is_fleet_due=True)
    first, second = due.split(2)
    assert (first.nodes, first.stale, first.is_fleet_due) == (("a", "b"), {"c"}, True)
    assert (second.nodes, second.stale, second.is_fleet_due) == (("c",), set(), False)
    (alone,) = PublishBatch(is_fleet_due=True).split(2)
    assert alone.is_fleet_due
