import base64
import hashlib
import hmac
import json

from msgspec import structs

from edge.api.alerts import AlertRow
from hub.alerts.notifications import messages
from hub.alerts.notifications.outbox import AlertNotification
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
BEGAN = AlertNotification(number=1, at=NOW, row=ROW)
ENDED = AlertNotification(number=2, at=NOW, row=structs.replace(ROW, ended_at=NOW + 60))
DUTY = Email(
    server="smtps://mail.example.org",
    sender="tutti@example.org",
    to=("a@example.org", "b@example.org"),
)


def test_a_webhook_has_the_alert_as_the_api_has_it() -> None:
    """With what happened to it, and whose it is."""
    said = json.loads(messages.webhook_body(BEGAN, "shop"))
    assert said["type"] == "alert.began"
    assert said["timestamp"].startswith("2027-01-15T")
    assert (said["data"]["fleet"], said["data"]["subjects"]) == ("shop", ["n1"])


def test_a_receiver_can_check_who_says_it() -> None:
    """As standardwebhooks.com has it; the id is the same at each try."""
    content, key = messages.webhook_body(BEGAN, "shop"), b"k" * 24
    found = messages.webhook_headers(BEGAN, content, key, NOW + 0.4)
    signed = b"device-gone-1.began.1800000000." + content
    expected = base64.b64encode(hmac.digest(key, signed, hashlib.sha256)).decode()
    assert found["webhook-signature"] == f"v1,{expected}"
    assert found["webhook-id"] == "device-gone-1.began"
    assert "webhook-signature" not in messages.webhook_headers(BEGAN, content, b"", NOW)


def test_the_words_of_others_are_no_header_of_a_mail() -> None:
    """A line break in a name would address strangers."""
    made = messages.build_email(BEGAN, "shop", DUTY)
    assert made["Subject"] == "Alert in shop: n1 is dead, Bcc: all@example.org"
    assert made["Bcc"] is None
    assert "What to do: edgectl describe node n1" in made.get_content()


def test_mails_about_one_alert_are_one_conversation() -> None:
    """The end answers the beginning."""
    first, last = (messages.build_email(each, "shop", DUTY) for each in (BEGAN, ENDED))
    assert last["In-Reply-To"] == first["Message-ID"]
    assert last["Subject"].startswith("Ended in shop: ")
    assert "Until: 2027-01-15 08:01:00 UTC" in last.get_content()
