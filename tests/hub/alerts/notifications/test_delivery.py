"""Notification delivery to real webhook receivers on loopback."""

import json
from collections.abc import Callable
from pathlib import Path

from edge.api.alerts import AlertRow
from hub.alerts.notifications import receivers
from hub.alerts.notifications.delivery import AlertNotifier
from hub.intake.writer import StateWriter
from hub.store.records import WriteBatch
from tests.support import offline_hub
from tests.support.offline_hub import Clock
from tests.support.receivers import HERE, Receiver, receiving

ROW = AlertRow(id="1", kind="flapping", text="n1 flaps", began_at=1.0)
OTHER = AlertRow(id="2", kind="flapping", text="n2 flaps", began_at=2.0)


def load_notifier(
    writer: StateWriter, folder: Path, log: Callable[[str], None] = print
) -> AlertNotifier:
    """Return a notifier as the hub creates it at startup."""
    notifier = AlertNotifier(writer=writer, folder=folder, log=log)
    notifier.load_outbox()
    return notifier


def write_config(folder: Path, *servers: str) -> None:
    """Write an ``alerts.toml`` with these webhook URLs."""
    tables = (f'[webhook.w{at}]\nurl = "{url}"\n' for at, url in enumerate(servers))
    (folder / receivers.ALERTS_CONFIG_FILE).write_text("".join(tables))


def received_ids(server: Receiver) -> list[str]:
    """Return the IDs of the alerts that a receiver got."""
    return [json.loads(body)["data"]["id"] for _, body in server.posted]


async def deliver_all(delivery: AlertNotifier) -> None:
    """Deliver until no receiver accepts more."""
    while await delivery.deliver():
        pass


async def test_each_receiver_resumes_after_a_restart(tmp_path: Path) -> None:
    """A failing receiver does not delay the others."""
    offline_hub.init_hub(tmp_path)
    with receiving() as good, receiving(status=500) as bad:
        write_config(tmp_path, good.url, bad.url)
        async with offline_hub.open_writer(tmp_path) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            await writer.database.commit(WriteBatch(meta=delivery.enqueue((ROW, OTHER))))
            await deliver_all(delivery)
            assert (received_ids(good), received_ids(bad)) == (["1", "2"], ["1"])
        bad.status = 200
        async with offline_hub.open_writer(tmp_path) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            await deliver_all(delivery)
        assert (received_ids(good), received_ids(bad)) == (["1", "2"], ["1", "1", "2"])


async def test_backs_off_from_a_failing_receiver_and_reports_it_once(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    clock = Clock()
    with receiving(status=500) as server:
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW,))
            for _ in range(3):
                await deliver_all(delivery)
                clock.now += 4.0
            assert len(server.posted) == 2
            events = [each for each in writer.backlog.events if each.kind == "untold"]
            assert [each.subject for each in events] == ["webhook.w0"]


async def test_invalid_config_is_reported_once_and_keeps_the_old_receivers(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    with receiving() as server:
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            (tmp_path / receivers.ALERTS_CONFIG_FILE).write_text(
                "[webhook.ops]\nsecret = 'hunter2'\n"
            )
            for _ in range(3):
                delivery.reload_receivers()
            delivery.enqueue((ROW,))
            await deliver_all(delivery)
            assert received_ids(server) == ["1"]
            (event,) = [each for each in writer.backlog.events if each.kind == "untold"]
            assert "missing required field `url`" in event.text
            assert "hunter2" not in event.text


async def test_new_receiver_gets_only_later_notifications(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    with receiving() as server:
        async with offline_hub.open_writer(tmp_path) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW,))
            await deliver_all(delivery)
            write_config(tmp_path, server.url)
            delivery.reload_receivers()
            delivery.enqueue((OTHER,))
            await deliver_all(delivery)
        assert received_ids(server) == ["2"]
        assert server.server_address[0] == HERE
