"""Notification delivery to real webhook receivers on loopback."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.errors import StoreError
from hub.alerts.loop import AlertEvaluator
from hub.alerts.notifications import receivers, transports
from hub.alerts.notifications.delivery import RESEND_INTERVAL
from hub.store.database import Database
from hub.store.records import WriteBatch
from tests.support import offline_hub
from tests.support.alerting import deliver_all, evaluate_for, load_notifier, write_config
from tests.support.offline_hub import Clock
from tests.support.receivers import HERE, Receiver, receiving

ROW = AlertRow(id="1", kind="flapping", text="n1 flaps", began_at=1.0)
OTHER = AlertRow(id="2", kind="flapping", text="n2 flaps", began_at=2.0)


def received_ids(server: Receiver) -> list[str]:
    """Return the IDs of the alerts that a receiver got."""
    return [json.loads(body)["data"]["id"] for _, body in server.posted]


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


async def test_rejected_notification_does_not_block_later_ones(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    with receiving(status=400) as server:
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW, OTHER))
            await deliver_all(delivery)
            assert received_ids(server) == ["1", "2"]
            assert [each.kind for each in writer.backlog.events] == ["untold", "untold"]


async def test_unexpected_error_is_reported_without_its_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    offline_hub.init_hub(tmp_path)
    write_config(tmp_path, f"http://{HERE}:1")
    monkeypatch.setattr(transports, "post_webhook", lambda *_: int("hunter2"))
    async with offline_hub.open_writer(tmp_path) as writer:
        delivery = load_notifier(writer, tmp_path)
        delivery.reload_receivers()
        delivery.enqueue((ROW,))
        await deliver_all(delivery)
        (event,) = writer.backlog.events
        assert event.kind == "untold"
        assert "hunter2" not in event.text


async def test_delivers_each_notification_once_while_writes_fail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise StoreError("the disk is full")

    offline_hub.init_hub(tmp_path)
    with receiving() as server:
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path) as writer:
            monkeypatch.setattr(Database, "commit", full)
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW, OTHER))
            for _ in range(2):
                with pytest.raises(StoreError):
                    await delivery.deliver()
            assert not await delivery.deliver()
        assert received_ids(server) == ["1", "2"]


async def test_only_alertmanager_gets_active_alerts_again(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    clock = Clock()
    with receiving() as plain, receiving() as alertmanager:
        write_config(tmp_path, plain.url, alertmanager.url.replace("/hook", "/api/v2/alerts"))
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.firing = lambda: (ROW,)
            delivery.reload_receivers()
            for _ in range(4):
                await delivery.resend_to_alertmanagers()
                clock.now += RESEND_INTERVAL / 2
        first, second = (json.loads(body)[0] for _, body in alertmanager.posted)
        assert first["labels"] == second["labels"]
        assert first["endsAt"] < second["endsAt"]
        assert plain.posted == []


async def test_unusable_config_raises_an_alert_until_it_is_restored(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    path = tmp_path / receivers.ALERTS_CONFIG_FILE
    async with offline_hub.open_writer(tmp_path) as writer:
        delivery = load_notifier(writer, tmp_path)
        evaluator = AlertEvaluator(writer=writer, config_problem=lambda: delivery.problem)
        delivery.reload_receivers()
        path.mkdir()
        delivery.reload_receivers()
        await evaluator.evaluate()
        assert [each.kind for each in writer.alerts.alerts] == ["alert-config-invalid"]
        path.rmdir()
        delivery.reload_receivers()
        assert delivery.problem == ""


@pytest.mark.parametrize("fails_on", [b"n1 flaps", b"alert."])
async def test_server_error_holds_up_no_other_notification_and_loses_none(
    fails_on: bytes, tmp_path: Path
) -> None:
    offline_hub.init_hub(tmp_path)
    clock = Clock()
    with receiving() as server:
        server.fails_on = fails_on
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW,))
            for _ in range(12):
                clock.now += 3600
                await deliver_all(delivery)
            delivery.enqueue((OTHER,))
            await deliver_all(delivery)
            assert received_ids(server)[-1] == "2"
            server.fails_on, server.posted = None, []
            clock.now += 3600
            await deliver_all(delivery)
        assert received_ids(server) == (["1"] if fails_on == b"n1 flaps" else ["1", "2"])


async def test_start_of_an_alert_is_not_sent_after_its_end(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    clock = Clock()
    with receiving() as server:
        server.fails_on = b"alert.began"
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            delivery.enqueue((ROW, replace(ROW, ended_at=2.0)))
            for _ in range(6):
                clock.now += 3600
                await deliver_all(delivery)
        assert json.loads(server.posted[-1][1])["type"] == "alert.ended"


@pytest.mark.parametrize("status", [403, 503])
async def test_failing_receiver_raises_an_alert_until_a_delivery_succeeds(
    status: int, tmp_path: Path
) -> None:
    offline_hub.init_hub(tmp_path)
    clock = Clock()
    with receiving(status=status) as server:
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            evaluator = AlertEvaluator(
                writer=writer, failing_receivers=lambda: delivery.queue.errors
            )
            delivery.enqueue((ROW,))
            await deliver_all(delivery)
            await evaluate_for(evaluator, clock, 240)
            assert writer.alerts.alerts == ()
            await evaluate_for(evaluator, clock, 120)
            (alert,) = writer.alerts.alerts
            assert (alert.kind, alert.subjects) == ("notifications-failing", ("webhook.w0",))
            server.status = 200
            delivery.enqueue((OTHER,))
            await deliver_all(delivery)
            await evaluate_for(evaluator, clock, 140)
            assert writer.alerts.alerts == ()


async def test_subject_that_joins_an_alert_is_sent_as_a_distinct_message(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    clock, failing = Clock(), {f"email.{each}": "refused" for each in "abcdef"}
    with receiving() as server:
        write_config(tmp_path, server.url)
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            delivery = load_notifier(writer, tmp_path)
            delivery.reload_receivers()
            evaluator = AlertEvaluator(
                writer=writer,
                enqueue=delivery.enqueue,
                enqueue_updates=delivery.enqueue_updates,
                failing_receivers=lambda: failing,
            )
            await evaluate_for(evaluator, clock, 360)
            failing["email.z"] = "refused"
            await evaluate_for(evaluator, clock, 900)
            await deliver_all(delivery)
        first, update = (json.loads(body) for _, body in server.posted)
    assert (update["type"], update["data"]["id"]) == ("alert.began", first["data"]["id"])
    assert update["data"].keys() == first["data"].keys()
    assert "email.z" in update["data"]["text"]
    assert len({each.idempotency_key for each in delivery.queue.notices}) == 2
