"""What the shop's customers and its distant operator see: sales and notifications."""

import itertools
import json
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.soak.observations import Attempt
from tests.soak.unattended.checks import Notification
from tests.support.receivers import Receiver
from tests.support.shop_example import ERRORS, PRICE, ShopClient

SALE_INTERVAL = 0.5
SALE_TIMEOUT = 5.0
TILL_PORT = 9100
SALES_PER_SCAN = 4


class Observer:
    """Sells through the floating address and the till, and reads an Alertmanager webhook."""

    def __init__(self, client: ShopClient, till_address: str, webhook: Receiver) -> None:
        self.client = client
        self.webhook = webhook
        self.sales: list[Attempt] = []
        self.scans: list[Attempt] = []
        """The sales at the till, which cannot fail over."""
        self._till_address = till_address
        self.notifications: list[Notification] = []
        self._notified: set[tuple[str, str, bool]] = set()
        self._stopping = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(max_workers=32) as pool:
            loop = pool.submit(self._loop, pool)
            try:
                yield
            finally:
                self._stopping.set()
                loop.result()

    def is_served(self, since: float, count: int) -> bool:
        """Whether the last ``count`` sales that began after ``since`` all succeeded."""
        sales = [each for each in self.sales if each.started_at > since]
        newest = sorted(sales, key=lambda sale: sale.started_at)[-count:]
        return len(newest) == count and not any(each.error for each in newest)

    def _loop(self, pool: ThreadPoolExecutor) -> None:
        """Sales overlap, so that one that hangs does not lengthen the measured outage."""
        for number in itertools.count():
            pool.submit(self._sell, f"s{number}")
            if number % SALES_PER_SCAN == 0:
                pool.submit(self._scan)
            while self.webhook.posted:
                self._record(*json.loads(self.webhook.posted.pop(0)[1]))
            if self._stopping.wait(SALE_INTERVAL):
                return

    def _sell(self, key: str) -> None:
        started_at = time.monotonic()
        try:
            result = {"reply": self.client.sell(key)["version"]}
        except ERRORS as error:
            result = {"error": repr(error)}
        self.sales.append(Attempt(started_at, time.monotonic(), key, **result))

    def _scan(self) -> None:
        started_at = time.monotonic()
        try:
            with socket.create_connection((self._till_address, TILL_PORT), SALE_TIMEOUT) as till:
                till.sendall(f"{PRICE}\n".encode())
                answer = till.recv(1000).decode()
            error = "" if f" {PRICE / 100:.2f} " in answer else f"no receipt: {answer!r}"
        except OSError as failure:
            error = repr(failure)
        self.scans.append(Attempt(started_at, time.monotonic(), error=error))

    def _record(self, alert: dict) -> None:
        """The hub repeats an alert every minute and when it ends, which pages nobody."""
        labels = alert["labels"]
        is_critical = labels["severity"] == "critical"
        summary = alert["annotations"]["summary"]
        if summary.endswith("(resolving)") and any(e[0] == labels["id"] for e in self._notified):
            return
        for subject in alert["annotations"].get("subjects", "").split(", "):
            if (key := (labels["id"], subject, is_critical)) not in self._notified:
                self._notified.add(key)
                fields = (labels["alertname"], is_critical, subject, summary)
                self.notifications.append(Notification(time.monotonic(), *fields))
