import asyncio

from hub.intake.work_queue import ChangeNotifier, PublishBatch, WorkQueue


async def test_what_is_due_is_taken_once() -> None:
    """Asking twice is asking once."""
    agenda = WorkQueue()
    agenda.publish("n2", "n1")
    agenda.publish("n1")
    agenda.publish_fleet()
    assert agenda.publish_due.is_set()
    assert agenda.take_batch() == PublishBatch(nodes=("n1", "n2"), is_fleet_due=True)
    assert not agenda.publish_due.is_set()
    assert agenda.take_batch() == PublishBatch()


async def test_nobody_to_publish_for_wakes_nobody() -> None:
    """An empty decision is no work."""
    agenda = WorkQueue()
    agenda.publish()
    assert not agenda.publish_due.is_set()


async def test_who_is_published_again_is_not_sure_of_anything() -> None:
    """A last will came after what we cleared."""
    agenda = WorkQueue()
    agenda.republish("n1")
    assert agenda.take_batch() == PublishBatch(nodes=("n1",), stale=frozenset({"n1"}))


async def test_who_connected_anew_is_looked_at_once() -> None:
    """What was sent before may not have arrived."""
    agenda = WorkQueue()
    agenda.publish_to_connected("n1")
    assert agenda.take_batch() == PublishBatch(nodes=("n1",), connected=frozenset({"n1"}))
    assert agenda.take_batch() == PublishBatch()


async def test_the_fleet_is_told_when_the_newest_is_out() -> None:
    """Who is cut off waits for that: what was published before may lack the reason."""
    agenda = WorkQueue()
    agenda.publish_fleet()
    first = agenda.take_batch()
    agenda.publish_fleet()
    agenda.mark_published(first)
    assert not agenda.fleet_published.is_set()
    agenda.mark_published(agenda.take_batch())
    assert agenda.fleet_published.is_set()
    agenda.publish("n1")
    agenda.mark_published(agenda.take_batch())
    assert agenda.fleet_published.is_set()


async def test_a_change_wakes_everyone_who_looked_before_it() -> None:
    """Also who takes the event just before it is set."""
    changes = ChangeNotifier()
    first, second = changes.next_change(), changes.next_change()
    changes.notify()
    async with asyncio.timeout(1):
        await asyncio.gather(first.wait(), second.wait())
    assert not changes.next_change().is_set()


async def test_an_intruder_brings_a_look_at_the_door() -> None:
    """Once, however often it speaks."""
    agenda = WorkQueue()
    agenda.request_eviction("n1")
    agenda.request_eviction("n1")
    assert agenda.access_due.is_set()
    assert agenda.revoked_online == {"n1"}


def test_a_thousand_nodes_are_due_in_parts() -> None:
    """What everyone reads goes first, and once."""
    due = PublishBatch(nodes=("a", "b", "c"), stale=frozenset({"c"}), is_fleet_due=True)
    first, second = due.split(2)
    assert (first.nodes, first.stale, first.is_fleet_due) == (("a", "b"), {"c"}, True)
    assert (second.nodes, second.stale, second.is_fleet_due) == (("c",), set(), False)
    (alone,) = PublishBatch(is_fleet_due=True).split(2)
    assert alone.is_fleet_due
