"""Builds a webhook request in the format that its receiver expects.

An alert's text contains names and error messages from users and devices. Chat services get it as
plain text of limited length, in which mentions and markup have no effect.
"""

import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import assert_never
from urllib.parse import urlsplit

import msgspec
from msgspec import Struct

from edge import __version__
from edge.api.alerts import AlertRow
from edge.util.text_utils import join_truncated, to_single_line
from edge.util.units import HOUR
from hub.alerts.notifications import messages
from hub.alerts.notifications.outbox import Notification
from hub.alerts.notifications.receivers import Webhook, WebhookFormat

SLACK_HOSTS = frozenset({"hooks.slack.com", "hooks.slack-gov.com"})
DISCORD_HOST = re.compile(r"((ptb|canary)\.)?discord(app)?\.com")
DISCORD_PATH = re.compile(r"/api(/v\d+)?/webhooks/\d+/[^/]+(?P<slack>/slack)?")
DISCORD_SUPPRESS_EMBEDS = 1 << 2
ALERTMANAGER_PORT = 9093
ALERTMANAGER_PATH = "/api/v2/alerts"
ALERTMANAGER_EXPIRY = HOUR
"""Seconds until Alertmanager resolves an alert that is not sent again; outlasts a hub reboot."""
LATE_ALERT_LIFETIME = 900.0
"""Seconds for which a finished excursion fires there; longer than the usual ``group_interval``."""
SUMMARY_MAX_CHARS, ADVICE_MAX_CHARS = 600, 320
"""With the title, these fit Discord's 2,000 UTF-16 units and ntfy's 4,096 bytes."""
GROUP_MENTION = re.compile(r"@(?=all|channel|everyone|here)", re.IGNORECASE)


class WebhookRequest(Struct, frozen=True, kw_only=True):
    """An HTTP POST to a webhook's host."""

    target: str
    """The path and query."""
    body: bytes
    headers: Mapping[str, str]


def detect_format(webhook: Webhook) -> WebhookFormat:
    """Return the webhook's configured format, or else the one that its URL implies."""
    if webhook.format:
        return webhook.format
    parts = urlsplit(webhook.url)
    host = parts.hostname or ""
    path = parts.path.rstrip("/")
    if host in SLACK_HOSTS and path.startswith("/services/"):
        return "slack"
    if DISCORD_HOST.fullmatch(host) and (match := DISCORD_PATH.fullmatch(path)):
        return "slack" if match["slack"] else "discord"
    if host == "ntfy.sh":
        return "ntfy"
    if path.endswith(ALERTMANAGER_PATH) or (parts.port == ALERTMANAGER_PORT and not path):
        return "alertmanager"
    return "tutti"


def build_request(
    webhook: Webhook, notification: Notification, fleet: str, now: float
) -> WebhookRequest:
    """Return the request that sends one notification."""
    row = notification.row
    parts = urlsplit(webhook.url)
    path = parts.path or "/"
    query = parts.query
    title = f"{'Resolved' if row.is_resolution else 'Alert'} in {fleet}: {row.kind}"
    headers = {"User-Agent": f"Tutti/{__version__}"}
    match body_format := detect_format(webhook):
        case "tutti":
            body = messages.webhook_body(notification, fleet)
        case "slack":
            body = _slack_body(f"{title}\n{_plain_text(row)}")
        case "discord":
            body = _discord_body(title, _plain_text(row))
            query = "&".join(filter(None, (query, "wait=true")))  # or errors are not reported
        case "ntfy":
            body = _plain_text(row).encode()
            headers |= _ntfy_headers(title, row)
        case "alertmanager":
            body = _alertmanager_body(row, fleet, now)
            path = path.rstrip("/").removesuffix(ALERTMANAGER_PATH) + ALERTMANAGER_PATH
        case _:
            assert_never(body_format)
    standard = messages.webhook_headers(notification, body, webhook.signing_key, now)
    return WebhookRequest(
        target=f"{path}?{query}" if query else path,
        body=body,
        headers=merge_headers((standard, headers, webhook.headers)),
    )


def merge_headers(layers: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """Merge headers; a later one replaces an earlier one of the same name in any case."""
    merged = {name.lower(): (name, value) for each in layers for name, value in each.items()}
    return dict(merged.values())


def _plain_text(row: AlertRow) -> str:
    summary = to_single_line(row.text, SUMMARY_MAX_CHARS)
    if row.is_resolution or not row.advice:
        return summary
    return f"{summary}\nWhat to do: {to_single_line(row.advice, ADVICE_MAX_CHARS)}"


def _slack_body(text: str) -> bytes:
    escaped = text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    # Services that accept Slack's format, such as Mattermost, also act on a bare @channel.
    escaped = GROUP_MENTION.sub("@\N{ZERO WIDTH SPACE}", escaped)
    options = {"mrkdwn": False, "unfurl_links": False, "unfurl_media": False}
    return msgspec.json.encode({"text": escaped, **options})


def _discord_body(title: str, text: str) -> bytes:
    """Put the text in a code block, because Discord cannot turn Markdown off."""
    quoted = text.replace("`", "'")
    return msgspec.json.encode(
        {
            "content": f"{title}\n```\n{quoted}\n```",
            "allowed_mentions": {"parse": []},
            "flags": DISCORD_SUPPRESS_EMBEDS,
        }
    )


def _ntfy_headers(title: str, row: AlertRow) -> dict[str, str]:
    is_urgent = row.is_critical and not row.is_resolution
    return {
        "Content-Type": "text/plain; charset=utf-8",
        "Title": title,
        "Priority": "high" if is_urgent else "default",
        "Tags": "white_check_mark" if row.is_resolution else "warning",
    }


def _alertmanager_body(row: AlertRow, fleet: str, now: float) -> bytes:
    """Labels identify an alert there, so whatever can change is an annotation."""
    severity = "critical" if row.is_critical else "warning"
    expiry = messages.TEST_ALERT_LIFETIME if row.kind == messages.TEST_KIND else ALERTMANAGER_EXPIRY
    annotations = {
        "summary": to_single_line(row.text, SUMMARY_MAX_CHARS),
        "action": to_single_line(row.advice, ADVICE_MAX_CHARS),
        "subjects": join_truncated(row.subjects, messages.NAMES_PER_NOTIFICATION_MAX),
        "sites": join_truncated(row.sites, messages.NAMES_PER_NOTIFICATION_MAX),
    }
    ends_at = row.ended_at or now + expiry
    if row.reported_at:  # Alertmanager notifies nobody of an alert that arrives resolved
        ends_at = now + LATE_ALERT_LIFETIME
    alert = {
        "labels": {"alertname": row.kind, "fleet": fleet, "id": row.id, "severity": severity},
        "annotations": {name: text for name, text in annotations.items() if text},
        "startsAt": datetime.fromtimestamp(min(row.began_at, ends_at), UTC),
        "endsAt": datetime.fromtimestamp(ends_at, UTC),
    }
    return msgspec.json.encode([alert])
