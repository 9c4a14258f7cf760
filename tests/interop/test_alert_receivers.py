"""Alert notifications to Debian 13's Alertmanager and ntfy, unpacked and run on loopback."""

import json
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from hub.alerts.notifications import delivery
from hub.alerts.notifications.outbox import Notification
from hub.alerts.notifications.receivers import Webhook
from hub.alerts.notifications.transports import RejectedError
from tests.support.alert_servers import get, serving, unpack_servers

ROW = AlertRow(id="1", kind="workload-down", text="shop/db is *down*: grün", began_at=1.0)


@pytest.fixture(scope="module")
def root(tmp_path_factory) -> Path:
    return unpack_servers(tmp_path_factory.mktemp("receivers") / "root")


def send(webhook: Webhook, row: AlertRow) -> None:
    now = time.time()
    delivery.send_alert(webhook, Notification(number=1, at=now, row=row), "shop", now)


def test_alertmanager_keeps_one_alert_until_it_is_resolved(root: Path) -> None:
    (root / "am.yml").write_text("route: {receiver: nobody}\nreceivers: [{name: nobody}]\n")
    options = ("--config.file=/am.yml", "--storage.path=/am", "--cluster.listen-address=")
    command = ("/usr/bin/prometheus-alertmanager", *options, "--web.listen-address")
    with serving(root, *command, health="/-/ready") as url:
        api = f"{url}/api/v2/alerts"
        send(Webhook(url=api), ROW)
        send(Webhook(url=url, format="alertmanager"), replace(ROW, text="2 down", sites=("a",)))
        (alert,) = json.loads(get(api))
        assert alert["labels"]["alertname"] == ROW.kind
        assert (alert["annotations"]["summary"], alert["status"]["state"]) == ("2 down", "active")
        send(Webhook(url=api), replace(ROW, ended_at=time.time() - 1))
        assert json.loads(get(api)) == []
        with pytest.raises(RejectedError, match="unmarshal"):
            send(Webhook(url=api, format="tutti"), ROW)


def test_ntfy_shows_plain_text_with_a_title(root: Path) -> None:
    with serving(root, "/usr/bin/ntfy", "serve", "--listen-http", health="/v1/health") as url:
        webhook = Webhook(url=f"{url}/ops", format="ntfy")
        send(webhook, ROW)
        send(webhook, replace(ROW, text="\N{FIRE}" * 9000, ended_at=2.0))
        began, ended = map(json.loads, get(f"{url}/ops/json?poll=1").splitlines())
    assert (began["message"], began["priority"]) == (ROW.text, 4)
    assert began["title"] != ended["title"]
    assert ended["message"].startswith("\N{FIRE}")
    assert "attachment" not in ended
