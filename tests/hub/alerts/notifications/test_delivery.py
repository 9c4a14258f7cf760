"""News reach a real receiver on loopback, once each, whatever happens in between."""

import json
from collections.abc import Callable
from pathlib import Path

from edge.api.alerts import AlertRow
from hub.alerts.notifications import receivers
from hub.alerts.notifications.delivery import AlertNotifier
from hub.intake.writer import StateWriter
from hub.store.records import WriteBatch
from tests.support import desks
from tests.support.desks import Clock
from tests.support.receivers import HERE, Receiver, receiving

ROW = AlertRow(id="1", kind="flapping", text="n1 flaps", began_at=1.0)
OTHER = AlertRow(id="2", kind="flapping", text="n2 flaps", began_at=2.0)


def opened(desk: StateWriter, folder: Path, say: Callable[[str], None] = print) -> AlertNotifier:
    """A delivery as the hub starts it."""
    made = AlertNotifier(desk=desk, folder=folder, log=say)
    made.load()
    return made


def write(folder: Path, *servers: str) -> None:
    """Name webhooks in the hub's folder."""
    tables = (f'[webhook.w{at}]\nurl = "{url}"\n' for at, url in enumerate(servers))
    (folder / receivers.FILE).write_text("".join(tables))


def heard(server: Receiver) -> list[str]:
    """The alerts that a receiver was told."""
    return [json.loads(body)["data"]["id"] for _, body in server.posted]


async def everything(delivery: AlertNotifier) -> None:
    """Deliver until nobody takes more."""
    while await delivery.deliver():
        pass


async def test_news_go_on_after_a_restart(tmp_path: Path) -> None:
    """Each receiver where it was; one that hangs keeps no other waiting."""
    desks.make(tmp_path)
    with receiving() as good, receiving(status=500) as bad:
        write(tmp_path, good.url, bad.url)
        async with desks.open_desk(tmp_path) as desk:
            delivery = opened(desk, tmp_path)
            delivery.reload_receivers()
            await desk.database.commit(WriteBatch(meta=delivery.enqueue((ROW, OTHER))))
            await everything(delivery)
            assert (heard(good), heard(bad)) == (["1", "2"], ["1"])
        bad.status = 200
        async with desks.open_desk(tmp_path) as desk:
            delivery = opened(desk, tmp_path)
            delivery.reload_receivers()
            await everything(delivery)
        assert (heard(good), heard(bad)) == (["1", "2"], ["1", "1", "2"])


async def test_who_does_not_answer_rests(tmp_path: Path) -> None:
    """And is named once, not at each try."""
    desks.make(tmp_path)
    clock = Clock()
    with receiving(status=500) as server:
        write(tmp_path, server.url)
        async with desks.open_desk(tmp_path, clock) as desk:
            delivery = opened(desk, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW,))
            for _ in range(3):
                await everything(delivery)
                clock.now += 4.0
            assert len(server.posted) == 2
            told = [each for each in desk.backlog.events if each.kind == "untold"]
            assert [each.subject for each in told] == ["webhook.w0"]


async def test_a_bad_file_changes_nothing(tmp_path: Path) -> None:
    """It is named, once, and those who were told go on to be."""
    desks.make(tmp_path)
    with receiving() as server:
        write(tmp_path, server.url)
        async with desks.open_desk(tmp_path) as desk:
            delivery = opened(desk, tmp_path)
            delivery.reload_receivers()
            (tmp_path / receivers.FILE).write_text("[webhook.ops]\nsecret = 'hunter2'\n")
            for _ in range(3):
                delivery.reload_receivers()
            delivery.enqueue((ROW,))
            await everything(delivery)
            assert heard(server) == ["1"]
            (event,) = [each for each in desk.backlog.events if each.kind == "untold"]
            assert "missing required field `url`" in event.text
            assert "hunter2" not in event.text


async def test_without_a_file_nobody_is_told(tmp_path: Path) -> None:
    """Later ones hear what comes, not what was."""
    desks.make(tmp_path)
    with receiving() as server:
        async with desks.open_desk(tmp_path) as desk:
            delivery = opened(desk, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW,))
            await everything(delivery)
            write(tmp_path, server.url)
            delivery.reload_receivers()
            delivery.enqueue((OTHER,))
            await everything(delivery)
        assert heard(server) == ["2"]
        assert server.server_address[0] == HERE
