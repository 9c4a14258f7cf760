import pytest

from edge.errors import ConfigError
from hub.alerts.notifications import receivers
from hub.alerts.notifications.receivers import Email, Webhook

SECRET = "whsec_" + "A" * 32
GOOD = f"""
[webhook.ops]
url = "https://hooks.example.org/a?b=c"
secret = "{SECRET}"
[email.duty]
server = "smtps://mail.example.org"
from = "tutti@example.org"
to = ["duty@example.org"]
"""


def test_parses_receivers_named_after_their_tables() -> None:
    result = receivers.parse_receivers(GOOD.encode(), "alerts.toml")
    assert list(result) == ["webhook.ops", "email.duty"]
    hook, mail = result.values()
    assert isinstance(hook, Webhook)
    assert len(hook.signing_key) == 24
    assert isinstance(mail, Email)
    assert receivers.split_url(mail.server)[1] == 465
    assert receivers.parse_receivers(b"", "alerts.toml") == {}


@pytest.mark.parametrize(
    ("before", "after", "problem"),
    [
        ("url", "urll", "unknown field `urll`"),
        ("https:", "ftp:", "webhook.ops in alerts.toml: url is not a valid URL"),
        ("https://", "https://me:pw@", "must not contain a login"),
        (SECRET, "hunter2", "invalid secret"),
        ("hooks.example", "hooks..example", "url is not a valid URL"),
        ("url =", 'format = "teams"\nurl =', "format"),
        ("url =", 'headers = { A = "hunter2\\nB: c" }\nurl =', "one line of ASCII"),
        ("url =", 'headers = { "A: hunter2" = "" }\nurl =', "name in `headers`"),
        ("url =", 'headers = { content-length = "1" }\nurl =', "sets the header"),
        ("server =", "port = 25\nserver =", "email.duty in"),
        ("server =", "tls = false\nserver =", "needs an smtp://"),
        ('server = "smtps', 'tls = false\nuser = "me"\nserver = "smtp', "without TLS"),
        ("smtps:", "http:", "server is not a valid URL"),
        ('["duty@example.org"]', "[]", "length >= 1"),
        ("duty@example.org", "a@b\\nBcc: c@d", "is not an email address"),
        ("[email.duty]", "[email.duty", "cannot use alerts.toml"),
        ("server =", 'password = "hunter2"\nserver =', "`password` is set but `user` is not"),
    ],
)
def test_errors_name_the_file_and_leak_no_secrets(before: str, after: str, problem: str) -> None:
    with pytest.raises(ConfigError) as caught:
        receivers.parse_receivers(GOOD.replace(before, after).encode(), "alerts.toml")
    assert problem in str(caught.value)
    assert "hunter2" not in str(caught.value)
    assert "alerts.toml" in str(caught.value)


def test_relative_ca_file_is_next_to_the_config() -> None:
    parsed = receivers.parse_receivers(f'{GOOD}ca_file = "mail.pem"'.encode(), "/hub/alerts.toml")
    assert parsed["email.duty"].ca_file == "/hub/mail.pem"
