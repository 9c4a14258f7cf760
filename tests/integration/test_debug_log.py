"""The debug log of all three programs, during a deploy with a secret on a real lab."""

import base64

from edge.util import debug_log
from tests.support import labs

SECRET = "correct-horse-battery-staple"
MANIFEST = """
name = "shop"

[workload.web]
image = "REGISTRY/web:1"
serves = [80]
ports = ["8080:80"]
env = { PLAIN = "only-in-a-request-body" }
secrets = { password = "$PASSWORD" }
"""


def test_the_debug_log_shows_requests_but_no_secrets(tmp_path, monkeypatch):
    monkeypatch.setenv(debug_log.LOG_LEVEL_ENV_VAR, "debug")
    with labs.lab(tmp_path, "--nodes", "1") as lab:
        monkeypatch.delenv(debug_log.LOG_LEVEL_ENV_VAR)
        flag = ("--log-level", "debug")
        set_secret = ("secret", "set", "shop/password", "--from-file", "-", "--yes")
        client_log = lab.edgectl(*flag, *set_secret, given=SECRET).stderr
        client_log += lab.edgectl("deploy", lab.manifest("shop", MANIFEST), "--yes", *flag).stderr
        shell = lab.edgectl("exec", *flag, "shop/web", "--", "sh", "-c", "echo $PASSWORD")
        assert shell.stdout.strip() == SECRET
        client_log += shell.stderr
        assert "DEBUG" not in lab.edgectl("ps").stderr
        daemon_logs = "".join(path.read_text() for path in (lab.state / "logs").glob("*.log"))

    assert "/v1/documents: 20" in client_log
    for request in (
        "tutti.podman: POST /containers/create name=",
        "tutti.nft: | ",
        "tutti.mqtt: PUBLISH",
        "tutti.mqtt: received",
        "tutti.http: POST",
        "tutti.api: GET /v1/nodes/{name}/calls/{call}",
    ):
        assert request in daemon_logs
    encoded = base64.b64encode(SECRET.encode()).decode()
    for hidden in (SECRET, encoded, "only-in-a-request-body", "Bearer", "PRIVATE KEY"):
        assert hidden not in client_log + daemon_logs
