"""Webhook requests for chat services. tests/interop runs the real ntfy and Alertmanager."""

import json

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.placement import replicated
from hub.alerts.notifications import messages, webhook_formats
from hub.alerts.notifications.outbox import Notification
from hub.alerts.notifications.receivers import Webhook
from hub.alerts.notifications.webhook_formats import WebhookRequest

SLACK = "https://hooks.slack.com/services/T0/B0/token"
DISCORD = "https://discord.com/api/webhooks/1/token"
MARKUP = "<!channel> @everyone <@1> ``` [a](https://example.org) *b* &\nc"
ROW = AlertRow(id="1", kind="job-failed", text=MARKUP, advice="edgectl ps", began_at=1.0)


def request(url: str, row: AlertRow = ROW, **settings: object) -> WebhookRequest:
    notification = Notification(number=1, at=2.0, row=row)
    return webhook_formats.build_request(Webhook(url=url, **settings), notification, "s" * 63, 3.0)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (SLACK, "slack"),
        (DISCORD, "discord"),
        ("https://discordapp.com/api/v10/webhooks/1/token?thread_id=2", "discord"),
        (f"{DISCORD}/slack", "slack"),
        ("https://ntfy.sh/topic", "ntfy"),
        ("http://10.0.0.1:9093", "alertmanager"),
        ("https://example.org/am/api/v2/alerts", "alertmanager"),
        ("http://10.0.0.1:9093/hook", "tutti"),
        ("https://hooks.slack.com.example.org/services/a", "tutti"),
        ("https://example.org/api/webhooks/1/token", "tutti"),
        ("https://ntfy.example.org/topic", "tutti"),
    ],
)
def test_format_follows_from_the_url_unless_it_is_set(url: str, expected: str) -> None:
    assert webhook_formats.detect_format(Webhook(url=url)) == expected
    assert webhook_formats.detect_format(Webhook(url=url, format="ntfy")) == "ntfy"


def test_other_urls_get_the_standard_body_and_signature() -> None:
    secret, notification = "whsec_" + "A" * 32, Notification(number=1, at=2.0, row=ROW)
    sent = request("https://example.org/hook?a=1", secret=secret)
    assert (sent.target, sent.body) == ("/hook?a=1", messages.webhook_body(notification, "s" * 63))
    signed = messages.webhook_headers(notification, sent.body, bytes(24), 3.0)
    assert sent.headers == {**signed, "User-Agent": sent.headers["User-Agent"]}


def test_configured_headers_replace_the_defaults() -> None:
    sent = request("https://ntfy.sh/topic", headers={"priority": "max", "Authorization": "a"})
    assert sent.headers.items() >= {("priority", "max"), ("Authorization", "a")}
    assert "Priority" not in sent.headers


def test_slack_gets_no_mentions_or_markup() -> None:
    body = json.loads(request(SLACK).body)
    assert "&lt;!channel&gt;" in body["text"]
    assert not any(each in body["text"] for each in ("<", ">", "@everyone"))
    assert body["mrkdwn"] is False


def test_discord_gets_no_mentions_or_markup() -> None:
    sent = request(f"{DISCORD}?thread_id=2")
    body = json.loads(sent.body)
    assert body["allowed_mentions"] == {"parse": []}
    _, quoted, after = body["content"].split("```")
    assert ("[a]" in quoted, after) == (True, "")
    assert sent.target.endswith("?thread_id=2&wait=true")


def test_long_text_fits_the_limits_of_each_service() -> None:
    row = replace(ROW, text="\N{FIRE}" * 9000, advice="\N{FIRE}" * 9000)
    assert len(json.loads(request(DISCORD, row).body)["content"].encode("utf-16-le")) <= 2 * 2000
    assert len(json.loads(request(SLACK, row).body)["text"]) <= 4000
    assert len(request("https://ntfy.sh/topic", row).body) < 4096


def test_the_advice_for_a_fork_is_not_cut_off() -> None:
    advice = replicated.version_advice("point-of-sale/database-data@high-street-till-2")
    assert advice in request("https://ntfy.sh/topic", replace(ROW, advice=advice)).body.decode()
