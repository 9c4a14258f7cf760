"""Formats an alert as a webhook request or an email.

Webhooks are signed as specified by standardwebhooks.com, which has libraries for most
languages. Emails about one alert form one thread.
"""

import base64
import hashlib
import hmac
from collections.abc import Mapping
from datetime import UTC, datetime
from email.message import EmailMessage
from email.utils import format_datetime

import msgspec

from edge.util.text_utils import join_truncated, to_single_line
from hub.alerts.notifications.outbox import Notification
from hub.alerts.notifications.receivers import Email

EMAIL_SUBJECT_MAX_CHARS = 120
NAMES_PER_NOTIFICATION_MAX = 20
TEST_KIND = "trial"
"""The kind of the alert that `edge-hub test-alert` sends."""
TEST_ALERT_LIFETIME = 300.0
"""Seconds until Alertmanager resolves a test alert; longer than it waits before it notifies."""


def webhook_body(notification: Notification, fleet: str) -> bytes:
    """Return the JSON body of a webhook request."""
    payload = {
        "type": f"alert.{notification.began_or_ended}",
        "timestamp": _utc(notification.at).isoformat(),
        "data": {"fleet": fleet, **msgspec.to_builtins(notification.row)},
    }
    return msgspec.json.encode(payload)


def webhook_headers(
    notification: Notification, content: bytes, key: bytes, now: float
) -> dict[str, str]:
    """Return the headers of a webhook request, signed if there is a key."""
    message_id = notification.idempotency_key
    fields = {"Content-Type": "application/json", "webhook-id": message_id}
    fields["webhook-timestamp"] = f"{now:.0f}"
    if key:
        signed = f"{message_id}.{now:.0f}.".encode() + content
        signature = base64.b64encode(hmac.digest(key, signed, hashlib.sha256)).decode()
        fields["webhook-signature"] = f"v1,{signature}"
    return fields


def build_email(notification: Notification, fleet: str, receiver: Email) -> EmailMessage:
    """Build an alert's email; later emails about an alert are replies to the first."""
    row = notification.row
    message = EmailMessage()
    first = f"<{row.id}.{fleet}.began@tutti>"
    is_over = row.is_resolution
    subject = f"{'Ended' if is_over else 'Alert'} in {fleet}: {row.text}"
    message["Subject"] = to_single_line(subject, EMAIL_SUBJECT_MAX_CHARS)
    message["From"] = receiver.sender
    message["To"] = ", ".join(receiver.to)
    message["Date"] = format_datetime(_utc(notification.at))
    message["Message-ID"] = f"<{row.id}.{fleet}.{notification.name}@tutti>"
    message["Auto-Submitted"] = "auto-generated"
    if is_over or notification.is_update:
        message["In-Reply-To"] = message["References"] = first
    lines: Mapping[str, str] = {
        "Summary": row.text if not is_over else f"Resolved: {row.text}",
        "What to do": "" if is_over else row.advice,
        "Since": f"{_utc(row.began_at):%Y-%m-%d %H:%M:%S} UTC",
        "Until": f"{_utc(row.ended_at):%Y-%m-%d %H:%M:%S} UTC" if row.ended_at else "",
        "Affects": join_truncated(row.subjects, NAMES_PER_NOTIFICATION_MAX),
        "Sites": join_truncated(row.sites, NAMES_PER_NOTIFICATION_MAX),
    }
    body_lines = (f"{key}: {to_single_line(text)}" for key, text in lines.items() if text)
    message.set_content("\n".join((*body_lines, "", "List all alerts: edgectl alerts")))
    return message


def _utc(at: float) -> datetime:
    return datetime.fromtimestamp(at, UTC)
