import base64
import hashlib
import hmac
import json

from msgspec import structs

from edge.api.alerts import AlertRow
from hub.alerts.notifications import messages
from hub.alerts.notifications.outbox import Notification
from hub.alerts.notifications.receivers import Email
from tests.support.builders import NOW

ROW = AlertRow(
    id="device-gone-1",
    kind="device-gone",
    text="n1 is dead,\r\nBcc: all@example.org",
    advice="edgectl describe node n1",
    began_at=NOW,
    subjects=("n1",),
    count=1,
    sites=("home",),
)
BEGAN = Notification(number=1, at=NOW, row=ROW)
ENDED = Notification(number=2, at=NOW, row=structs.replace(ROW, ended_at=NOW + 60))
DUTY = Email(
    server="smtps://mail.example.org",
    sender="tutti@example.org",
    to=("a@example.org", "b@example.org"),
)


def test_webhook_body_has_the_event_type_and_the_api_row() -> None:
    body = json.loads(messages.webhook_body(BEGAN, "shop"))
    assert body["type"] == "alert.began"
    assert body["timestamp"].startswith("2027-01-15T")
    assert (body["data"]["fleet"], body["data"]["subjects"]) == ("shop", ["n1"])


def test_webhook_is_signed_as_in_standard_webhooks() -> None:
    content, key = messages.webhook_body(BEGAN, "shop"), b"k" * 24
    headers = messages.webhook_headers(BEGAN, content, key, NOW + 0.4)
    signed = b"device-gone-1.began.1800000000." + content
    expected = base64.b64encode(hmac.digest(key, signed, hashlib.sha256)).decode()
    assert headers["webhook-signature"] == f"v1,{expected}"
    assert headers["webhook-id"] == "device-gone-1.began"
    assert "webhook-signature" not in messages.webhook_headers(BEGAN, content, b"", NOW)


def test_alert_text_cannot_inject_email_headers() -> None:
    email = messages.build_email(BEGAN, "shop", DUTY)
    assert email["Subject"] == "Alert in shop: n1 is dead, Bcc: all@example.org"
    assert email["Bcc"] is None
    assert "What to do: edgectl describe node n1" in email.get_content()


def test_emails_about_one_alert_form_a_thread() -> None:
    first, last = (messages.build_email(each, "shop", DUTY) for each in (BEGAN, ENDED))
    assert last["In-Reply-To"] == first["Message-ID"]
    assert last["Subject"].startswith("Ended in shop: ")
    assert "Until: 2027-01-15 08:01:00 UTC" in last.get_content()
