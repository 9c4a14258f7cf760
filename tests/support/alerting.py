"""Drives the hub's alert evaluator and its notifier, without their loops."""

from collections.abc import Callable
from pathlib import Path

from hub.alerts.loop import EVALUATION_INTERVAL, AlertEvaluator
from hub.alerts.notifications import receivers
from hub.alerts.notifications.delivery import AlertNotifier
from hub.intake.writer import StateWriter
from tests.support.offline_hub import Clock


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


async def deliver_all(delivery: AlertNotifier) -> None:
    """Deliver until no receiver accepts more."""
    while await delivery.deliver():
        pass


async def evaluate_for(evaluator: AlertEvaluator, clock: Clock, seconds: float) -> None:
    """Evaluate at the loop's interval for this many seconds."""
    for _ in range(int(seconds / EVALUATION_INTERVAL)):
        clock.now += EVALUATION_INTERVAL
        await evaluator.evaluate()
